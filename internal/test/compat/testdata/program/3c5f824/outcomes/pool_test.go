// This file runs the jobs of a group through a pool, as the manual shows it.

package outcomes

import (
	"context"
	"errors"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

func startPool(ctx context.Context, g *group, config *p.ControllerConfig) (tenant, error) {
	settings := pool.Config{Group: g.id, Max: g.max, Warm: g.warm, JobsPerMachine: g.places, MaxJobTime: g.maxJobTime}
	if g.singleUse {
		settings.MaxUses = 1
	}
	machines, err := pool.New(settings)
	if err != nil {
		return tenant{}, err
	}
	*config = machines.Configure(*config)

	run := func(j *job) { g.w.goroutines.Go(func() { g.runJob(ctx, machines, j) }) }
	g.w.locked(func() {
		for _, j := range g.unreleased {
			run(j)
		}
	})
	return tenant{setGroup: machines.SetGroup, jobArrived: run}, nil
}

// runJob claims machines until the job is done or the process stops. Acquire and the end of a claim
// fail while Run is not running, so it tries them again.
func (g *group) runJob(ctx context.Context, machines *pool.Pool, j *job) {
	// Jobs that lose their machine together ask for the next one in the order of their arrival.
	for sleep(ctx, time.Duration(j.number+1)*time.Microsecond) {
		claim, err := machines.Acquire(ctx, j.id)
		if err != nil {
			sleep(ctx, second)
			continue
		}
		g.awaitTry(claim, j)
		if errors.Is(context.Cause(claim.Context()), pool.ErrStopped) { // the job goes on, and is claimed again
			sleep(ctx, second)
			continue
		}

		var isDone bool
		g.w.locked(func() {
			if j.machine != nil { // the pool has ended the claim under the job
				g.interrupt(j, killed)
			}
			isDone = j.isDone
		})
		end := claim.Discard
		if isDone {
			end = claim.Done
		}
		if end(ctx) == nil && isDone {
			g.w.locked(func() { g.unreleased = remove(g.unreleased, j) })
			return
		}
	}
}

// awaitTry starts the job unless it runs already, and waits for its end or that of the claim. It takes the lock.
func (g *group) awaitTry(claim *pool.Claim, j *job) {
	var ended chan struct{}
	g.w.locked(func() {
		if m := g.w.machines[claim.Key]; j.machine == nil && !j.isDone && m.isOnline {
			g.start(j, m)
		}
		if j.machine != nil {
			ended = j.tryEnded
		}
	})
	if ended != nil {
		select {
		case <-ended:
		case <-claim.Context().Done():
		}
	}
}

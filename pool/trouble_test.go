// This file has what stories of trouble need: agents that fall silent or exit, a provider that
// refuses, and jobs that give up.

package pool_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	. "github.com/swactor/provisioning/pool"
)

// play tells a story with the settings that docs/jobs.md recommends. The story starts the service.
func play(t *testing.T, config Config, tell func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, config, 1)
		w.check()
		w.Group.Health.ToleranceSeconds = 600
		tell(t, w)
	})
}

func singleUse(most int) Config { return Config{Max: most, MaxUses: 1} }

var spotOrOnDemand = []p.Alternative{
	{Name: "spot", PricePerHour: 1, Shape: p.NodeShape{Interruptible: true}},
	{Name: "on-demand", PricePerHour: 3, Rank: 1},
}

// regions returns alternatives in the order of their ranks.
func regions(names ...string) (all []p.Alternative) {
	for rank, name := range names {
		all = append(all, p.Alternative{Name: name, Rank: rank, Shape: p.NodeShape{Region: name}})
	}
	return all
}

// bill returns the time that was paid for, in whole periods unless per is 0. All machines must be gone.
func (w *world) bill(per time.Duration) (sum time.Duration) {
	w.Do(func() {
		for _, h := range w.Hosts {
			sum += (h.GoneAt.Sub(h.RentedAt) + max(per-1, 0)).Truncate(per)
		}
	})
	return sum
}

func (w *world) silence(key p.ExternalKey) { h := w.Host(key); w.Do(func() { h.Cut = true }) }

// exits ends a job as a runner in one-job mode does. The result takes another way, such as a
// webhook, and reaches the service three seconds later.
func (w *world) exits(status string) func(p.ExternalKey) {
	return func(key p.ExternalKey) {
		w.Exit(key, status)
		time.Sleep(3 * time.Second)
	}
}

// answerCreates lets creates end so from now on, in the given regions or in all.
func (w *world) answerCreates(outcome fakebackend.Outcome, regions ...string) {
	w.Do(func() {
		w.onCreate = func(shape p.NodeShape) fakebackend.Outcome {
			if len(regions) == 0 || slices.Contains(regions, shape.Region) {
				return outcome
			}
			return fakebackend.OK()
		}
	})
}

func (w *world) hang(region string) { w.Do(func() { w.hanging = region }) }

// breakBoots lets the boots of an image fail if fails returns true for their number, counted from 1.
func (w *world) breakBoots(image string, fails func(boot int) bool) {
	boots := 0
	w.Do(func() {
		w.broken = func(shape p.NodeShape) (is bool) {
			w.Do(func() {
				if shape.Image == image {
					boots++
					is = fails(boots)
				}
			})
			return is
		}
	})
}

// rateLimit allows one call a second, like that of Hetzner once its reserve is used up.
type rateLimit struct {
	nextAt  time.Time
	refused int
}

func (w *world) throttle() (err error) {
	w.Do(func() {
		switch l := w.limit; {
		case l == nil:
		case time.Now().Before(l.nextAt):
			l.refused++
			err = p.Throttled(errors.New("rate limit exceeded"))
		default:
			l.nextAt = time.Now().Add(time.Second)
		}
	})
	return err
}

// prove makes v1 the fallback, and lets the pool go to zero.
func (w *world) prove() {
	w.job("proves v1", 50*time.Minute, plain)
	time.Sleep(15 * time.Minute)
}

// enqueue lets n jobs wait for as long as it takes. They never end.
func (w *world) enqueue(n int) {
	s := w.Process()
	for range n {
		go s.Pool.Acquire(s.Context, w.newID())
	}
	synctest.Wait()
}

func (w *world) newID() string { return fmt.Sprint("job-", w.UpTo(1<<62)) }

// claims returns the claims of n new jobs, one after the other. Each must come within ten minutes.
func (w *world) claims(n int) (claims []*Claim) {
	w.t.Helper()
	for range n {
		c, err := w.Process().Pool.Acquire(within(w.t, 10*time.Minute), w.newID())
		require.NoError(w.t, err)
		claims = append(claims, c)
	}
	return claims
}

// longJobOnEach fills the pool, and then leaves one job on each machine.
func (w *world) longJobOnEach() (long []*Claim) {
	for _, c := range w.claims(w.Pool.Max * w.Pool.JobsPerMachine) {
		if slices.ContainsFunc(long, func(other *Claim) bool { return other.Key == c.Key }) {
			require.NoError(w.t, c.Done(w.t.Context()))
		} else {
			long = append(long, c)
		}
	}
	return long
}

func isLeaving(c *Claim) bool {
	select {
	case <-c.Leaving():
		return true
	default:
		return false
	}
}

// task is a job that may give up.
type task struct {
	patience, takes time.Duration
	last            func(p.ExternalKey) // if not nil, it is called before Done
}

// outcome is what has become of a task.
type outcome struct {
	waited time.Duration
	served bool
	on     p.NodeShape
}

func served(o outcome) bool { return o.served }

func (w *world) run(job task) outcome {
	began := time.Now()
	c, err := w.Process().Pool.Acquire(within(w.t, job.patience), w.newID())
	if err != nil {
		return outcome{waited: time.Since(began)}
	}
	o := outcome{waited: time.Since(began), served: true, on: w.host(c.Key).Spec.Shape}
	end := w.Occupy(c.Key)
	jobworld.Sleep(c.Context(), job.takes)
	if job.last != nil {
		job.last(c.Key)
	}
	end()
	require.NoError(w.t, c.Done(w.t.Context()))
	return o
}

// stream runs a task n times, starting one in each period, and returns when all have ended.
func (w *world) stream(n int, period time.Duration, job task) []outcome {
	outcomes := make([]outcome, n)
	var all sync.WaitGroup
	for i := range outcomes {
		all.Go(func() { outcomes[i] = w.run(job) })
		time.Sleep(period)
	}
	all.Wait()
	return outcomes
}

func count[T any](all []T, counts func(T) bool) (n int) {
	for _, one := range all {
		if counts(one) {
			n++
		}
	}
	return n
}

func TestATeardownIsNoFailureOfThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, Config{Max: 1, MaxJobTime: time.Hour}, 1)
		w.check()
		s := w.start()
		claim := w.acquire("job")
		time.AfterFunc(time.Minute, func() { assert.NoError(t, claim.Done(t.Context())) })
		require.NoError(t, s.Controller.Teardown(t.Context()))
		assert.Zero(t, w.saw(p.EventTenantFailed))
	})
}

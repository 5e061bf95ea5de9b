//go:build proof

// This file puts a second pool beside the pool or the scaler of a story. The cap pays for three
// machines, and at least one of the two groups always has a queue. Neither may starve the other.

package judge

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// These are counted in verdict.seen.
const (
	ownTurnWait      incident = "minute that the first group waits for its turn"
	neighborTurnWait incident = "minute that the second group waits for its turn"
	neighborJob      incident = "job of the second group"
)

func TestProp_SharedCap(t *testing.T) {
	played := judge(t, capStories, length{full: 100, short: 3})
	played.atLeast("jobs of the second group", played.seen[neighborJob], perStory(5))
	played.atLeast("minutes that the first group waited for a turn", played.seen[ownTurnWait], perStory(1))
	played.atLeast("minutes that the second group waited for a turn", played.seen[neighborTurnWait], perStory(1))
}

var capStories = rapid.Custom(func(t *rapid.T) story {
	s := drawSingleUse(t)
	s.pool.spendCap = 3 * spotPrice
	s.groups[0].Capacity.Alternatives = []provisioning.Alternative{
		{Name: "spot", Shape: provisioning.NodeShape{Interruptible: true}, PricePerHour: spotPrice}}
	s.neighborName = oneOf[provisioning.NodeGroupID](t, "z", "a") // its slots come last or first
	s.incidents["full queue of the neighbor"] = (*world).fillNeighborQueue
	for _, queue := range oneOf(t, []incident{"full queue"}, []incident{"full queue of the neighbor"}, []incident{"full queue", "full queue of the neighbor"}) {
		s.steps = append(s.steps, step{incident: queue})
	}
	for range 3 {
		s.steps = append(s.steps, step{wait: 40 * time.Minute, incident: oneOf[incident](t, "good image", "deploy"), lasts: time.Minute})
	}
	return s
})

// neighbor is the second group. The verdict on a pool does not look at its machines, so they are
// not among world.machines.
type neighbor struct {
	*group
	machines []*machine // that are billed
	jobs     []*job     // oldest first
	total    int
	random   *rand.Rand
}

func (w *world) openNeighbor() {
	spec := *w.groups[0].spec
	spec.GroupID, spec.Boot = w.neighborName, provisioning.BootSpec{StartSwactorCommand: "agent"}
	w.putImage(&spec, w.groups[0].image) // it may have been in the Boot
	w.neighbor = &neighbor{group: &group{spec: &spec, image: w.groups[0].image}, random: rand.New(rand.NewPCG(w.seed, 2))}
	var arrive func()
	arrive = func() {
		if !w.jobs.stopped {
			w.submitToNeighbor()
			w.after(w.pool.jobGap, arrive)
		}
	}
	arrive()
}

func (w *world) isNeighbor(m *machine) bool { return w.neighbor != nil && m.group == w.neighbor.group }

// billed returns the machines of all groups.
func (w *world) billed() []*machine {
	if w.neighbor == nil {
		return slices.Concat(w.ownMachines(), w.witnesses)
	}
	return slices.Concat(w.machines, w.neighbor.machines, w.witnesses)
}

func (p *process) withNeighbor(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	settings := p.world.pool.Config
	settings.Group, settings.Warm = p.world.neighborName, p.world.neighborWarm
	var err error
	p.neighbor, err = pool.New(settings)
	require.NoError(p.world.t, err)
	config = p.neighbor.Configure(config)
	config.Tenants[settings.Group] = tenant{config.Tenants[settings.Group], settings.Group, p}
	return config
}

// serveNeighbor sets the second group, and takes up its jobs. Acquire resumes their claims.
func (p *process) serveNeighbor() {
	w := p.world
	if !w.operator.tearsDown {
		p.request(func() error { return p.neighbor.SetGroup(p.ctx, p.controller.Update, *w.neighbor.spec) })
	}
	for _, j := range w.neighbor.jobs {
		j.claim, j.call = nil, nil
		w.attendNeighbor(j)
	}
}

func (w *world) fillNeighborQueue(s step) bool {
	if w.jobs.stopped {
		return false
	}
	for len(w.neighbor.jobs) < 3*w.pool.Max {
		w.submitToNeighbor()
	}
	w.after(time.Minute, func() { w.fillNeighborQueue(s) })
	return true
}

func (w *world) submitToNeighbor() {
	n := w.neighbor
	n.total++
	j := &job{id: fmt.Sprintf("other-%04d", n.total), length: between(n.random, time.Minute, longestShortJob)}
	n.jobs = append(n.jobs, j)
	w.attendNeighbor(j)
}

// attendNeighbor takes the next step for a job of the second group. Its machines never fail.
func (w *world) attendNeighbor(j *job) {
	p, n := w.process, w.neighbor
	if p == nil || j.call != nil || j.claim != nil && !j.over {
		return
	}
	ctx, cancel := context.WithCancel(p.ctx)
	j.call = cancel
	spawn(func() {
		var claim *pool.Claim
		var err error
		if j.claim == nil {
			claim, err = p.neighbor.Acquire(ctx, j.id)
		} else {
			err = j.claim.Done(ctx)
		}
		w.post(j.id, func() {
			defer cancel()
			if w.process != p {
				return
			}
			if err != nil && !errors.Is(err, provisioning.ErrTeardown) {
				w.charge(failedRequest, "%s: %v", j.id, err)
			}
			if j.call, j.claim = nil, claim; claim == nil {
				n.jobs = slices.DeleteFunc(n.jobs, func(other *job) bool { return other == j })
				return
			}
			if m := w.leases[claim.Lease]; j.on == nil {
				w.startNeighborJob(j, m)
			} else if j.on != m { // a kill has hidden that its Done was stored, so it uses up another machine
				m.uses++
			}
			w.attendNeighbor(j)
		})
	})
}

func (w *world) startNeighborJob(j *job, m *machine) {
	w.logf("%s gets %v", j.id, m)
	w.verdict.seen[neighborJob]++
	j.on, m.busyUntil = m, w.now+j.length
	w.after(j.length, func() {
		j.over = true
		w.attendNeighbor(j)
	})
}

func (n *neighbor) waitingJobs() int {
	return len(slices.DeleteFunc(slices.Clone(n.jobs), func(j *job) bool { return j.on != nil && (j.claim != nil || j.call == nil) }))
}

// noteTurns is called once a minute.
func (w *world) noteTurns() {
	w.noteTurn(w.groups[0], w.waitingJobs(), ownTurnWait)
	w.noteTurn(w.neighbor.group, w.neighbor.waitingJobs(), neighborTurnWait)
}

// noteTurn counts a minute in which a group could have used another machine.
func (w *world) noteTurn(g *group, waiting int, figure incident) {
	if waiting > g.count((*machine).isUnused) && g.count((*machine).isBilled) < w.pool.Max && !w.operator.tearsDown {
		w.verdict.seen[figure]++
	}
	w.noteWarmth(g, waiting)
}

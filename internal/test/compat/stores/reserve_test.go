// This file has the scenarios of a pool with a reserve of stopped machines, and of a group that has lost its pool.

package stores

import (
	"context"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// A switchable is a cloud that can stop machines. A start gives them the address startedHost.
type switchable struct{ market }

const startedHost = "started.invalid"

func (switchable) ValidateStop(p.NodeGroupSpec) []p.ShapeFault { return nil }

func (s switchable) StopMachine(_ context.Context, req p.FollowRequest) error {
	return s.turn(req.Lease, "switch-off", stopsAreSlow, func(m *machine) { m.Off = true })
}

func (s switchable) StartMachine(_ context.Context, req p.FollowRequest) error {
	return s.turn(req.Lease, "switch-on", startsAreSlow, func(m *machine) { m.Off, m.Endpoint.Host = false, startedHost })
}

func (s switchable) turn(lease p.ProviderLeaseID, verb string, delay trouble, change func(*machine)) error {
	if m, exists := s.find(lease); exists {
		s.note(verb, m)
	}
	if s.suffers(delay) {
		return p.ErrStillWorking
	}
	defer s.lock()()
	for _, m := range s.rented {
		if m.Lease == lease {
			change(m)
		}
	}
	return nil
}

// The pool has room for one machine, so a job has to get that of the reserve.
var reserveProgram = program{open: func(w *world) process {
	return w.openPool(pool.Config{Max: 1, Reserve: 1, MaxJobTime: 6 * time.Hour}, switchable{market{w.cloud}})
}}

func expectJobOnReserve(w *world) {
	lease := w.cloud.machines()[0].Lease
	claim := w.acquire("next")[0]
	w.assert(claim.Lease == lease && claim.Endpoint.Host == startedHost, "the job gets the machine of the reserve after its start")
}

var withoutPool = program{open: func(w *world) process {
	return w.openController(p.ControllerConfig{Shape: p.ClusterShape{RunID: run}, Backend: w.cloud})
}}

// losePool runs a job under an earlier program, which still had its pool.
func losePool(w *world) {
	w.program = reserveProgram
	w.start()
	w.fillPool()
	w.acquire("a")
	w.program = withoutPool
	w.start()
	w.wait(time.Minute)
}

func keepJobTime(w *world) {
	w.update(func(shape *p.ClusterShape) { shape.Groups = []p.NodeGroupSpec{} })
	w.wait(5 * time.Hour)
	w.assert(len(w.cloud.machines()) == 1, "the job keeps the time that its pool gave it")
}

var reserveScenarios = []scenario{
	{name: "pool-is-lost", program: withoutPool, reach: losePool, then: keepJobTime},
	{name: "reserve-stopped", program: reserveProgram, reach: (*world).fillPool, then: expectJobOnReserve},
	{
		// The machine may be running or not, so no job may get it.
		name: "reserve-stopping", program: reserveProgram,
		reach: func(w *world) {
			w.cloud.suffer(stopsAreSlow)
			w.fillPool()
		},
		underWay: []string{"drain w-0 v1", "destroy w-0 v1", "rent w-0 v1", "switch-off w-0 v1"},
	},
	{
		name: "reserve-starting", program: reserveProgram,
		reach: func(w *world) {
			w.fillPool()
			w.cloud.suffer(startsAreSlow)
			go w.pool().Acquire(w.ctx, "waits") // the kill ends it
			w.wait(10 * time.Second)
		},
		underWay: []string{"switch-on w-0 v1", "switch-off w-0 v1"},
	},
	{
		name: "reserve-started", program: reserveProgram,
		reach: withJobs([]string{"a"}, func(*world, []*pool.Claim) {}),
		then:  func(w *world) { w.resumed("a") },
	},
}

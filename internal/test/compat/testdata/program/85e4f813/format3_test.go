// This file lists the states that need records of version 3, or what else 85e4f813 has added to the records and memos.

package compat

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/members"
)

func (s *service) retire(slots ...p.LogicalNodeID) {
	s.t.Helper()
	for _, slot := range slots {
		s.must(s.Retire(s.ctx, s.key(slot), "old"))
	}
}

// awaitFounders lets the first machines of a group boot and start.
func (b *band) awaitFounders() {
	b.service.t.Helper()
	b.service.expect(5*time.Minute, "rented [w-0:v1 w-1:v1 w-2:v1], destroyed []")
	b.expectAll("the machine has started once, as a founder", isFounder)
}

func isFounder(m *peer) bool { return m.Running && m.Starts == 1 && m.Founding == "1" }

// expectSuccessor expects that w-0 is replaced by a machine that joins the others.
func expectSuccessor(s *service, b *band) {
	s.t.Helper()
	s.expect(30*time.Minute, "rented [w-0:v1], destroyed [w-0:v1]")
	b.expectAll("the machine has started once, and only the successor is no founder", func(m *peer) bool {
		return isFounder(m) && m.Key.Node != "w-0" || m.Key.Node == "w-0" && m.Starts == 1 && m.Founding == "0"
	})
}

var quorums = bandSuite(members.Quorum, p.Capacity{},
	bandState("founders-have-started",
		func(_ *service, b *band) { b.newAreSick = true; b.awaitFounders() },
		func(s *service, b *band) {
			b.each(func(_ p.ProviderLeaseID, m *peer) { m.Sick = false })
			s.expect(10*time.Minute, nothing)
			b.expectAll("the founder has kept running", isFounder)
		}),
	bandState("quorum-is-up",
		func(_ *service, b *band) { b.awaitFounders() },
		func(s *service, b *band) { s.expect(30*time.Minute, nothing); s.retire("w-0"); expectSuccessor(s, b) }),
	bandState("drain-is-held",
		func(s *service, b *band) {
			b.awaitFounders()
			b.change("w-2", func(m *peer) { m.Stuck = true })
			s.wait(time.Minute)
			s.retire("w-0")
			s.expect(10*time.Minute, nothing)
		},
		func(s *service, b *band) {
			s.expect(p.DefaultDrainTimeout+10*time.Minute, nothing)
			b.change("w-2", func(m *peer) { m.Stuck = false })
			expectSuccessor(s, b)
		}),
	bandState("turn-is-taken",
		func(s *service, b *band) {
			b.awaitFounders()
			s.cloud.set("nodes work")
			s.retire("w-0", "w-1")
			s.expect(time.Minute, nothing)
		},
		func(s *service, _ *band) {
			s.cloud.set("nodes work")
			s.expect(time.Minute, nothing)
			s.cloud.set("")
			s.expect(30*time.Minute, "rented [w-0:v1 w-1:v1], destroyed [w-0:v1 w-1:v1]")
		}),
	bandState("turn-of-a-sick-member",
		func(s *service, b *band) {
			b.awaitFounders()
			s.cloud.set("nodes work")
			b.change("w-0", func(m *peer) { m.Sick = true })
			s.wait(30 * time.Second)
			s.retire("w-0")
			s.expect(time.Minute, nothing)
		},
		expectSuccessor))

var gangs = bandSuite(members.Gang, p.Capacity{Together: true, Alternatives: []p.Alternative{{Name: "a"}, {Name: "b", Shape: p.NodeShape{Zone: "b"}}}},
	bandState("gang-runs",
		func(_ *service, b *band) { b.awaitFounders() },
		func(s *service, b *band) {
			s.expect(30*time.Minute, nothing)
			b.expectAll("the round goes on", isFounder)
			b.change("w-1", func(m *peer) { m.Running, m.Exits = false, 1 })
			s.expect(5*time.Minute, nothing)
			b.expectAll("the exit of a rank has started the next round", func(m *peer) bool { return m.Running && m.Starts == 2 })
		}))

// lone returns a suite with one machine in a fixed group.
func lone(adjust func(*service, *p.ControllerConfig), states ...state) suite {
	configure := func(s *service) p.ControllerConfig {
		group := p.NodeGroupSpec{GroupID: "w", Count: 1, Shape: p.NodeShape{Image: "v1"}}
		config := p.ControllerConfig{Backend: s.cloud, Shape: p.ClusterShape{RunID: "farm", Groups: []p.NodeGroupSpec{group}}}
		adjust(s, &config)
		return config
	}
	return suite{configure: configure, begin: func(*service) {}, states: states}
}

const longDrain = 5 * time.Hour

// drainLimit returns a suite in which only the first process has a long DrainTimeout. The store has to keep it.
func drainLimit(name string, set func(*p.ControllerConfig)) suite {
	return lone(
		func(s *service, c *p.ControllerConfig) {
			if isFirst := time.Since(virtualStart) == 0; isFirst {
				set(c)
			}
		},
		state{name,
			func(s *service) { s.expect(time.Minute, "rented [w-0:v1], destroyed []") },
			func(s *service) {
				s.cloud.set("nodes work")
				s.wait(0)
				s.count(0)
				s.expect(longDrain-time.Minute, nothing)
				s.expect(30*time.Minute, "rented [], destroyed [w-0:v1]")
			}})
}

// virtualStart is the time at which synctest starts its clock.
var virtualStart = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// bill has the billed time of the last machine that has gone.
type bill struct {
	mu   sync.Mutex
	time time.Duration
}

var times = lone(
	func(s *service, c *p.ControllerConfig) {
		b := &bill{}
		s.pool, c.OnEvent = b, func(e p.Event) {
			if e.Kind == p.EventMachineGone {
				b.mu.Lock()
				defer b.mu.Unlock()
				b.time = e.Rental.Billed
			}
		}
	},
	state{"active-time",
		func(s *service) { s.wait(5 * time.Hour); s.must(s.SetMemos(s.ctx, userMemo)) },
		func(s *service) {
			s.wait(0)
			s.assert((s.ActiveTime()-5*time.Hour).Abs() <= time.Minute, "the active time goes on where it was")
		}},
	state{"rented-long-before-the-answer",
		func(s *service) {
			s.cloud.set("answers are lost")
			s.wait(10 * time.Minute)
			s.cloud.set("")
			s.wait(10 * time.Minute)
		},
		func(s *service) {
			s.wait(0)
			s.count(0)
			s.expect(10*time.Minute, "rented [], destroyed [w-0:v1]")
			b := s.pool.(*bill)
			b.mu.Lock()
			defer b.mu.Unlock()
			s.assert(b.time >= 20*time.Minute, "the machine is billed from its first create")
		}})

// signalsOnly is a job system whose agents only SIGTERM can close.
type signalsOnly struct{ jobSystem }

func (s signalsOnly) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.jobSystem.Survey(ctx)
	survey.CannotClose = true
	return survey, err
}

func (signalsOnly) Drain(context.Context, string) error { return errors.ErrUnsupported }

var signals = farmWith(farmKind{warm: 1}, func(f *farm, c *agents.Config) { c.Max, c.System = 1, signalsOnly{jobSystem{f}} },
	farmState("probe-has-seen-a-job", func(f *farm) { f.work("a") }, func(f *farm) { f.expect(time.Hour, nothing) }, 1),
	farmState("signaled",
		func(f *farm) { f.cloud.set("destroys fail"); f.retire("w-0"); f.wait(5 * time.Minute) },
		func(f *farm) { f.expectReplaced(30*time.Minute, 1, "v1") }, 1))

// The claims of a pool expire in the active time, so a downtime does not count.
var activeClaims = suite{configure: pools.configure, begin: pools.begin, states: []state{
	{"claim-in-active-time", func(s *service) { s.acquire("a", "b") }, func(s *service) { s.finish(s.resumed("a", "b")...) }},
}}

var format3Suites = []suite{quorums, gangs, times, signals, activeClaims,
	drainLimit("drain-limit-of-all", func(c *p.ControllerConfig) { c.Retry.DrainTimeout = longDrain }),
	drainLimit("drain-limit-of-a-group", func(c *p.ControllerConfig) {
		c.GroupRetry = map[p.NodeGroupID]p.RetryPolicy{"w": {DrainTimeout: longDrain}}
	}),
}

func TestWriteFormat3(t *testing.T) {
	for _, u := range format3Suites {
		u.write(t)
	}
	const group, agent, habits = `memo/members/w/state .*`, `memo/agents/w/\S+ .*`, `memo/agents-habits/w/ .*`
	expectStored(t, format3Suites,
		group+`"wasUp":true`, group+`"founders":3`, group+`"turn":\{[^}]*"attempt":\d`, group+`"taken":true`, group+`"unhealthy":true`,
		agent+`"probeSawJob":true`, agent+`"signaled":true`, habits+`"boots":\[\{[^}]*"seconds":\d`, `memo/pool/w/\w+ .*"active":\[\d+,\d+\]`,
		`shape .*"together":true`, `shape .*"drainLimits":\{"all":`, `shape .*"drainLimits":\{"groups":\{"w":`, `state .*"held":"`, `journal .*"held":"`)
}

func TestReadFormat3(t *testing.T) {
	for _, u := range format3Suites {
		u.read(t)
	}
}

// This file lists the states that need records of version 4, or what else 8c218144 has added to the records and memos.

package compat

import (
	"net/url"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func (b *band) exit(slot p.LogicalNodeID, status string) {
	b.change(slot, func(m *peer) {
		m.Running, m.Exits, m.Extra = false, m.Exits+1, url.Values{"status": {status}, "cause": {"exit"}, "health": {"failed"}}
	})
}

func (b *band) expectStarts(slot p.LogicalNodeID, want int) {
	b.change(slot, func(m *peer) {
		if m.Starts != want {
			b.service.t.Errorf("the command of %s has started %d times, want %d", slot, m.Starts, want)
		}
	})
}

func (s *service) expectResult(status, done int) {
	s.t.Helper()
	if r := members.ResultOf(s.Controller, "w"); !r.Ended || r.Status != status || r.Done != done {
		s.t.Fatalf("the result is %+v, want the status %d with %d done", r, status, done)
	}
}

const allAreGivenBack = "rented [], destroyed [w-0:v1 w-1:v1 w-2:v1]"

var databases = bandSuiteOf(members.Group{ID: "w", Membership: members.Quorum}, 1, p.Capacity{},
	bandState("single-database-is-sick",
		func(s *service, b *band) {
			s.expect(5*time.Minute, "rented [w-0:v1], destroyed []")
			b.change("w-0", func(m *peer) { m.Sick = true })
			s.expect(20*time.Minute, nothing)
		},
		func(s *service, b *band) {
			s.expect(2*time.Hour, nothing)
			b.change("w-0", func(m *peer) { m.Sick = false })
		}))

var downtimes = bandSuite(members.Quorum, p.Capacity{},
	bandState("tolerance-is-half-spent",
		func(s *service, b *band) {
			b.awaitFounders()
			s.update(func(c *p.ClusterShape) { c.Group("w").Health.ToleranceSeconds = 1800 })
			b.change("w-0", func(m *peer) { m.Sick = true })
			s.expect(20*time.Minute, nothing)
		},
		func(s *service, _ *band) {
			s.expect(5*time.Minute, nothing)
			s.expect(15*time.Minute, "rented [w-0:v1], destroyed [w-0:v1]")
		}))

// beginHandover leaves w-0 in its leave command.
func beginHandover(s *service, b *band) {
	b.awaitFounders()
	b.each(func(_ p.ProviderLeaseID, m *peer) { m.Extra = url.Values{"handover": {"idle"}} })
	s.wait(time.Minute)
	s.retire("w-0")
	s.expect(2*time.Minute, nothing)
	b.reportHandover("running")
}

func (b *band) reportHandover(stage string) {
	b.change("w-0", func(m *peer) {
		b.service.assert(m.Heard["swactor_leave"] != "", "the member has the order to hand its data over")
		m.Extra.Set("handover", stage)
	})
}

var handovers = bandSuiteOf(members.Group{ID: "w", Membership: members.Quorum, Leave: []string{"move"}}, bandSize, p.Capacity{},
	bandState("hands-over", beginHandover,
		func(s *service, b *band) {
			s.expect(20*time.Minute, nothing)
			b.reportHandover("done")
			expectSuccessor(s, b)
		}),
	bandState("has-handed-over",
		func(s *service, b *band) {
			beginHandover(s, b)
			s.cloud.set("nodes work")
			b.reportHandover("done")
			s.expect(time.Minute, nothing)
		},
		expectSuccessor))

// In retention, only the first process has a keeper. So only the store says that the group has data.
var retention = lone(
	func(s *service, c *p.ControllerConfig) {
		if isFirst := time.Since(virtualStart) == 0; isFirst {
			*c = bandSuiteOf(members.Group{ID: "w", Membership: members.Quorum, Retained: true}, 1, p.Capacity{}).configure(s)
		}
	},
	state{"retained-group-is-missing",
		func(s *service) {
			s.expect(time.Minute, "rented [w-0:v1], destroyed []")
			s.update(func(c *p.ClusterShape) { c.Groups = nil })
			s.expect(10*time.Minute, nothing)
		},
		func(s *service) {
			s.expect(3*time.Hour, nothing)
			s.update(func(c *p.ClusterShape) {
				c.Groups = []p.NodeGroupSpec{{GroupID: "w", Count: 0, Shape: p.NodeShape{Image: "v1"}}}
			})
			s.expect(10*time.Minute, "rented [], destroyed [w-0:v1]")
		}})

var rests = bandSuiteOf(members.Group{ID: "w", Membership: members.Gang, Count: bandSize, BilledPer: time.Hour}, bandSize, p.Capacity{},
	bandState("gang-rests",
		func(s *service, b *band) {
			b.awaitFounders()
			s.cloud.set("sold out")
			s.retire("w-0")
			for began := time.Now(); s.Status().Billed > 0; s.wait(10 * time.Second) {
				s.assert(time.Since(began) < 3*time.Hour, "the incomplete gang gives its machines back")
			}
		},
		func(s *service, _ *band) {
			s.expect(time.Minute, nothing)
			s.expect(3*time.Hour, "rented [w-0:v1 w-1:v1 w-2:v1], destroyed []")
		}))

// taskSuite gives the task no Version, so a digest of its spec says whether it has run.
func taskSuite(membership members.Membership, states ...state) suite {
	task := &members.Task{MaxRestarts: 1, MaxDuration: 2 * time.Hour}
	return bandSuiteOf(members.Group{ID: "w", Membership: membership, Count: bandSize, Task: task}, bandSize, p.Capacity{}, states...)
}

var shares = taskSuite("",
	bandState("share-is-done",
		func(s *service, b *band) {
			b.awaitFounders()
			b.exit("w-1", "0")
			s.expect(time.Minute, "rented [], destroyed [w-1:v1]")
		},
		func(s *service, b *band) {
			s.expect(20*time.Minute, nothing)
			for _, slot := range []p.LogicalNodeID{"w-0", "w-2"} {
				b.expectStarts(slot, 1)
				b.exit(slot, "0")
			}
			s.expect(5*time.Minute, "rented [], destroyed [w-0:v1 w-2:v1]")
			s.expectResult(0, bandSize)
		}),
	bandState("task-has-ended",
		func(s *service, b *band) {
			b.awaitFounders()
			for _, slot := range []p.LogicalNodeID{"w-0", "w-1", "w-2"} {
				b.exit(slot, "0")
			}
			s.expect(5*time.Minute, allAreGivenBack)
		},
		func(s *service, _ *band) { s.expect(time.Hour, nothing); s.expectResult(0, bandSize) }),
	bandState("deadline-is-near",
		func(s *service, b *band) { b.awaitFounders(); s.expect(90*time.Minute, nothing) },
		func(s *service, _ *band) {
			s.expect(15*time.Minute, nothing)
			s.expect(20*time.Minute, allAreGivenBack)
			s.expectResult(124, 0)
		}))

var rankedTasks = taskSuite(members.Gang,
	bandState("rank-is-done",
		func(s *service, b *band) { b.awaitFounders(); b.exit("w-1", "0"); s.expect(time.Minute, nothing) },
		func(s *service, b *band) {
			s.expect(5*time.Minute, nothing)
			b.expectAll("the first round goes on", func(m *peer) bool { return m.Starts == 1 })
			b.exit("w-0", "0")
			b.exit("w-2", "0")
			s.expect(5*time.Minute, allAreGivenBack)
			s.expectResult(0, bandSize)
		}),
	bandState("restarts-are-used-up",
		func(s *service, b *band) { b.awaitFounders(); b.exit("w-1", "7"); s.expect(10*time.Minute, nothing) },
		func(s *service, b *band) {
			s.expect(10*time.Minute, nothing)
			b.expectAll("the second round goes on", func(m *peer) bool { return m.Running && m.Starts == 2 })
			b.exit("w-1", "7")
			s.expect(10*time.Minute, allAreGivenBack)
			s.expectResult(7, 0)
		}))

var format4Suites = []suite{databases, downtimes, handovers, retention, rests, shares, rankedTasks}

func TestWriteFormat4(t *testing.T) {
	for _, u := range format4Suites {
		u.write(t)
	}
	const group, task = `memo/members/w/state .*`, `memo/members/w/task .*`
	expectStored(t, format4Suites,
		group+`"down":\[\{[^}]*"attempt":\d`, group+`"handedOver":true`, group+`"rent":\{.*"rest":\{[^}]*"length":\d`,
		task+`"version":"\w`, task+`"done":\{"1":\d`, task+`"round":\d`, task+`"failures":\{`, task+`"over":true`,
		`shape .*"retained":\["w"\]`, `state .*"wasLetGo":true`, `journal .*"stateful":\["w"\]`, `journal .*"keepOutdated":\["w"\]`)
}

func TestReadFormat4(t *testing.T) {
	for _, u := range format4Suites {
		u.read(t)
	}
}

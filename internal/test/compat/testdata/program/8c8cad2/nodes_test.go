// This file lists the states that need the fields that 8c8cad2 has added to the records of nodes
// and rollouts, and to the memos of a pool.

package compat

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

var marked = suite{
	configure: func(s *service) p.ControllerConfig {
		group := poolGroup
		group.Count = 3
		return p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm", Groups: []p.NodeGroupSpec{group}}, Backend: flaky{s.cloud},
			Retry: p.RetryPolicy{MaxRestartDelay: time.Hour}}
	},
	begin:  func(s *service) { s.expect(time.Hour, "rented [w-0:v1 w-1:v1 w-2:v1], destroyed []") },
	states: markedStates,
}

// lastJobs is the service of pools, with other states.
var lastJobs = suite{configure: pools.configure, begin: pools.begin, states: lastJobStates}

func TestWriteNodes(t *testing.T) { marked.write(t); lastJobs.write(t) }

func TestReadNodes(t *testing.T) {
	marked.read(t)
	lastJobs.read(t)
	if *rollback { // a later build may get to these states without some of the fields
		return
	}
	var written string
	for _, u := range []suite{marked, lastJobs} {
		for _, state := range u.states {
			written += string(read(t, state.name+"/state.json"))
		}
	}
	for _, field := range []string{`"unproven":true`, `"overtaken":true`, `"expected":true`, `"exited":true`, `"reason":"finished"`, `"failed":`, `"boots":`, `"rejected":`} {
		if !strings.Contains(written, field) {
			t.Errorf("no state of the release has %s, so that field is not checked", field)
		}
	}
}

// flaky is a cloud on which the boots of one slot, or all of them, may fail.
type flaky struct{ *cloud }

func (c flaky) StartBootstrap(ctx context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	if c.has("boots fail") || c.has(string(req.Key.Node)+" does not boot") {
		req.Spec.Shape.Image = "bad"
	}
	return c.cloud.StartBootstrap(ctx, req)
}

func (s *service) tell(kind p.ObservationKind, key p.ExternalKey) {
	s.Deliver(p.Observation{Kind: kind, Node: key.Node, Attempt: key.Attempt})
	s.wait(time.Second)
}

// exit reports that the agent of a machine has exited with 0.
func (s *service) exit(key p.ExternalKey) {
	p.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: s.Deliver}.Exited("0")
	s.wait(time.Second)
}

// settle expects the given images after a while, whatever was rented on the way.
func (s *service) settle(images string) {
	s.t.Helper()
	s.wait(3 * time.Hour)
	s.cloud.changes()
	s.expectImages(images)
}

var markedStates = []state{
	{"unproven",
		func(s *service) { s.image("v2"); s.tell(p.NodeUnproven, s.key("w-3")); s.wait(2 * time.Minute) },
		func(s *service) { // no old machine leaves in favor of the canary until that is proven
			s.expect(5*time.Minute, nothing)
			s.tell(p.NodeProven, s.key("w-3"))
			s.settle("v2 v2 v2")
		}},
	{"overtaken",
		func(s *service) {
			s.cloud.set("boots fail")
			s.count(4)
			s.wait(time.Hour)
			s.cloud.set("w-3 does not boot")
			s.count(5)
		},
		func(s *service) { s.settle("v1 v1 v1 v1 v1") }},
	{"end-expected",
		func(s *service) { s.tell(p.EndExpected, s.key("w-1")) },
		func(s *service) {
			s.expect(10*time.Minute, nothing)
			s.cloud.set("destroys fail")
			s.exit(s.key("w-1"))
			s.expectFinished("w-1")
		}},
	{"finished",
		func(s *service) {
			s.cloud.set("destroys fail")
			s.tell(p.EndExpected, s.key("w-1"))
			s.exit(s.key("w-1"))
		},
		func(s *service) { s.cloud.set("destroys fail"); s.expectFinished("w-1") }},
	{"spec-on-trial",
		func(s *service) { // one slot fails and is given up, and the others boot
			s.update(func(c *p.ClusterShape) { c.Group("w").Rollout.HaltAfter = 100 })
			s.image("v2")
			s.wait(10 * time.Minute)
			s.cloud.set("w-3 does not boot")
			s.count(4)
			s.count(3)
			s.cloud.set("")
			s.count(6) // so that the counts differ, or a swap would not show
			s.count(3)
			s.wait(time.Minute)
		},
		func(s *service) { s.settle("v2 v2 v2"); s.assert(!s.halted(), "the rollout is not halted") }},
	{"spec-rejected",
		func(s *service) { // a spec is halted after its canary has come up, and then another is desired
			s.image("v2")
			s.cloud.set("boots fail")
			s.wait(time.Hour)
			s.assert(s.halted(), "the rollout is halted")
			s.image("v3")
		},
		func(s *service) { s.image("v1"); s.settle("v1 v1 v1") }},
}

// expectFinished expects that the exit of a node is no loss, and that its machine is replaced.
func (s *service) expectFinished(slot p.LogicalNodeID) {
	s.t.Helper()
	node, _ := s.Driver().Node(slot)
	s.assert(node.Record.Leaving.Reason == "finished", "the node has finished")
	s.cloud.set("")
	s.expectReplaced(time.Hour, 1, "v1 v1 v1")
}

var lastJobStates = []state{
	{"pool-machine-finished",
		func(s *service) { // the agent exits after the last of its three jobs, whose result has yet to arrive
			for _, job := range []string{"first", "second"} {
				s.must(s.acquire(job)[0].Done(s.ctx))
			}
			last := s.acquire("a")[0]
			s.exit(last.Key)
			s.wait(30 * time.Second)
			s.assert(!s.runs(last), "the machine is given back")
		},
		func(s *service) {
			last := s.resumed("a")[0]
			s.wait(10 * time.Second)
			s.assert(!errors.Is(context.Cause(last.Context()), pool.ErrLost), "the job has time to deliver its result")
			s.must(last.Done(s.ctx))
			s.finish(s.acquire("next")...)
		}},
}

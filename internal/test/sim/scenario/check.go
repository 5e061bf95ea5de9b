package scenario

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// check verifies what must hold after every line and at every time in between.
func (r *runner) check() error {
	if len(r.problems) > 0 {
		return wrong("every call recorded before it starts, and beside no call of its attempt that it has to wait for (G3)", r.problems[0].Error())
	}
	if len(r.notKept) > 0 {
		return r.notKept[0]
	}
	state := r.driver.Snapshot()
	if err := state.Check(); err != nil {
		return wrong("a state that keeps S1 to S8", err.Error())
	}
	return invariant.Machines(r.config.class, slices.DeleteFunc(r.fake.Machines(), func(m fakebackend.Machine) bool { return r.strangers[m.Lease] }))
}

// checkRequeue compares RequeueAt with the value computed from the state. Call
// it at a time when a pass has just ended.
func (r *runner) checkRequeue() error {
	now := r.now()
	clock := r.driver.Clock(now)
	var want time.Time
	if len(r.rollouts) > 0 { // what a node waits for depends on the others
		if r.driver.Paused() || r.config.maxInFlight > 0 {
			return nil
		}
		want = r.driver.Plan(now).RequeueAt
	}
	for node := range r.driver.Snapshot().All() {
		if len(r.rollouts) > 0 {
			break
		}
		want = invariant.Earliest(want, invariant.WakeOf(&node, r.wanted(node.Record.Node), r.driver.Paused(), r.config.maxInFlight > 0, clock))
	}
	at, ok := r.driver.RequeueAt()
	expected, found := momentWord(want.Sub(clock), !want.IsZero()), momentWord(at.Sub(now), ok)
	if expected != found {
		return wrong("RequeueAt "+expected, found)
	}
	return nil
}

// takeFurtherPass runs one extra pass and checks that it does nothing.
func (r *runner) takeFurtherPass() error {
	before, err := r.outline()
	if err != nil {
		return err
	}
	plan := r.driver.Plan(r.now())
	plan.Actions = slices.DeleteFunc(plan.Actions, func(a provisioning.Action) bool {
		node, _ := r.driver.Node(a.Node)
		wanted := r.wanted(a.Node) != nil
		return r.driver.Paused() && invariant.HeldBack(a.Kind, &node, wanted, r.frozen) || a.Kind == provisioning.BeginDelete && invariant.AwaitsTurn(&node, wanted)
	})
	if err := invariant.NothingLeft(plan, r.config.maxInFlight); err != nil {
		return err
	}
	r.driver.Trigger()
	for _, want := range []bool{true, false} {
		ran, err := r.driver.DriveNext(r.now(), r.executor)
		if err != nil {
			return err
		}
		if ran != want {
			return wrong("exactly one further pass", fmt.Sprintf("DriveNext answering %v", ran))
		}
	}
	after, err := r.outline()
	if err != nil {
		return err
	}
	if before != after {
		return wrong("a further pass to change nothing: "+before, after)
	}
	if n := r.work.Len(); n > 0 {
		return wrong("a further pass to call nothing", fmt.Sprintf("%d calls", n))
	}
	return nil
}

// outline returns everything that a pass could change.
func (r *runner) outline() (string, error) {
	state, err := json.Marshal(r.driver.Snapshot())
	if err != nil {
		return "", err
	}
	at, ok := r.driver.RequeueAt()
	stats := r.driver.Stats()
	return fmt.Sprintf("%s, requeue %s, %d dispatched, %d attempts, converged %v", state, momentWord(at.Sub(r.now()), ok),
		stats.Dispatched, stats.Attempts, r.driver.Converged(r.shape.Generation)), nil
}

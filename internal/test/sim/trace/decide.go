package trace

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// This file holds Decide to its documentation: a pass takes the steps of the plan and no
// others, except for the holds that mayHold lists. checkAtRest verifies that no step is left
// in any state, and checkSteps compares the passes that have nothing to fold step by step.

// planned is the plan for the next pass, and what it was made from.
type planned struct {
	provisioning.Plan
	state  *provisioning.ClusterState
	clock  time.Time
	folds  uint64
	covers map[provisioning.NodeGroupID][]provisioning.Cover
}

func (w *World) planPass() planned {
	p := planned{state: w.Driver.Snapshot(), clock: w.Driver.Clock(w.Now()), folds: w.foldCount()}
	p.Plan = provisioning.Decide(p.state, w.working.desired, p.clock)
	p.covers = make(map[provisioning.NodeGroupID][]provisioning.Cover)
	for _, group := range groupNames {
		p.covers[group] = w.Driver.Covers(group)
	}
	return p
}

func (w *World) foldCount() uint64 {
	stats := w.Driver.Stats()
	return stats.Folded + stats.Ignored
}

// noteDoubt treats a create without a clear answer like a closed alternative, because a few of
// them in a row keep returns away.
func (w *watch) noteDoubt(e *provisioning.Event) {
	if c := &e.Observation.Completion; e.Alternative != "" && c.Kind == provisioning.CreateLease && (c.Class == provisioning.ClassAmbiguous || c.Throttled) {
		for _, group := range groupNames {
			w.wary[group] = w.wary[group] || isSlotOf(group, e.Node)
		}
	}
}

func isSlotOf(group provisioning.NodeGroupID, slot provisioning.LogicalNodeID) bool {
	first := slices.Index(Slots, provisioning.NewLogicalNodeID(group, 0))
	return slices.Contains(Slots[first:first+maxCount+maxSurge], slot)
}

// knowsMore reports whether a step may depend on alternatives that are closed. Under a cap,
// those of any group decide how much is left.
func (w *World) knowsMore(group provisioning.NodeGroupID, step provisioning.ActionKind) bool {
	if step == provisioning.Dispatch || step == provisioning.MarkDestroyed {
		return false
	}
	return w.watch.wary[group] || w.working.shape.MaxSpendPerHour > 0 && slices.ContainsFunc(groupNames, func(g provisioning.NodeGroupID) bool { return w.watch.wary[g] })
}

// mayHold reports whether the documentation of Decide lets a pass hold back a step. The caller
// deals with MaxInFlight.
func (w *World) mayHold(a provisioning.Action, node *provisioning.ManagedNode) bool {
	wanted := w.working.specs[a.Node] != nil
	return node.Record.Leaving.AwaitsSlot || w.knowsMore(a.Group, a.Kind) ||
		w.halted && invariant.HeldBack(a.Kind, node, wanted || w.steers(a.Group), false) ||
		a.Kind == provisioning.BeginDelete && invariant.AwaitsTurn(node, wanted || w.steers(a.Group))
}

// checkSteps compares the pass that has just run with its plan.
func (w *World) checkSteps(p planned) error {
	listed := w.listed
	if w.listed = false; listed || w.held.unsure || w.foldCount() != p.folds {
		return nil
	}
	folds := make(map[provisioning.NodeGroupID]bool)
	for _, group := range groupNames { // a pass pairs stand-ins before it decides
		folds[group] = !slices.Equal(p.covers[group], w.Driver.Covers(group))
	}
	for node := range p.state.All() {
		folds[node.Record.Group] = folds[node.Record.Group] || w.foldsTime(&node, p.clock)
	}
	frees := w.working.shape.MaxSpendPerHour > 0 && slices.ContainsFunc(groupNames, func(g provisioning.NodeGroupID) bool { return folds[g] })
	after := w.Driver.Snapshot()
	for _, slot := range Slots {
		was, before := p.state.Node(slot)
		now, there := after.Node(slot)
		var a provisioning.Action
		if i := slices.IndexFunc(p.Actions, func(a provisioning.Action) bool { return a.Node == slot }); i >= 0 {
			a = p.Actions[i]
		}
		group := groupNames[slices.Index(Slots, slot)/(maxCount+maxSurge)]
		step, operation := stepBetween(&was, &now, before, there)
		switch {
		case step == a.Kind && operation == a.Operation:
			w.agreed += min(int(step), 1)
		case folds[group], frees, was.Pending != nil && !was.Pending.Deadline.After(p.clock):
		case step == provisioning.NoAction && (w.mayHold(a, &was) || a.Kind == provisioning.Dispatch && w.config.MaxInFlight > 0):
		case step != provisioning.NoAction && (w.knowsMore(group, step) || a.Kind != provisioning.NoAction && w.knowsMore(group, a.Kind)):
		default:
			return invariant.Wrong(fmt.Sprintf("the step that Decide plans for %s, %v %v", slot, a.Kind, a.Operation), fmt.Sprint(step, " ", operation))
		}
	}
	return nil
}

// foldsTime reports whether a pass may change a node before it decides: a deadline is due,
// the brake may admit the node, or an update may end the keeping of its machine.
func (w *World) foldsTime(node *provisioning.ManagedNode, clock time.Time) bool {
	r := &node.Record
	due := func(t time.Time) bool { return !t.IsZero() && !t.After(clock) }
	times := []time.Time{node.Retry.StageDeadline, r.Loss.LeaseEndsAt, r.Leaving.LastCall, r.Leaving.UnheardUntil}
	if now, _ := w.Driver.Node(r.Node); !now.Record.Leaving.KeptUntil.Equal(r.Leaving.KeptUntil) || now.Record.Loss.State != r.Loss.State {
		return true
	}
	return slices.ContainsFunc(times, due)
}

// stepBetween returns the step that leads from one state of a slot to the next.
func stepBetween(was, now *provisioning.ManagedNode, before, there bool) (provisioning.ActionKind, provisioning.OperationKind) {
	step := provisioning.NoAction
	switch {
	case !before && there:
		step = provisioning.Insert
	case before && !there:
		step = provisioning.Reap
	case now.Attempt != was.Attempt:
		step = provisioning.Restart
	case now.Intent != was.Intent:
		step = provisioning.BeginDelete
	case now.Record.Stage == provisioning.StageDestroyed && was.Record.Stage != now.Record.Stage:
		step = provisioning.MarkDestroyed
	case now.NextSequence != was.NextSequence:
		return provisioning.Dispatch, now.Pending.Kind
	}
	return step, provisioning.NoOperation
}

// Package invariant checks what must hold for every cluster at any time.
// Scenario files and random traces share these checks.
package invariant

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Mismatch is a difference between an expected and an actual result.
type Mismatch struct{ Expected, Found string }

// Error returns both results.
func (m *Mismatch) Error() string { return "expected " + m.Expected + ", found " + m.Found }

// Wrong returns a [*Mismatch].
func Wrong(expected, found string) error { return &Mismatch{expected, found} }

// Machines verifies that each slot has at most one machine. With class Label a
// late create may make a second one.
func Machines(class fakebackend.Class, machines []fakebackend.Machine) error {
	first := make(map[provisioning.LogicalNodeID]fakebackend.Machine)
	for _, m := range machines {
		if class == fakebackend.Label && m.Late {
			continue
		}
		if other, twice := first[m.Key.Node]; twice {
			return Wrong("one machine for "+string(m.Key.Node), fmt.Sprintf("%s and %s", other.Lease, m.Lease))
		}
		first[m.Key.Node] = m
	}
	return nil
}

// NothingLeft verifies that a plan has no actions and no faults. With
// MaxInFlight there may be dispatches that wait for a permit.
func NothingLeft(plan provisioning.Plan, maxInFlight int) error {
	var left []string
	for _, a := range plan.Actions {
		if maxInFlight == 0 || a.Kind != provisioning.Dispatch {
			left = append(left, fmt.Sprintf("%v of %s (%v)", a.Kind, a.Node, a.Rule))
		}
	}
	for _, f := range plan.Faults {
		left = append(left, fmt.Sprintf("a fault of %s: %v", f.Node, f.Err))
	}
	if slices.Sort(left); left != nil {
		return Wrong("nothing left to do", strings.Join(left, ", "))
	}
	return nil
}

// HeldBack reports whether a pause holds back an action. node is nil for a slot
// that is not in the state. wanted says whether the slot is desired, and all whether
// PauseAll began the pause.
func HeldBack(action provisioning.ActionKind, node *provisioning.ManagedNode, wanted, all bool) bool {
	switch action {
	case provisioning.Insert, provisioning.Restart:
		return true
	case provisioning.Dispatch:
		works := node.Record.Leaving.HadWork && slices.Contains(keptByPauseAll, node.Record.Leaving.Reason) && node.Retry.DrainSince.IsZero()
		return node.Intent == provisioning.Active && !node.Record.Ready || node.Record.Orphan != nil || all && node.Intent == provisioning.Deleting && works
	case provisioning.BeginDelete:
		return mayWork(node) && node.Record.Leaving.Reason == "" && (wanted || all) && node.Record.Loss.State != provisioning.LossConfirmed
	}
	return false
}

var keptByPauseAll = []provisioning.LeaveReason{"orphan", "undesired", "suspected", "noticed", "drained", "outdated", "aged", "outranked"}

// mayWork reports whether the agent of a node has joined, or may have.
func mayWork(node *provisioning.ManagedNode) bool {
	isJoin := func(o provisioning.Observation) bool { return o.Kind == provisioning.SwactorJoined }
	return node.Record.Ready || node.Record.Swactor.ID != "" || node.Record.Leaving.Unheard || slices.ContainsFunc(node.Early, isJoin)
}

// AwaitsTurn reports whether a node that was lost with most of its group may wait
// until another one is replaced.
func AwaitsTurn(node *provisioning.ManagedNode, wanted bool) bool {
	return wanted && node.Record.Loss.State == provisioning.LossConfirmed
}

// IsHeld reports whether a node is held back after a pass, either by a pause or
// because it waits for a permit to grow.
func IsHeld(node *provisioning.ManagedNode, want *provisioning.LogicalNodeSpec, paused, capped bool, now time.Time) bool {
	action := provisioning.DecideNode(node, want, now).Action
	return (paused || capped && action == provisioning.Dispatch) && HeldBack(action, node, want != nil, false)
}

// WakeOf returns the next deadline after now that a node waits for. This is the
// deadline of its rule, the stage deadline of an Active node that is not ready, or
// that of a loss. For a node that is held back, only the deadlines of a pending
// operation and of a loss count. WakeOf returns the zero time if there is none.
func WakeOf(node *provisioning.ManagedNode, want *provisioning.LogicalNodeSpec, paused, capped bool, now time.Time) time.Time {
	loss := &node.Record.Loss
	moments := []time.Time{loss.LeaseEndsAt, node.Record.Leaving.LastCall, node.Record.Leaving.UnheardUntil}
	if loss.State == provisioning.LossReported {
		moments = append(moments, loss.Since.Add(cmp.Or(node.Record.Leaving.Tolerance, time.Minute))) // others may follow
	}
	switch {
	case !IsHeld(node, want, paused, capped, now):
		moments = append(moments, provisioning.DecideNode(node, want, now).Until)
		if node.Intent == provisioning.Active && !node.Record.Ready {
			moments = append(moments, node.Retry.StageDeadline)
		}
	case node.Pending != nil:
		moments = append(moments, node.Pending.Deadline)
	}
	var wake time.Time
	for _, at := range moments {
		if at.After(now) {
			wake = Earliest(wake, at)
		}
	}
	return wake
}

// Earliest returns the earlier of two times. It ignores a zero time.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// AwaitGoroutines waits until there are no more goroutines than before. It
// returns an error after 10 s.
func AwaitGoroutines(before int) error {
	deadline := time.Now().Add(10 * time.Second)
	for runtime.NumGoroutine() > before {
		if time.Now().After(deadline) {
			return Wrong(fmt.Sprintf("%d goroutines, as before", before), fmt.Sprint(runtime.NumGoroutine()))
		}
		runtime.Gosched()
	}
	return nil
}

// This file keeps the record of a drain that the hooks of a service hold; see controller_drain_hooks.go.
//
// The hold of a tenant stops the clock of a drain. That of a hook leaves it running, and reads its own
// time from it. So a pause, a failing store or a downtime uses none of that time up, and the limit is
// always that of the present policy. When the hooks are done, the clock starts afresh for the machine.

package provisioning

import (
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/tag"
)

// isHeldByHook reports whether the present hold is that of a hook.
func (d *drainClock) isHeldByHook() bool { return tag.IsOfHook(d.holdTag) }

// isGivenToHook reports whether the hook Drain may have been called. Nothing would undo what that has
// done to the machine, so the node does not return to service.
func (d *drainClock) isGivenToHook() bool { return d.hookTag >= tag.HookAsked }

// hookHasRefused reports whether the hook Drain has ever answered with an error.
func (d *drainClock) hookHasRefused() bool { return d.hookTag >= tag.HookFails }

// isHeldBriefly reports whether the hold is expected to end before a stand-in could boot.
func (d *drainClock) isHeldBriefly() bool {
	return (d.holdTag == tag.AwaitsProxies || d.isHeldByHook()) && !d.hookHasRefused()
}

// isPastHooks reports whether the machine may have been told to end, so that no hook holds it again.
func (n *node) isPastHooks() bool { return n.hooksAreOver || n.busy || n.leaving.protectionLifted }

// endHookHolds is called when a drain goes on to the backend.
func (n *node) endHookHolds(policy *RetryPolicy, now instant) {
	if n.hookTag == tag.None || n.isPastHooks() {
		return
	}
	n.restartDrainClock(policy, now)
	n.hooksAreOver = !n.hasData() // A machine with data has protectionLifted, which a reboot takes back.
}

// foldHookHold records a hold with the tag t. Call it before that replaces the present one.
func (n *node) foldHookHold(t MessageTag, policy *RetryPolicy, now instant) {
	if !tag.IsOfHook(t) {
		return
	}
	// The time of Drain counts from its first refusal, and that of Ensure from when the lists drop the machine.
	stepBegins := !n.hookHasRefused()
	if t == tag.AwaitsEnsure {
		stepBegins = n.holdTag != tag.AwaitsEnsure
	}
	if stepBegins {
		n.restartDrainClock(policy, now)
	}
	n.hookTag = max(n.hookTag, t)
	if n.isGivenToHook() {
		n.makeIrrevocable()
	}
}

func (n *node) restartDrainClock(policy *RetryPolicy, now instant) {
	n.drainBy = now.Plus(n.drainLimit(policy))
	n.suspendedSince = 0
}

// hookDeadline returns when the hold of a hook ends if the clock runs from now on, or 0 if it has no
// limit. t is the tag of the hold. The strongest answer of Drain counts, so that one timeout does not
// end a move of data that has been going on for hours.
func (n *node) hookDeadline(t MessageTag, desired *Desired, now instant) instant {
	policy := n.group.tracker.policy
	clock := n.drainClock
	if clock.suspendedSince != 0 {
		clock.resumeDrainClock(now)
	}
	beganAt := clock.drainBy - instant(n.drainLimit(policy))

	var limit time.Duration
	switch strongest := max(n.hookTag, t); {
	case t == tag.AwaitsEnsure:
		limit = seam.EnsureWait
	case desired.teardown:
		limit = policy.DrainTimeout
	case n.hasData(), strongest == tag.HookHolds:
		return 0
	case strongest == tag.HookWorks:
		limit = max(policy.DrainTimeout, policy.MaxDrainTimeout)
	default:
		limit = policy.DrainTimeout
	}
	return beganAt.Plus(max(limit, 0))
}

// This file decides which outcomes of an attempt close or open its alternative. Package
// availability describes those states.
//
// News arrives in two ways. groupCapacity.recordProgress learns when an attempt gets a machine,
// becomes ready or ends. groupCapacity.recordCreateResult sees the result of each create, including
// the failures after which the attempt just tries again.

package provisioning

import (
	"fmt"

	"github.com/swactor/provisioning/internal/core/availability"
)

// A groupCapacity is what a driver knows about the alternatives of one group: how much the group
// uses each of them, and which of them can deliver. None of it is stored.
type groupCapacity struct {
	usage        groupUsage
	availability availability.Table

	// lastPlaced is the number of the group's most recently placed attempt, or 0. Attempt numbers
	// only grow, so the group with the lowest lastPlaced is the one that was served least recently.
	lastPlaced NodeAttemptID
}

// wasUsed reports whether any node of the group has had a placement in this process.
func (c *groupCapacity) wasUsed() bool {
	return c.usage.bySpec != nil || c.availability != nil
}

// stateOf returns the availability of the alternative with this spec. The caller must not change
// it.
func (c *groupCapacity) stateOf(spec *template) *availability.State {
	return c.availability.Get(&spec.digest)
}

// recordChoice records that a new attempt has chosen the alternative with this spec.
func (c *groupCapacity) recordChoice(spec *template, attempt NodeAttemptID, now instant) {
	c.lastPlaced = attempt
	c.availability.Get(&spec.digest).RecordChosen(availability.Attempt(attempt), now)
}

// open opens the alternative with this spec, whatever has closed it.
func (c *groupCapacity) open(spec *template) { c.availability.Get(&spec.digest).Open() }

// forgetUnusedSpecs forgets the availability of the specs that have no attempts, and that are
// neither in the desired list nor in the fallback.
func (c *groupCapacity) forgetUnusedSpecs(desired, fallback *template) {
	for digest := range c.availability {
		hasAttempts := c.usage.bySpec[digest] > 0
		mayBeChosen := desired.find(&digest) != nil || fallback.find(&digest) != nil
		if !hasAttempts && !mayBeChosen {
			delete(c.availability, digest)
		}
	}
}

// attemptProgress says how far an attempt has got. cluster.mayChange takes it before and after a
// change of the node, and the difference is the news.
type attemptProgress struct {
	hasLease       bool
	hasAddress     bool
	ready          bool
	hasNotice      bool // the provider has announced when it will take the machine back
	ended          bool // the node has failed or has been told to leave; see node.isLeaving
	cleanupDelayed bool // its drain did not end at once, or a call of its cleanup has failed
}

// progress returns how far the attempt of n has got.
func (n *node) progress() attemptProgress {
	return attemptProgress{
		hasLease:       n.lease != "",
		hasAddress:     n.endpoint != nil,
		ready:          n.ready,
		hasNotice:      n.loss.leaseEndsAt != 0,
		ended:          n.isLeaving(),
		cleanupDelayed: n.drainInProgress() || n.cleanupFailures > 0,
	}
}

// recordProgress closes or opens the alternative of n if a change of n gives a reason to. before
// and after are the progress around that change, and nextAttempt is the number that the next
// attempt in the cluster will get. If the attempt has just ended, its restart may be brought
// forward; see recordAttemptEnd.
func (c *groupCapacity) recordProgress(n *node, before, after attemptProgress, nextAttempt NodeAttemptID, now instant) {
	state := c.availability.GetOrCreate(&n.template.digest)
	switch {
	case after.ended && !before.ended:
		recordAttemptEnd(state, n, before, nextAttempt, now)

	case after.ended:
		// The cleanup of an attempt says nothing about its alternative.

	case after.hasNotice && !before.hasNotice:
		// The provider is about to take back a spot machine, so this is no place for its
		// replacement. A notice for next week is no sign of a shortage.
		endsSoon := n.loss.leaseEndsAt-now <= standInLead
		if n.template.spec.Shape.Interruptible && endsSoon {
			state.Close(closeReason(leaseEnding, Interrupted), availability.Attempt(nextAttempt), now)
		}

	case state.IsStale(availability.Attempt(n.attempt)):
		// A success from before the closure does not show that the shortage is over.

	case after.ready && !before.ready:
		state.RecordGoodBoot()
		state.Open()

	case after.hasAddress && !before.hasAddress:
		// A lease is not enough, because some providers accept the create and refuse only when we
		// look up the address. And an address is not enough if the machines keep failing to boot.
		if !state.BootsKeepFailing() {
			state.Open()
		}
	}
}

// recordAttemptEnd closes the alternative of n, whose attempt has just ended, if the alternative is
// to blame. state is its availability. It may also move n.restartAt to now.
func recordAttemptEnd(state *availability.State, n *node, before attemptProgress, nextAttempt NodeAttemptID, now instant) {
	state.RecordEnded(availability.Attempt(n.attempt))
	closeFor := func(cause FailureCause) {
		reason := closeReason(n.failedReason, cause)
		reason.Tag = uint8(n.failedTag)
		state.Close(reason, availability.Attempt(nextAttempt), now)
	}

	cause := n.failedCause
	failed := n.leaving.why == leavesFailed
	lost := n.leaving.why == leavesLost
	suspected := n.leaving.why == leavesSuspected

	// A lack of capacity and the loss of a spot machine close an alternative even if it is the only
	// one. Other failures do so only if that lets the slot try a different one.
	hasOthers := n.hasOtherAlternatives()
	refused := cause == OutOfCapacity || hasOthers && (cause == QuotaReached || cause == InvalidSpec)
	reclaimed := !refused && lost && n.template.spec.Shape.Interruptible && !n.leaving.exited

	switch {
	case reclaimed:
		// The loss of a spot machine is news however long ago its attempt began, so this comes
		// before the test for a stale attempt. If there was a notice, recordProgress has judged the
		// alternative by that already.
		if !before.hasNotice {
			closeFor(Interrupted)
		}

	case state.IsStale(availability.Attempt(n.attempt)):
		// The alternative has been closed since this attempt began.

	case refused:
		closeFor(cause)

	case !hasOthers:
		// The slot has nowhere else to go, so its own restart delay is the backoff.

	case failed && !before.hasLease, (failed || lost) && n.foundWithoutAddress():
		// The attempt has ended without ever having a usable machine, as when the result of its
		// create stayed unknown for AmbiguousCreateTimeout. That takes too long to wait for it to
		// happen three times.
		closeFor(cause)

	case (failed || lost) && !before.ready:
		state.RecordFailedBoot()
		if state.BootsKeepFailing() {
			closeFor(cause)
		}

	case (failed || lost || suspected) && n.failedMachines >= availability.MaxConsecutiveFailures:
		// The machines of this slot keep dying before RetryPolicy.StableAfter.
		closeFor(cause)
	}

	// After a refusal or an interruption, the closed alternative does the backing off. The slot can
	// skip its own restart delay and try another alternative at once, and a wait that the provider
	// has asked for passes from the slot to the alternative.
	//
	// Not every reclaimed machine has the cause Interrupted; see node.failureCause. After a NodeLost
	// without a notice, for example, the alternative closes but the slot keeps its restart delay.
	if state.IsClosed() && (refused || cause == Interrupted) {
		state.ExtendProviderWait(n.restartNotBefore)
		n.restartAt = now
	}
}

// recordCreateResult records the result of a create of n, which has been folded into n already.
// nextAttempt is the number that the next attempt in the cluster will get.
func (c *groupCapacity) recordCreateResult(n *node, result *Completion, nextAttempt NodeAttemptID, now instant) {
	state := c.availability.GetOrCreate(&n.template.digest)
	policy := n.group.tracker.policy

	// Does the provider give clear answers? Even the create of a stale attempt tells us.
	switch {
	case result.Throttled && result.Class != ClassAmbiguous:
		wait := min(max(result.RetryAfter, 0), policy.MaxRetryAfter)
		state.RecordThrottledCreate(now.Plus(wait), now)
	case result.Class == ClassNone, result.Class == ClassRejected:
		state.RecordClearAnswer()
	case result.Class == ClassAmbiguous:
		state.RecordAmbiguousCreate(now)
	}

	// Does it keep rejecting creates? A rejection that has ended the attempt is left to
	// recordAttemptEnd.
	isStale := state.IsStale(availability.Attempt(n.attempt))
	if isStale || n.isLeaving() || result.Throttled || !n.hasOtherAlternatives() {
		return
	}
	switch result.Class {
	case ClassNone:
		state.RecordAcceptedCreate()
	case ClassRejected, ClassNotStarted:
		state.RecordRejectedCreate()
		if state.CreatesKeepFailing() || result.Cause == QuotaReached {
			state.Close(closeReason(result.describe(), result.Cause), availability.Attempt(nextAttempt), now)
			state.SetProviderWait(now.Plus(policy.providerWait(n, n.failures, result.RetryAfter)))
		}
	}
}

// closeReason describes a failure in the terms of package availability.
func closeReason(text string, cause FailureCause) availability.Reason {
	return availability.Reason{Text: text, Cause: uint8(cause), Interrupted: cause == Interrupted}
}

// closedSinceChosen reports whether the alternative of n is closed, and was last closed after the
// attempt of n had chosen it.
func (c *groupCapacity) closedSinceChosen(n *node) bool {
	state := c.stateOf(n.template)
	return state.IsClosed() && state.IsStale(availability.Attempt(n.attempt))
}

// shouldAbandon reports whether the attempt of n, which has a placement, should end because its
// alternative was closed after the attempt had chosen it, and there is nothing to lose.
//
// For example, 100 slots choose "spot" in one pass, but MaxInFlight lets only 10 creates through.
// When the first of those is refused, the other 90 need not send theirs.
func (c *groupCapacity) shouldAbandon(n *node, now instant) bool {
	if !c.closedSinceChosen(n) || n.isLeaving() || n.placement.name == "" {
		return false
	}
	if !n.isBilled() {
		// The attempt has no lease and no create whose outcome is open, so it cannot leave a
		// machine behind (C2).
		return true
	}
	// A machine is given up only if it is still booting, and the provider is about to take it back.
	return !n.mayHaveWork() && n.loss.endWasAnnounced(now) && n.hasOtherAlternatives()
}

// closureFailure returns the failure with which the attempt of n is given up because its
// alternative is closed. Its symptom is neverTested, so it does not count towards HaltAfter:
// creates are also rejected for reasons that have nothing to do with the spec, such as expired
// credentials.
func (c *groupCapacity) closureFailure(n *node) failure {
	reason := c.stateOf(n.template).Reason()
	text := fmt.Sprintf("alternative %q is closed: %s", n.placement.name, reason.Text)
	return failure{text: cutText(text), cause: FailureCause(reason.Cause), symptom: neverTested}
}

// hasOtherAlternatives reports whether the spec of n comes from a list with more than one entry, so
// that the slot's next attempt could go elsewhere. That list is the desired one or, during a
// rollout, the fallback.
func (n *node) hasOtherAlternatives() bool {
	tracker := &n.group.tracker
	for _, list := range [...]*template{tracker.want.template, tracker.targets.fallback, tracker.targets.repairSpec} {
		if list.find(&n.template.digest) != nil {
			return len(list.alternatives) > 1
		}
	}
	return false
}

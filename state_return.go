// This file lets a node that leaves on suspicion return to service if it answers again.
//
// Suppose that the service's own network is down for 20 minutes. The only machine of a group fails
// its checks, and has to leave. Its drain cannot reach it until the network is back, and would then
// destroy a machine that has worked all along. So a drain that follows a suspicion is revocable until
// it is answered or runs out. A Controller checks the machine before each further call, and two good
// checks bring the node back; see controller_return.go.
//
// A call may have taken effect although its answer was lost. Such a machine passes its checks, but
// takes no work. So unless each call is known not to have arrived, the node returns with
// mayBeDrained, and is then replaced within the budget of its rollout; see leavesDrained.

package provisioning

import "time"

// These are the values of Completion.Unsent. A journal has them.
const (
	unsentUnreachable = "unreachable" // the call could not be delivered
	unsentOffline     = "offline"     // it was left out, because the provider does not answer either
	unsentAnswers     = "answers"     // it was left out, because the machine has just passed a check
)

// checksToRecover is how many good checks in a row withdraw a suspicion.
const checksToRecover = 2

// returnTime is how long a machine has for its checks once the provider answers again.
const returnTime = 5 * time.Minute

// mayReturn reports whether n leaves on suspicion, and nothing is known to have been done to it.
func (n *node) mayReturn() bool {
	return n.leaving.revocable && !n.busy && !n.leaving.exited && n.group.tracker.want.inUse(int(n.index))
}

// isSilent reports whether n may return although its drain has been tried.
func (n *node) isSilent() bool { return n.mayReturn() && n.drainInProgress() && !n.hasDrainHold() }

// isDueToReturn reports whether n has answered again. A ready node must not have a drain pending (S6).
func (n *node) isDueToReturn() bool {
	return n.mayReturn() && n.leaving.goodChecks >= checksToRecover && n.pending == NoOperation
}

// foldRevocableDrain records what the result of a DrainNode says about the return of n.
func (n *node) foldRevocableDrain(result *Completion, now instant) {
	if !n.leaving.revocable || result.Held != "" {
		return
	}
	switch result.Unsent {
	case unsentAnswers:
		n.leaving.goodChecks = min(n.leaving.goodChecks+1, checksToRecover)
		return
	case unsentOffline:
		// A destroy would fail now, and would succeed just when the machine is back.
		n.drainBy = max(n.drainBy, now.Plus(returnTime))
	case "":
		n.mayBeDrained = true
	}
	if n.leaving.goodChecks < checksToRecover { // Otherwise the service has withdrawn its suspicion during the call.
		n.leaving.goodChecks = 0
	}
}

// makeIrrevocable ends the right of n to return, and with it the wait for Health.MaxUnreplaced. It
// reports whether n had that right.
func (n *node) makeIrrevocable() bool {
	if !n.leaving.revocable { // n may share noRareState, which must not be written.
		return false
	}
	n.leaving.revocable = false
	n.leaving.revocableByCheck = false
	return true
}

// drainedAt returns when a node has returned to service that may have been drained, or 0 for any other.
func (g *desiredGroup) drainedAt(n *node) instant {
	if !n.ready || !n.mayBeDrained {
		return 0
	}
	return n.readyAt // The exact time does not matter, because it is in the past.
}

const (
	// drainedPatience is how long such a node waits for the budget. That may never let it go, as during
	// a halt, so it is then given up like a suspected node.
	drainedPatience = time.Hour

	// drainedReviewInterval is how often that is tried again while Health.MaxUnreplaced keeps it.
	drainedReviewInterval = 5 * time.Minute
)

// hasWaitedSinceDrain reports whether n may have been drained, and its drainedPatience is over.
func (n *node) hasWaitedSinceDrain(now instant) bool {
	return n.ready && n.mayBeDrained && n.readyAt.Plus(drainedPatience).Due(now)
}

// nextDrainedReview returns when n has to be looked at for that, or 0.
func (n *node) nextDrainedReview(now instant) instant {
	if !n.ready || !n.mayBeDrained {
		return 0
	}
	first := n.readyAt.Plus(drainedPatience)
	if first.Ahead(now) {
		return first
	}
	return first.Plus(time.Duration(now-first).Truncate(drainedReviewInterval) + drainedReviewInterval)
}

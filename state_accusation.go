// This file has the rules for an accusation, which is a NodeSuspected of the user's service.
//
// The service may know that a machine is of no use although its command runs and its checks pass, as
// when Kubernetes calls its node NotReady. So the good reports of the machine do not withdraw an
// accusation, and good checks do so only once it is no longer repeated; see ClusterDriver.suspicion.
// Otherwise it is a suspicion like any other. Its mark is tag.ByService, which stays with the reason if
// the node has to leave.

package provisioning

import (
	"cmp"
	"time"

	"github.com/swactor/provisioning/internal/core/tag"
)

// accusationReason is for an accusation that gives none.
const accusationReason = "the service reports it as unhealthy"

func (l *loss) isAccusation() bool { return l.tag == tag.ByService }

// accusationSpan returns the tolerance of a suspected node, but at most suspicionLapseTime. An accusation
// stands for at least half of that time after its last report.
func (n *node) accusationSpan() time.Duration {
	return min(cmp.Or(max(n.loss.tolerance, n.tolerance()), suspicionLapseTime), suspicionLapseTime)
}

// isMereRepetition reports whether a NodeSuspected adds nothing to the suspicion that n has.
//
// A service may repeat its accusation every few seconds. Recording a report costs a commit, so that
// happens only as often as it takes to keep the accusation standing, also after a restart. Other
// reports do not prolong an accusation, and take its place once it is no longer repeated.
func (n *node) isMereRepetition(o *Observation, now instant) bool {
	l := &n.loss
	switch isAccusation := o.Tag == tag.ByService; {
	case isAccusation && l.isAccusation():
		return !l.isWorthRepeating(n.accusationSpan()/4, now)
	case l.isAccusation():
		return !l.isWorthRepeating(n.accusationSpan()/2, now)
	case isAccusation:
		return false
	}
	return !l.isWorthRepeating(lossWindow, now)
}

// recordAccuser gives the suspicion of n the reason of a report that begins, repeats or succeeds an accusation.
func (n *node) recordAccuser(o *Observation) {
	switch {
	case o.Tag == tag.ByService:
		n.loss.setReason(cmp.Or(o.Reason, accusationReason), o.Tag)
	case n.loss.isAccusation():
		n.loss.setReason(cmp.Or(o.Reason, n.loss.reason), o.Tag)
	}
}

// demandConfirmation lets an accusation of a checked node take effect only with another report, or a
// failed check, after its tolerance. An accusation outlasts good checks for most of that time, so a
// problem of three minutes would otherwise cost the machine.
func (n *node) demandConfirmation() {
	if n.loss.isAccusation() && !n.isLeaving() {
		n.loss.checked = true
	}
}

// isHeldOnAccusation reports whether n has to leave because of an accusation, and its tenant still holds it.
func (n *node) isHeldOnAccusation() bool {
	return n.hasDrainHold() && n.leaving.why == leavesSuspected && n.failedTag == tag.ByService
}

// withdrawAccusation leaves it to the tenant whether a held node comes back, as after any other suspicion.
func (n *node) withdrawAccusation() { n.failedTag = tag.None }

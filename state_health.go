// This file tracks the health of one node. It folds the signs that the machine is lost, that is, it
// records them in the node, and it applies the Health policy of the group.
//
// A machine that seems lost often is not: its agent may be restarting, the network may be cut, or a
// list of the provider may lag. So a mere sign of a loss takes the node through these states:
//
//  1. A NodeSuspected, or lists that lack the machine for SettleTime, lead to LossReported. The node
//     now has lossWindow to recover. After a NodeSuspected it has its tolerance instead, if there
//     is one. Meanwhile it becomes clear whether others are down too.
//  2. When that time is over, classifyLoss moves a single loss on to LossUnchecked, and one that is
//     part of an outage to LossDoubtful. In both states the ladder has a ready machine looked up
//     (R19), and foldLossLookup takes the answer. classifyLoss has other rules for a node that is
//     still booting.
//  3. If the provider calls the machine lost, the node leaves at once, except in an outage. There it
//     goes to LossConfirmed and waits at the brake.
//  4. A node with a NodeSuspected also leaves without such an answer, once the suspicion has lasted
//     long enough to be final; see isSuspicionFinal. It waits at the brake whether or not there is
//     an outage. Outside of an outage, a suspicion is usually final as soon as it is classified. So
//     if the brake has a free place, the node leaves before any look-up is made.
//
// A withdrawn or refuted suspicion leads back to NoLoss, through clearLoss. It can be withdrawn even
// after its tolerance, until the node is leaving or the loss is confirmed. Certain knowledge, such as
// a NodeLost, skips all of this and goes straight to endAsLost.

package provisioning

import (
	"cmp"
	"fmt"
	"time"

	"github.com/swactor/provisioning/internal/core/tag"
)

// LossState says what is known about a machine that seems lost.
type LossState uint8

// The states. In any state but NoLoss, a node does not count as ready, even if its record says that
// it is.
const (
	NoLoss LossState = iota
	// LossReported means that the node is given a minute, or the tolerance of its group, before
	// anything is done. Other losses may follow in that time, and many at once are an outage.
	LossReported
	// LossUnchecked means that the provider is asked about the machine. A node that is only
	// missing from lists stays if its machine is alive. One that was reported as suspected is
	// replaced in its turn.
	LossUnchecked
	// LossDoubtful means that so many nodes of the group or of the cluster seem lost that it is an
	// outage; see [Config.MaxLossShare]. The provider is asked about the machine. The node is
	// replaced, in its turn, only if the provider calls the machine lost, or if the suspicion lasts
	// for an hour, or for its tolerance if that is longer.
	LossDoubtful
	// LossConfirmed means that the provider has called the machine lost during an outage. The node
	// is replaced in its turn.
	LossConfirmed

	lossStates
)

var lossNames = [...]string{"none", "Reported", "Unchecked", "Doubtful", "Confirmed"}

// String returns the name of the state, "none" for NoLoss.
func (s LossState) String() string { return nameOf(lossNames[:], s) }

// MarshalText returns the name of the state.
func (s LossState) MarshalText() ([]byte, error) { return marshalName(lossNames[:], s) }

// UnmarshalText returns an error for an unknown name.
func (s *LossState) UnmarshalText(text []byte) error {
	return unmarshalName(lossNames[:], "loss state", text, s)
}

// A loss holds the signs that the machine of a node is lost, or soon will be. It is the internal
// form of NodeRecord.Loss and of a few fields of Leaving.
//
// For a protected machine, reason, since and absentSince have other meanings; see state_data.go.
type loss struct {
	state  LossState
	tag    MessageTag // belongs to reason; change both through setReason
	reason string

	// since is when the node began to seem lost.
	since instant

	// absentSince is when the first of the consecutive lists that lack the machine began, or 0. For
	// a draining node, any other value than 0 makes the ladder look the machine up (R21).
	absentSince instant

	// leaseEndsAt is when the provider has announced to take the machine, or 0.
	leaseEndsAt instant

	// reportedAt is the time of the last NodeSuspected that was not ignored. It is 0 as long as the
	// only sign is that lists lack the machine. Two other things count as such a report: a list that
	// calls a machine with data dead, and look-ups that still fail after lossTimeout.
	reportedAt instant

	// leaseOver is true if leaseEndsAt passed while no loop was running.
	leaseOver bool

	// checked is true if the suspicion needs a failed health check to become final; see awaitsCheck.
	checked bool

	// witnessed is true if the machine has stayed silent while a witness has reported. The fault is
	// then not in the service's network, however many machines are silent.
	witnessed bool

	// tolerance is how long the node is left alone to recover, as set by the first report of the
	// suspicion. 0 means lossWindow.
	tolerance time.Duration
}

const (
	// lossWindow is how long a node without a tolerance stays in LossReported, so that other losses
	// of the same outage have time to show.
	lossWindow = time.Minute

	// lossTimeout is how long trouble of the provider or of the network may last before the driver
	// acts without an answer. For example, it limits how long look-ups may fail, how long a suspicion
	// is doubted in an outage, and how long a slot counts as down after its node has failed.
	lossTimeout = time.Hour

	// suspicionLapseTime is how long a suspicion stays in force during an outage if it is not
	// repeated. It has to lapse, because not every service withdraws its suspicions. One that began
	// with a failed check does not lapse; see hasLapsed.
	suspicionLapseTime = 10 * time.Minute
)

// These texts explain a loss in events and records.
const (
	nodeLost    = "the node was lost"
	leaseEnded  = "the provider has ended the lease, as announced"
	leaseEnding = "the provider ends the lease soon"
	notListed   = "the provider does not list it any more"
	listedDead  = "the provider lists it as dead"
)

func (l *loss) setReason(reason string, t MessageTag) {
	l.reason = reason
	l.tag = tag.Known(t)
}

// wasReported reports whether the loss rests on a NodeSuspected, rather than on lists alone.
func (l *loss) wasReported() bool {
	// The first release did not store reportedAt.
	return l.reportedAt != 0 || l.state == LossReported && l.absentSince == 0
}

// toleratedUntil returns the end of the time for which the node is left alone to recover.
func (l *loss) toleratedUntil() instant { return l.since.Plus(cmp.Or(l.tolerance, lossWindow)) }

// awaitsCheck reports whether the suspicion comes from a health check, and no check has failed
// since the end of the tolerance. The passing of time alone proves nothing, because the clock may
// have jumped, or the checks may have been waiting in a queue.
func (l *loss) awaitsCheck() bool { return l.checked && l.reportedAt < l.toleratedUntil() }

// mayPassCheck reports whether the suspicion comes from a health check, and the node still has time
// to pass another.
func (l *loss) mayPassCheck(now instant) bool { return l.checked && l.toleratedUntil().Ahead(now) }

// isWorthRepeating reports whether another report of the suspicion is worth recording. It is if the
// last one is at least period old, or if it would be the failed check that awaitsCheck waits for.
func (l *loss) isWorthRepeating(period time.Duration, now instant) bool {
	lastReport := max(l.since, l.reportedAt)
	return now >= lastReport.Plus(period) || l.awaitsCheck() && l.toleratedUntil().Due(now)
}

// isSuspicionFinal reports whether a reported suspicion has lasted long enough to be a reason to
// leave. For a single loss, that is its tolerance. In an outage, it has to be repeated after
// lossTimeout, or after its tolerance if that is longer.
func (l *loss) isSuspicionFinal() bool {
	if l.reportedAt == 0 || l.awaitsCheck() {
		return false
	}
	if l.state == LossDoubtful {
		return l.reportedAt >= l.since.Plus(max(lossTimeout, l.tolerance))
	}
	return l.state == LossUnchecked
}

// hasLapsed reports whether a suspicion in an outage has not been repeated in time. One that comes
// from health checks does not lapse. Checks withdraw their own suspicions, and they may be too slow
// to repeat them when many machines hang.
func (l *loss) hasLapsed(now instant) bool {
	return l.state == LossDoubtful && !l.checked && now >= l.reportedAt.Plus(suspicionLapseTime)
}

// lossClassifiedAt returns when the wait in LossReported ends, or 0 in any other state.
func (s *rareState) lossClassifiedAt() instant {
	if s.loss.state != LossReported {
		return 0
	}
	return s.loss.toleratedUntil()
}

// tolerance returns the tolerance for a new suspicion of n, or 0 if its group has none.
func (n *node) tolerance() time.Duration {
	if n.group == nil {
		return 0
	}
	return n.group.tracker.want.health.tolerance()
}

// isReadyWith reports whether n is ready, has a spec that want allows, and does not seem lost.
func (n *node) isReadyWith(want *template) bool {
	return n.ready && n.matchesSpec(want) && n.loss.state == NoLoss
}

// suspect puts n into LossReported, and starts its tolerance.
func (n *node) suspect(reason string, t MessageTag, now instant) {
	l := &n.mutableRareState().loss
	l.state = LossReported
	l.setReason(reason, t)
	l.since = now
}

// clearLoss forgets the signs that the machine of n is lost. An announced end of its lease stays.
func (n *node) clearLoss() {
	n.mutableRareState().loss = loss{leaseEndsAt: n.loss.leaseEndsAt}
	if n.ready {
		// These were about the look-ups of the suspected machine.
		n.nextEffectAt = 0
		n.setLastError("", tag.None)
	}
}

// foldSuspected folds a NodeSuspected.
func (n *node) foldSuspected(o *Observation, now instant) (ignored string) {
	switch {
	case n.lease == "":
		return NoLease

	case n.lastCheckDue && o.Checked:
		// The node is leaving already, and was checked one last time at the start of its drain. The
		// result only shows whether its spec works; see classifyLastCheck.
		n.setLastError(o.Reason, tag.None)
		n.classifyLastCheck(false, now)
		return ""

	case !n.isLive():
		return AlreadyFailed

	case n.loss.state == NoLoss:
		n.suspect(cmp.Or(o.Reason, "the node was reported as lost"), o.Tag, now)

	case n.loss.state == LossConfirmed, n.isMereRepetition(o, now):
		return AlreadySuspected

	case n.loss.reportedAt == 0 && n.loss.state == LossUnchecked:
		// So far the loss has rested on lists. This first report would be final at once, so go
		// back to LossReported, where there is time to withdraw it.
		n.suspect(cmp.Or(o.Reason, n.loss.reason), o.Tag, now)
	}

	if isFirstReport := n.loss.reportedAt == 0; isFirstReport {
		n.loss.tolerance = cmp.Or(max(o.In, 0), n.tolerance())
		n.loss.checked = o.Checked
	}
	n.loss.reportedAt = now
	n.recordAccuser(o)

	// If this stayed set, a list that shows the machine would clear the loss. But a machine that
	// exists can still have a dead agent.
	n.loss.absentSince = 0
	return ""
}

// foldAlive folds a NodeAlive, which usually withdraws a suspicion. It can also be the result of the
// check with which a drain begins, or a hint that a booting machine has an address by now.
func (n *node) foldAlive(o *Observation, now instant) (ignored string) {
	canWithdraw := !n.isLeaving() && n.loss.wasReported() && n.loss.state != LossConfirmed
	wasAccused := n.isHeldOnAccusation() && !o.Checked
	if wasAccused {
		n.withdrawAccusation()
	}
	switch {
	case n.lastCheckDue && o.Checked:
		n.classifyLastCheck(true, now)
	case n.mayReturn() && !o.Checked:
		n.leaving.goodChecks = checksToRecover
	case canWithdraw:
		n.clearLoss()
	case n.pollsForEndpoint():
		n.nextEffectAt = 0
	case !wasAccused:
		return NotSuspected
	}
	return ""
}

// foldMissed folds a nodeMissed, which says that n fails its checks while other nodes are waiting for
// it. If its machine is lost, they should not have to wait for the end of its tolerance. So n moves
// to LossUnchecked early, which has the machine looked up. Unless the provider calls it lost,
// foldLossLookup returns n to LossReported for the rest of its tolerance.
func (n *node) foldMissed(now instant) (ignored string) {
	if !n.ready || n.loss.state != LossReported || !n.loss.mayPassCheck(now) {
		return NotSuspected
	}
	n.loss.state = LossUnchecked
	return ""
}

// foldExcused folds a nodeExcused: the machine has been unable to reach the service for o.In, so its
// silence is not its fault. A suspicion of it then needs a failed check to become final, and a boot
// or a drain gets the time back.
func (n *node) foldExcused(o *Observation) {
	// Most nodes that are blocked get the time back anyway, when they are unblocked.
	getsTimeBackLater := n.blockedBy != notBlocked && !n.deadlineRunsWhileBlocked()
	switch {
	case n.ready && n.loss.reportedAt != 0:
		n.loss.checked = true
	case n.stageDeadline != 0 && !getsTimeBackLater:
		n.stageDeadline = n.stageDeadline.Plus(max(o.In, 0))
	case n.drainInProgress() && n.suspendedSince == 0:
		n.drainBy = n.drainBy.Plus(max(o.In, 0))
	}
}

// classifyLoss ends the wait of n in LossReported. outage says whether so many nodes are down that
// it is an outage.
func (n *node) classifyLoss(outage bool, policy *RetryPolicy, now instant) {
	l := &n.loss
	unlisted := l.absentSince != 0
	switch {
	case !n.ready && (outage || unlisted):
		// The node is still booting, and the calls for that will show whether the machine exists.
		n.clearLoss()
		n.repeatStart()

	case outage:
		l.state = LossDoubtful

	case unlisted:
		// A list may lack a machine that is alive, so only a look-up can decide.
		l.state = LossUnchecked

	case n.mayHaveWork():
		// The node waits at the brake as soon as isSuspicionFinal is true.
		l.state = LossUnchecked
		l.reportedAt = cmp.Or(l.reportedAt, l.since)

	default:
		// The node has no work that a mistake could destroy.
		n.leaveFor(leavesSuspected, policy, now)
	}
}

// foldLossLookup folds the result of looking up the machine of a ready node. That is done when the
// machine seems lost, or when it needs its address again after a reboot or an adoption.
func (n *node) foldLossLookup(result *Completion, policy *RetryPolicy, now instant) {
	l := &n.mutableRareState().loss
	exists := result.Class == ClassNone
	gone := result.Class == ClassLeaseLost
	agentStillSuspected := l.reportedAt != 0 && l.absentSince == 0 && !l.leaseOver && !l.hasLapsed(now)

	// A look-up that was not sent, or that the provider has asked us to repeat later, is not a
	// failed one. One that is stuck behind a hanging call is, or that call could keep a lost node
	// forever.
	failed := result.Behind || result.Class != ClassNotStarted && result.RetryAfter == 0
	unverifiable := l.state == LossUnchecked && l.reportedAt == 0 && failed && now >= l.since.Plus(lossTimeout)

	switch {
	case l.state == NoLoss && n.needsAddress:
		n.retryLookupLater(result, policy, now)

	case l.state == NoLoss:
		// The node has got its address, or its loss was cleared during the call.

	case l.state == LossUnchecked && l.mayPassCheck(now) && !gone:
		// This was the early look-up of foldMissed. The node gets the rest of its tolerance.
		l.state = LossReported

	case exists && agentStillSuspected:
		// The machine runs, but that does not show that its agent works.
		n.nextEffectAt = now.Plus(suspicionLapseTime / 2)
		n.setLastError("", tag.None)

	case exists:
		n.clearLoss()

	case gone && l.state == LossDoubtful:
		// In an outage even this answer may be wrong, so the node has to pass the brake.
		l.state = LossConfirmed

	case gone:
		n.endAsLost(confirmedLossFailure(l.reason).withTag(l.tag).withRetryAfter(result.RetryAfter), policy, now)

	case unverifiable:
		// We stop waiting for an answer. Nothing has confirmed the loss, so it becomes a
		// suspicion, and the node is drained before its machine is destroyed.
		l.reason += ", and look-ups fail: " + result.describe()
		l.reportedAt = now

	default:
		n.setLastError(result.describe(), result.Tag)
		n.retryLookupLater(result, policy, now)
	}
}

// retryLookupLater schedules the next look-up of a ready node after MaxDelay, with jitter, or after
// the longer time that the provider has asked for.
func (n *node) retryLookupLater(result *Completion, policy *RetryPolicy, now instant) {
	const failuresForMaxDelay = 1 << 16
	n.nextEffectAt = now.Plus(policy.retryDelay(n, failuresForMaxDelay, result.RetryAfter))
}

// lossFailure returns the failure of a node whose machine is lost, or seems so.
func lossFailure(reason string) failure {
	return failure{text: withReason(nodeLost, reason), hadMachine: true}
}

// confirmedLossFailure is lossFailure for a loss that a list or a look-up has confirmed.
func confirmedLossFailure(reason string) failure {
	f := lossFailure(reason)
	f.symptom = confirmedGone
	return f
}

// endAsLost makes n leave because its machine is lost. If n is leaving already, its drain ends
// instead; see recordMachineLost.
func (n *node) endAsLost(f failure, policy *RetryPolicy, now instant) {
	n.session = ""
	n.recordMachineLost(now)

	// A dead machine runs no bootstrap, so an unknown result of its start no longer matters (G5).
	if n.ambiguous == StartBootstrap {
		n.ambiguous = NoOperation
		n.dropBufferedReports()
	}
	n.leave(leavesLost, f, policy, now)
}

// endLease is called when the announced end of the lease has come. The machine then counts as lost.
func (n *node) endLease(policy *RetryPolicy, now instant) {
	// The provider may have postponed the end, and a machine whose drain is held may have the only
	// copy of something. So it is looked up instead (R21). A machine that is known to have data needs
	// no such care, because it stays protected even if it counts as lost.
	if n.hasDrainHold() && !n.hasData() {
		n.loss.leaseEndsAt = 0
		n.loss.absentSince = now
		return
	}
	n.endAsLost(lossFailure(leaseEnded), policy, now)
	n.loss.leaseEndsAt = 0
}

// resumeLoss moves the times of a loss forward after a downtime, in which nobody could withdraw or
// repeat a suspicion.
func (n *node) resumeLoss(downtime time.Duration, now instant) {
	// If the only sign is that lists lack the machine, there is no suspicion that anybody could have
	// withdrawn. Such a loss gets less time back, as a boot does; see countedDowntime.
	if !n.loss.wasReported() {
		downtime -= n.countedPartOf(downtime)
	}
	if n.loss.state != NoLoss {
		n.loss.since = min(now, n.loss.since.Plus(downtime))
	}
	if n.loss.reportedAt != 0 {
		n.loss.reportedAt = min(now, n.loss.reportedAt.Plus(downtime))
	}

	// If the announced end of the lease has passed meanwhile, we may have missed a notice that has
	// postponed it. So the provider is asked whether it has really taken the machine.
	if n.ready && n.loss.leaseEndsAt.Due(now) {
		n.loss = loss{state: LossUnchecked, reason: leaseEnded, since: now, leaseOver: true}
		n.leaving.lastCall = 0
	}
}

// outageCounts holds the two numbers from which outageDetector recognizes an outage.
type outageCounts struct {
	all  int // nodes that are ready or down
	down int // nodes that seem lost, and slots whose ready node has failed recently
}

func (c *outageCounts) add(change outageCounts) {
	c.all += change.all
	c.down += change.down
}

// isOutage reports whether at least two nodes are down, and more than maxShare of all; see
// [Config.MaxLossShare].
func (c *outageCounts) isOutage(maxShare float64) bool {
	return c.down >= 2 && float64(c.down) > maxShare*float64(c.all)
}

// agedAt returns when a ready node reaches Health.MaxAgeSeconds, or 0 for never. The limit of each
// node is up to a tenth shorter, so that nodes that came up together do not leave together.
func (g *desiredGroup) agedAt(n *node) instant {
	if g.health.MaxAgeSeconds == 0 || !n.ready {
		return 0
	}
	maxAge := g.health.maxAge()
	jitter := time.Duration(n.jitterSample(0) * float64(maxAge/10))
	return n.readyAt.Plus(maxAge - jitter)
}

// groupHealth is what a cluster remembers in order to apply the Health policy of one group.
type groupHealth struct {
	// keptForInspection is the node whose failed machine is kept, or nil. A group keeps at most one.
	keptForInspection *node

	// awaitsFirstChecks is true from a restart until GroupChecked arrives. No working node is
	// replaced within the allowance of the rollout until then; see cluster.awaitFirstChecks.
	awaitsFirstChecks bool
}

func (h *groupHealth) setAwaitsFirstChecks(awaits bool) { h.awaitsFirstChecks = awaits }

// keepForInspection keeps the machine of n, which has just failed, if the policy of the group asks
// for that and no other machine is kept.
func (h *groupHealth) keepForInspection(n *node, now instant) {
	want := &n.group.tracker.want
	if h.keptForInspection != nil || !want.mayKeepForInspection(n) {
		return
	}
	// A kept machine occupies its slot. In an outage, other repairs are waiting for the successor
	// in that slot.
	if n.group.tracker.brake.isReplacingDuringOutage(n) {
		return
	}
	n.leaving.keptUntil = now.Plus(want.health.keepTime())
	h.recordKept(n)
}

// recordKept records that the machine of n is the one that the group keeps.
func (h *groupHealth) recordKept(n *node) { h.keptForInspection = n }

// forgetKept records that the group keeps no machine.
func (h *groupHealth) forgetKept() { h.keptForInspection = nil }

// mayKeepForInspection reports whether n, which is leaving, has a machine that the policy of the group
// would keep; see [Health.KeepFailedSeconds].
func (g *desiredGroup) mayKeepForInspection(n *node) bool {
	if g.health.KeepFailedSeconds <= 0 {
		return false
	}
	// Only failed boots and suspected machines are kept. An agent that fails after it has worked is
	// neither. One that exits during the boot makes its node count as lost, but its machine is there.
	failedAfterWorking := n.leaving.why == leavesFailed && n.readyAt != 0 && !n.unproven
	exitedAtBoot := n.leaving.why == leavesLost && n.leaving.exited && n.readyAt == 0
	worthALook := n.recordedLeaveRule().mayBeKept && !failedAfterWorking || exitedAtBoot

	hasMachine := n.lease != "" && n.failedCause != OutOfCapacity
	return worthALook && hasMachine && g.inUse(int(n.index)) && n.matchesSpec(g.template)
}

func (s *rareState) isKeptForInspection() bool { return s.leaving.keptUntil != 0 }

// endInspection lets the cleanup of a kept machine go on. An agent that had work may have woken up and
// taken more since its drain ended, so it gets a new drain unless it has exited.
func (n *node) endInspection(policy *RetryPolicy, now instant) {
	n.leaving.keptUntil = 0
	if n.leaving.hadWork && !n.leaving.exited && !n.withinDrainLimit(now) {
		n.endDrain(now)
		n.drainClock = drainClock{}
		n.beginDrain(policy, now)
	}
}

// describeMachine names the machine of n for a person who wants to log in to it.
func (n *node) describeMachine() string {
	if n.endpoint == nil {
		return "the machine " + string(n.lease)
	}
	return fmt.Sprintf("the machine %s at %s port %d", n.lease, n.endpoint.Host, n.endpoint.Port)
}

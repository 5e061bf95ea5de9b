// This file has the transitions of an attempt: it dispatches operations, becomes ready or fails, is
// cleaned up, and makes way for the next attempt of its slot. The folds in state_fold.go and the
// steps of a pass are built from these. The last part continues an attempt in a new process.

package provisioning

import (
	"cmp"
	"time"
)

// recordPending makes an operation the pending one. It has to be committed before it is submitted
// to the executor (G3), so that a later process knows that the call may have been made.
func (n *node) recordPending(kind OperationKind, resolving bool, policy *RetryPolicy, now instant) {
	if !n.withinDrainLimit(now) {
		n.endDrain(now)
	}
	n.pending = kind
	n.resolving = resolving
	n.pendingSequence = n.nextSequence
	n.pendingDeadline = now.Plus(policy.timeout(kind))
	n.nextSequence++
	n.nextEffectAt = 0

	if n.isDrainCall(kind) {
		if n.drainSince == 0 { // The time to answer counts from the first call.
			n.drainBy = now.Plus(n.drainLimit(policy))
		}
		if !n.mayReturn() { // Its drain may be extended, and a call that is cut off may have arrived.
			n.pendingDeadline = min(n.pendingDeadline, n.drainEnd())
		}
	}
	if kind == CreateLease && !resolving {
		n.lastCreateIsFinal = false
	}
	if kind == CreateLease && n.intent == Active {
		n.stage = StageLeaseRequested
	}
}

// describeEffect fills the zero Effect e with the pending operation, which was recorded at now. An
// Effect is large, so it is filled in place rather than returned.
func (n *node) describeEffect(e *Effect, now instant) {
	e.Operation = n.pendingID()
	e.Kind = n.pending
	e.Key = n.key()
	e.CreatesSent = n.createsSent
	e.LastCreateAt = n.lastCreateAt.AsTime()
	e.DispatchedAt = now.AsTime()
	e.Deadline = n.pendingDeadline.AsTime()
	e.template = n.template
	e.index = int(n.index)
	e.drainHeld = n.hasDrainHold()
	e.adopted = n.adopted
	e.repeats = n.mayRepeatCall()
	if n.orphan != nil {
		e.Orphan = *n.orphan
	}

	switch n.pending {
	case CreateLease:
		e.AdoptOnly = n.resolving // B4
		e.SlotAttempt = countUp(n.earlierAttempts)
		e.LastFailure = n.lastFailure
	case DestroyLease:
		e.Lease = n.lease
	default:
		e.Lease = n.lease
		e.Endpoint = n.endpoint
		e.Session = n.session
		e.Swactor = n.swactor
		e.undrained = n.pending == CancelBootstrap && n.mayStillJoin() && !n.hasData()
	}
}

// mayRepeatCall reports whether the pending operation is a call of the bootstrap that may have
// taken effect before, perhaps in an earlier process. If such a call returns an error without a
// class, the executor treats it as ambiguous rather than rejected. Otherwise a broken connection
// would end an attempt that is running well.
func (n *node) mayRepeatCall() bool {
	switch n.pending {
	case StartBootstrap:
		return n.ambiguous == StartBootstrap || n.adopted
	case BootstrapConvergenceObserved:
		return n.resumed && !n.retriesConvergence() // Those retries keep their limit.
	}
	return false
}

// endOperation removes the pending operation.
func (n *node) endOperation() {
	n.pending = NoOperation
	n.resolving = false
	n.pendingSequence = 0
	n.pendingDeadline = 0
}

// markCreateAmbiguous records that a create of the attempt has made a machine by the given time,
// although its result is not on record.
func (n *node) markCreateAmbiguous(by instant) {
	n.ambiguous = CreateLease
	n.createsSent = max(n.createsSent, 1)
	n.lastCreateAt = max(n.lastCreateAt, by)
	if n.isLive() {
		n.stage = StageLeaseRequested
	}
}

// deadlineAfter returns the deadline of a stage that begins now. A negative timeout means that the
// stage has none, and gives 0.
func deadlineAfter(now instant, timeout time.Duration) instant {
	if timeout < 0 {
		return 0
	}
	return now.Plus(timeout)
}

// reachEndpoint records that the address of the machine is known. BootstrapTimeout starts here, so
// it includes the retries of StartBootstrap.
func (n *node) reachEndpoint(policy *RetryPolicy, now instant) {
	n.stage = StageEndpointKnown
	n.stageDeadline = deadlineAfter(now, n.bootstrapTimeout(policy))
}

// handOff completes the boot, and makes the node ready. A BootstrapConvergenceObserved that is
// pending stays so.
func (n *node) handOff(now instant) {
	n.stage = StageDormant
	n.ready = true
	n.handedOffAt = now
	n.readyAt = now
	n.session = ""
	n.ambiguous = NoOperation

	n.failuresBeforeReady = n.failures // recordFailure goes back to this if the node does not last.
	n.failures = 0
	n.cleanupFailures = 0
	n.nextEffectAt = 0
	n.restartAt = 0
	n.stageDeadline = 0

	// The troubles of the boot are over, so most nodes can share noRareState again. But a notice
	// of the provider, a request to retire and an EndExpected still apply.
	old := n.rareState
	n.rareState = &noRareState
	if old.loss.leaseEndsAt != 0 || old.leaving.why != stays || old.leaving.expected {
		n.rareState = &rareState{
			loss:       loss{leaseEndsAt: old.loss.leaseEndsAt},
			leaving:    old.leaving,
			drainClock: old.drainClock,
		}
	}
}

// backOff counts a failed operation that will be tried again, and sets nextEffectAt to the time of
// that try. It does nothing for a throttled call, which the rate limiter delays instead, or for an
// attempt that has failed and whose cleanup has not begun.
func (n *node) backOff(result *Completion, policy *RetryPolicy, now instant) {
	if result.Throttled {
		return
	}
	var count uint32
	switch {
	case n.intent == Deleting:
		n.cleanupFailures = countUp(n.cleanupFailures)
		count = n.cleanupFailures
	case n.stage == StageFailed:
		return
	default:
		n.failures = countUp(n.failures)
		count = n.failures
	}
	n.retryLater(result, count, policy, now)
}

// retryLater records the error of an operation that has failed count times in a row, and sets
// nextEffectAt to the time of the next try.
func (n *node) retryLater(result *Completion, count uint32, policy *RetryPolicy, now instant) {
	state := n.mutableRareState()
	state.setLastError(result.describe(), result.Tag)
	state.lastFailureAt = now
	n.nextEffectAt = now.Plus(policy.retryDelay(n, count, result.RetryAfter))
}

// resetCleanupBackoff is called when a step of the cleanup is over. The next one starts at once,
// and with no failures counted against it.
func (n *node) resetCleanupBackoff() {
	n.cleanupFailures = 0
	n.nextEffectAt = 0
	if n.cancelsFailed != 0 { // Otherwise n may share noRareState, which must not be written.
		n.cancelsFailed = 0
	}
}

// retryDelay returns the delay after the count-th consecutive failure of n. That is the exponential
// backoff, or the providerWait if that is longer.
func (p *RetryPolicy) retryDelay(n *node, count uint32, retryAfter time.Duration) time.Duration {
	return max(p.delay(n.template.spec.RunID, n.attempt, count), p.providerWait(n, count, retryAfter))
}

// providerWait returns how long n waits if the provider has asked for retryAfter. The wait is
// limited to MaxRetryAfter, and then lengthened by Jitter. count only varies the jitter.
func (p *RetryPolicy) providerWait(n *node, count uint32, retryAfter time.Duration) time.Duration {
	return p.lengthened(min(max(retryAfter, 0), p.MaxRetryAfter), n.jitterSample(count))
}

// jitterSample returns a number in [0,1) that looks random, but depends only on the run, the
// attempt and count. So a replay computes the same delays.
func (n *node) jitterSample(count uint32) float64 {
	return jitterFraction(n.template.spec.RunID, n.attempt, count)
}

// fail ends the attempt as a failure. It does nothing if the node is leaving already.
func (n *node) fail(reason string, policy *RetryPolicy, now instant) {
	n.leave(leavesFailed, failure{text: reason, hadMachine: n.isBilled()}, policy, now)
}

// failAfterCall is fail for an operation whose result leaves the attempt no way to go on. Like
// fail, it does nothing if the node is leaving already, so a cleanup that is under way is not
// delayed.
func (n *node) failAfterCall(result *Completion, policy *RetryPolicy, now instant) {
	why, symptom := leavesFailed, otherSymptom
	if result.Class == ClassLeaseLost {
		why, symptom = leavesLost, reportedGone
	}
	diedDuringCreate := result.Kind == CreateLease && result.Class == ClassLeaseLost
	neverRan := result.Cause == OutOfCapacity // Some providers say so only after they have given a lease.
	n.leave(why, failure{
		text:       result.describe(),
		cause:      result.Cause,
		retryAfter: result.RetryAfter,
		hadMachine: (n.lease != "" || diedDuringCreate) && !neverRan,
		symptom:    symptom,
	}, policy, now)
}

// recordFailure marks the attempt as failed, and sets restartAt to when the next one may begin. It
// is a part of node.leave, which other code calls instead.
//
// There are two backoffs, and the longer one applies. Failures of any kind double a delay of up to
// MaxDelay, a minute by default. But a broken image would then rent a machine every minute, each of
// which costs money. So attempts that had a machine also double a second delay, which can grow to
// MaxRestartDelay. That one applies only if MaxRestartDelay is above MaxDelay, as it is under a
// Controller, and an interruption by the provider does not count for it.
func (n *node) recordFailure(f failure, policy *RetryPolicy, now instant) {
	switch {
	case n.wasStable(policy, now):
		n.failedMachines = 0
	case n.ready:
		// The node was not ready for long enough to reset the counts. Otherwise an image that
		// crashes, or a health check that fails every node, would rent machines without any
		// backoff.
		n.failures = n.failuresBeforeReady
	}
	n.failures = countUp(n.failures)
	n.stage = StageFailed
	n.ready = false
	n.nextEffectAt = 0
	n.stageDeadline = 0

	state := n.mutableRareState()
	state.failedReason = f.text
	state.failedTag = f.tag
	state.failedCause = cmp.Or(f.cause, OtherCause)
	state.failedAt = now
	state.setLastError(f.text, f.tag)
	state.lastFailureAt = now
	state.loss = n.lossWhileLeaving()

	run := n.template.spec.RunID
	delay := policy.delay(run, n.attempt, n.failures)
	if f.hadMachine && f.cause != Interrupted {
		n.failedMachines = countUp(n.failedMachines)
		bootIsExcused := n.backoffShortened && n.readyAt == 0 // See shortenBackoff.
		if policy.MaxRestartDelay > policy.MaxDelay && !bootIsExcused {
			delay = max(delay, policy.delayUpTo(policy.MaxRestartDelay, run, n.attempt, n.failedMachines))
		}
	}
	if wait := policy.providerWait(n, n.failures, f.retryAfter); wait > 0 {
		state.restartNotBefore = now.Plus(wait)
	}
	n.restartAt = max(now.Plus(delay), state.restartNotBefore)
}

// shortenRestartDelay cancels the second backoff of recordFailure, the one that can grow to
// MaxRestartDelay, because the reason for the failures is probably over. Somebody who has just
// fixed a broken image should not have to wait that long.
//
// The slot then waits for at most MaxDelay from now. That still has its jitter, because all slots
// of a group are corrected together, and a wait that the provider has asked for still applies.
// Calling shortenRestartDelay again changes nothing.
func (n *node) shortenRestartDelay(policy *RetryPolicy, now instant) {
	n.restartAt = n.shortenedRestartAt(policy, now)
}

// shortenedRestartAt returns the restartAt that shortenRestartDelay would set.
func (n *node) shortenedRestartAt(policy *RetryPolicy, now instant) instant {
	soon := now.Plus(policy.delay(n.template.spec.RunID, n.attempt, n.failures))
	return min(n.restartAt, max(soon, n.restartNotBefore))
}

// specChangedSinceFailure reports whether the attempt has failed, and the next one will have
// another spec. want is the result of n.want.
func (n *node) specChangedSinceFailure(want *template) bool {
	return n.failedAt != 0 && want != nil && !n.matchesSpec(want)
}

// needsShorterRestartDelay reports whether the spec has changed since the attempt failed, and
// shortenRestartDelay would make a difference.
func (n *node) needsShorterRestartDelay(now instant) bool {
	if n.failedAt == 0 { // This is the usual case, and saves computing n.want.
		return false
	}
	return n.specChangedSinceFailure(n.want()) && n.shortenedRestartAt(n.group.tracker.policy, now) < n.restartAt
}

// inLongBackoff reports whether a boot that has failed, or that may still fail, can make the slot
// wait for longer than MaxDelay. A machine that died after it was ready does not count. It has to
// keep its delay, or a crash loop would have none.
func (n *node) inLongBackoff(policy *RetryPolicy) bool {
	if n.failedMachines == 0 || n.readyAt != 0 || n.backoffShortened {
		return false
	}
	// The delay after one more failure is InitialDelay << failedMachines, which could overflow.
	return policy.MaxRestartDelay > policy.MaxDelay && policy.InitialDelay > policy.MaxDelay>>n.failedMachines
}

// shortenBackoff records that another node has become ready with this spec, or with another
// alternative of its list. So the reason for the failed boots of this slot is probably over. If the
// present boot has failed or goes on to fail, it is followed by no more than the ordinary backoff.
func (n *node) shortenBackoff(policy *RetryPolicy, now instant) {
	n.backoffShortened = true
	if n.failedAt != 0 {
		n.shortenRestartDelay(policy, now)
	}
}

// beginDelete starts the cleanup of the attempt (R4). If the node is not leaving yet, it leaves for
// the reason why. The first step of the cleanup does not wait for an earlier backoff.
func (n *node) beginDelete(why LeaveReason, policy *RetryPolicy, now instant) {
	if !n.isLeaving() {
		n.leaveFor(why, policy, now)
	}
	if n.lease != "" { // Without a lease, the node goes on waiting for an answer to its create.
		n.answeredAt = now
	}
	n.intent = Deleting
	n.ready = false
	n.nextEffectAt = 0
	n.stageDeadline = 0
	n.cleanupFailures = 0
	if n.rareState != &noRareState {
		n.cancelsFailed = 0
		n.bufferedReports = nil
		n.loss = n.lossWhileLeaving()
	}
}

// markDestroyed ends the cleanup (R9). The next attempt still has to wait for restartAt.
func (n *node) markDestroyed(now instant) {
	n.stage = StageDestroyed
	n.mutableRareState().destroyedAt = now
	n.nextEffectAt = 0
}

// restart begins the next attempt of the slot (R2). It overwrites n, so that the queues and indexes
// that point to n need not change. The failure counts carry over only if the old attempt has
// failed.
func (n *node) restart(spec *template, attempt NodeAttemptID) {
	fresh := newNode(n.id, int(n.index), spec, attempt)
	if n.failedAt != 0 {
		fresh.failures = n.failures
		fresh.failedMachines = n.failedMachines
	}
	fresh.earlierAttempts = countUp(n.earlierAttempts)
	fresh.lastFailure = n.failedCause
	fresh.unreplaced = n.unreplaced

	// The bookkeeping is about the slot, except for the flags that are about one attempt.
	fresh.group = n.group
	fresh.nodeIndexes = n.nodeIndexes
	fresh.nodeFlags = n.nodeFlags
	fresh.attemptFlags = attemptFlags{}
	*n = *fresh
}

// countedDowntime limits how much of the downtime between two processes counts as time that has
// passed, for the timers of a node and for the active time.
//
// If all of it counted, a long downtime would fail each boot that was under way. If none of it
// counted, a service in a crash loop would keep a dead machine for ever. So would a reconcile
// function that makes a new driver in each call, because nearly all of its time is downtime. For
// the downtime within one process, see pass_timers.go.
const countedDowntime = time.Minute

// countedPartOf returns how much of a downtime counts as time that has passed for n. This applies
// to the deadline of a boot, and to a loss whose only sign is that the provider's lists lack the
// machine. For a machine with data none of it counts, because giving that machine up too early is
// worse than paying for it a little longer.
func (n *node) countedPartOf(downtime time.Duration) time.Duration {
	if n.hasData() {
		return 0
	}
	return min(downtime, countedDowntime)
}

// needsResume reports whether resume may have something to do for n. It is false for a ready node
// without any trouble, so a restart does not have to commit those again.
func (n *node) needsResume() bool {
	hasOpenCall := n.pending != NoOperation || n.ambiguous == CreateLease
	isBooting := n.isLive() && !n.ready
	hasTimer := n.loss.leaseEndsAt != 0 || n.drainBy != 0 || n.loss.state != NoLoss
	return hasOpenCall || isBooting || hasTimer || n.mayStillJoin()
}

// resume continues an attempt of an earlier process. No call of that process will return to this
// one, and no bootstrap will report to it, but that does not count as a failure. stoppedAt is when
// the timers of the node stopped, and overlap is ControllerConfig.Overlap.
func (n *node) resume(stoppedAt, now instant, overlap time.Duration) {
	policy := n.group.tracker.policy
	if n.isLive() && n.stageDeadline != 0 {
		n.resumeStage(stoppedAt, now)
	}

	// A pending call may or may not have been made. Only a create and a start leave something
	// behind that we would not know of. The ladder simply dispatches the others again.
	if n.pending == CreateLease && !n.resolving {
		n.createsSent = countUp(n.createsSent)
	}
	if n.pending == CreateLease || n.pending == StartBootstrap {
		n.ambiguous = n.pending
	}
	n.resumeDrain(policy, min(now, stoppedAt.Plus(countedDowntime)), now)
	n.resumeLoss(time.Duration(now-stoppedAt), now)
	n.endOperation()

	if n.ambiguous == CreateLease && !n.lastCreateIsFinal {
		// The create may still reach the provider until the earlier process has ended.
		n.lastCreateAt = now.Plus(overlap)

		// A backend waits for some time after lastCreateAt before it concludes that there is no
		// machine. If each restart moved that time, it might wait for ever. So an attempt that
		// sends no more ordinary creates has it moved only once.
		n.lastCreateIsFinal = n.isLeaving() || n.isAdoptOnly(now)
	}

	n.repeatStart()
	if n.isLive() && n.lease != "" && n.joinedAt == 0 {
		n.markJoinUnknown(policy, now)
	}
}

// resumeStage moves the stage deadline by the downtime since stoppedAt, less the part that counts.
// After a downtime of 10 minutes, the deadline is 9 minutes later. Nothing counts if the deadline
// was suspended anyway, as during a pause.
//
// The agent may have joined while nobody was listening, and the backend needs up to rejoinTime to
// report that again. So a downtime must not shorten the last rejoinTime of a bootstrap: one that
// had 30 seconds left still has 30 seconds. An attempt gets this exception only once, or the
// deadline might never come in a crash loop.
func (n *node) resumeStage(stoppedAt, now instant) {
	downtime := time.Duration(now - stoppedAt)
	counted := n.countedPartOf(downtime)
	if n.wasBlocked {
		counted = 0
	}
	timeToSpare := max(time.Duration(n.stageDeadline-stoppedAt)-rejoinTime, 0)
	if counted > timeToSpare && n.endpoint != nil && !n.gotRejoinTime {
		counted = timeToSpare
		n.gotRejoinTime = true
	}
	n.stageDeadline = n.stageDeadline.Plus(downtime - counted)
}

// repeatStart makes the ladder start a running bootstrap again. The backend then adopts the session
// and repeats its reports (B12), or finds out that the machine is gone. Until then, the agent may
// have joined without our knowing.
func (n *node) repeatStart() {
	if n.intent == Active && n.stage == StageBootstrapRunning {
		n.stage = StageEndpointKnown
		n.session = ""
		n.ambiguous = StartBootstrap
	}
	if !n.isLeaving() && n.ambiguous == StartBootstrap {
		state := n.mutableRareState()
		state.leaving.joinUnknown = true
		state.leaving.joinUnknownUntil = 0
	}
}

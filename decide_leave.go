// This file decides why and how a node leaves. A node is leaving once the end of its attempt is
// decided. Its machine may exist for a long time after that, while the ladder of decide_rules.go
// drains and destroys it:
//
//	                                                               isLeaving  isLive
//	booting or ready                                               false      true
//	  |  A rule of leaveRules applies.
//	  v
//	has a reason to leave, but goes on as before                   false      true
//	  |  node.leave, once the leaveTiming and any pause allow it.
//	  v
//	leaving                                                        true       true, unless it failed
//	  |  node.beginDelete (R4), often in the same pass.
//	  v
//	Deleting: drain, cancel the bootstrap, destroy the machine     true       false
//	  |
//	  v
//	StageDestroyed: the slot restarts (R2) or is reaped (R1)       true       false
//
// A node skips the second state if other code passes a reason straight to node.leave, as for a
// failed boot or a Retire. It skips the third if beginDelete itself calls node.leave, as for a slot
// that is no longer desired.
//
// A reason may go away until node.leave records it. After that, only a node whose drain is held or
// revocable can come back; see node.mayRecover.
//
// The table leaveRules has a row for each reason to leave. The row says when the node may go,
// whether a pause keeps it, whether it is drained, and whether it counts as a failure of its spec.
// Other code reads those properties from the table.
//
// # Adding a reason to leave
//
//  1. Add a constant, and add its name to the comment of LeaveReason.
//  2. Add a row to leaveRules, at the position of its urgency. The row for leavesAged is a good
//     model. TestEachLeaveRuleIsActedOn fails if the pass would ignore yours. Machines with data
//     need nothing from you, as long as the node goes through node.leave, which protects them; see
//     state_data.go.
//  3. Run `git grep -E '"(aged|retired)"' '*.go'` to find the other lists of reasons, in the status
//     page and in the simulations, and decide whether yours belongs there.
//  4. Add a test to internal/test/blackbox/core/leaving. Also make the random simulation in
//     internal/test/sim/judge produce the new reason; see its incidents_test.go.
//  5. Run `go test . -run TestDocs -update`.

package provisioning

import (
	"fmt"
	"slices"
	"time"
)

// LeaveReason says why a node leaves: "lost", "failed", "replaced", "retired", "finished",
// "ending", "orphan", "undesired", "suspected", "noticed", "drained", "outdated", "aged" or
// "outranked". It is empty for a node that stays. docs/change.md describes the reasons. Later releases may
// add more.
type LeaveReason string

const (
	stays           LeaveReason = ""
	leavesLost      LeaveReason = "lost"
	leavesFailed    LeaveReason = "failed"
	leavesReplaced  LeaveReason = "replaced"
	leavesRetired   LeaveReason = "retired"
	leavesFinished  LeaveReason = "finished"
	leavesEnding    LeaveReason = "ending"
	leavesOrphan    LeaveReason = "orphan"
	leavesUndesired LeaveReason = "undesired"
	leavesSuspected LeaveReason = "suspected"
	leavesNoticed   LeaveReason = "noticed"
	leavesDrained   LeaveReason = "drained"
	leavesOutdated  LeaveReason = "outdated"
	leavesAged      LeaveReason = "aged"
	leavesOutranked LeaveReason = "outranked"
)

// A leaveRule describes one reason to leave: how it is found, and what follows from it.
//
// mostUrgentLeaveRule finds a reason through applies or dueAt. A rule that has neither takes effect
// only when other code passes its reason to node.leave. For example, foldRetire does that with
// leavesRetired, and foldStageDeadline with leavesFailed.
type leaveRule struct {
	why LeaveReason

	// when describes the condition for the table in docs/change.md.
	when string

	// text is the reason as it appears in events and explanations. It is empty if the wording
	// depends on the node; see node.deleteReason.
	text string

	// applies reports whether the state of a node gives it this reason.
	applies func(leaveCandidate) bool

	// skipIfHealthy promises that applies is false for a node that is wanted, has the desired spec
	// and has no rareState of its own. That saves the call for almost all nodes.
	skipIfHealthy bool

	// dueAt returns the time from which a ready node has this reason, or 0 for never. Such a rule
	// must have the timing withinAllowance, so it takes effect only in a group with a Rollout.
	dueAt func(*desiredGroup, *node) instant

	// setting names the field of a group whose change can give this reason to a healthy node. For
	// example, a lower MaxAgeSeconds makes nodes leave although their spec is the same. The plan of
	// such an update lists them in UpdatePlan.Replaces, with this name in Differs.
	setting string

	timing          leaveTiming
	countsAsFailure failureRule

	// preventedBy is the weakest pause that keeps a node that may have work from leaving for this
	// reason. It is noPause if no pause does.
	preventedBy pause

	// skipsDrain is true if the node cannot have any work left.
	skipsDrain bool

	// mayBeKept is true if the machine may be kept for inspection; see Health.KeepFailedSeconds.
	mayBeKept bool
}

// leaveRules lists the reasons from the most urgent to the least. If a node has several, the first
// one counts. A rollout also takes the nodes that are up in this order.
var leaveRules = []leaveRule{
	{
		why:             leavesLost,
		when:            "NodeLost, LeaseLost, a list shows the machine as dead, or its lease is over",
		text:            nodeLost,
		applies:         leaveCandidate.isLost,
		skipIfHealthy:   true,
		timing:          atBrakeInOutage,
		countsAsFailure: failureIfEarly,
		skipsDrain:      true,
	},
	{
		why:             leavesFailed,
		when:            "the attempt failed before it was ready, or AgentFailed",
		timing:          atOnce,
		countsAsFailure: failureIfEarly,
		mayBeKept:       true,
	},
	{
		why:             leavesReplaced,
		when:            "Replace was called",
		timing:          atOnce,
		countsAsFailure: failureInMinReady,
	},
	{
		why:             leavesRetired,
		when:            "Retire was called",
		text:            "it was retired",
		timing:          atOnce,
		countsAsFailure: noFailure,
	},
	{
		why:             leavesFinished,
		when:            "its agent has exited with status 0 after EndExpected",
		text:            "its agent has exited after its last job",
		timing:          atOnce,
		countsAsFailure: success,
		skipsDrain:      true,
	},
	{
		why:             leavesEnding,
		when:            "the last call of a notice has come",
		text:            leaseEnding,
		applies:         leaveCandidate.isEnding,
		skipIfHealthy:   true,
		timing:          atOnce,
		countsAsFailure: interruption,
	},
	{
		why:             leavesOrphan,
		when:            "the provider lists a machine that no slot remembers",
		timing:          afterSlot,
		countsAsFailure: noFailure,
		preventedBy:     pauseGrowth,
	},
	{
		why:             leavesUndesired,
		when:            "a lower Count, Release, Teardown, or a stand-in is no longer needed",
		applies:         leaveCandidate.isUndesired,
		skipIfHealthy:   true,
		timing:          atOnce,
		countsAsFailure: noFailure,
		preventedBy:     pauseAll,
	},
	{
		why:             leavesSuspected,
		when:            "a NodeSuspected was not withdrawn in time",
		text:            nodeLost,
		applies:         leaveCandidate.isSuspected,
		skipIfHealthy:   true,
		timing:          atBrake,
		countsAsFailure: failureIfEarly,
		preventedBy:     pauseGrowth,
		mayBeKept:       true,
	},
	{
		why:             leavesNoticed,
		when:            "the last call of a notice is near",
		text:            leaseEnding,
		dueAt:           (*desiredGroup).noticedAt,
		timing:          withinAllowance,
		countsAsFailure: interruption,
		preventedBy:     pauseGrowth,
	},
	{
		why:             leavesDrained,
		when:            "it has answered again after a suspicion, and its drain may have reached it",
		text:            "it may take no work, because its drain may have reached it while it was silent",
		dueAt:           (*desiredGroup).drainedAt,
		timing:          withinAllowance,
		countsAsFailure: noFailure,
		preventedBy:     pauseGrowth,
	},
	{
		why:             leavesOutdated,
		when:            "its slot is to have another spec",
		applies:         leaveCandidate.isOutdated,
		skipIfHealthy:   true,
		timing:          withinAllowance,
		countsAsFailure: noFailure,
		preventedBy:     pauseGrowth,
	},
	{
		why:             leavesAged,
		when:            "it has been ready for MaxAgeSeconds",
		text:            "it has reached its maximum age",
		dueAt:           (*desiredGroup).agedAt,
		setting:         "health.maxAgeSeconds",
		timing:          withinAllowance,
		countsAsFailure: noFailure,
		preventedBy:     pauseGrowth,
	},
	{
		// The field setting is left empty on purpose. A move to a better alternative takes no node
		// down before its stand-in is up, so ControllerConfig.Guard need not see it in the UpdatePlan.
		why:             leavesOutranked,
		when:            "it has been ready for ReturnAfterSeconds, and its group has a better alternative",
		text:            outrankedText,
		dueAt:           (*desiredGroup).outrankedAt,
		timing:          withinAllowance,
		countsAsFailure: noFailure,
		preventedBy:     pauseGrowth,
	},
}

// noLeaveRule stands for a node that stays. It is compared by its address, and must not be modified.
var noLeaveRule leaveRule

// row returns the position of the reason in leaveRules, or -1 if it has none.
func (why LeaveReason) row() int {
	for i := range leaveRules {
		if leaveRules[i].why == why {
			return i
		}
	}
	return -1
}

// rule returns the rule of a reason that is in leaveRules.
func (why LeaveReason) rule() *leaveRule { return &leaveRules[why.row()] }

// A leaveTiming says what a node that has a reason to leave must wait for.
type leaveTiming uint8

const (
	// atOnce waits for nothing.
	atOnce leaveTiming = iota

	// withinAllowance waits until the rollout of the group selects the node, which it does when
	// enough other nodes are up. With a Surge, the node gets a stand-in first. An outdated node
	// does not wait for that if it cannot have work yet, or if its group has no rolling update.
	withinAllowance

	// atBrake waits for a place at the brake of the group. A node that cannot have work yet skips
	// the brake; see node.classifyLoss.
	atBrake

	// atBrakeInOutage waits at the brake only if a look-up has confirmed the loss during an outage.
	// A loss that becomes known in another way takes effect at once.
	atBrakeInOutage

	// afterSlot is for an orphan, whose machine may still be doing the work of the slot that it was
	// rented for. It waits until that slot is up, or at most for orphanSlotTimeout.
	afterSlot
)

// A failureRule says whether leaving makes the attempt a failed one, which delays the next attempt
// of the slot, and what it shows about the spec. node.blame has the details of the second
// part, on which Rollout.HaltAfter depends.
type failureRule uint8

const (
	// noFailure: the attempt does not fail.
	noFailure failureRule = iota

	// success: the attempt does not fail, and shows that the spec works, however young the node is.
	success

	// interruption: the attempt fails, but neither the spec nor the machine is at fault.
	interruption

	// failureInMinReady: the attempt fails. That counts against the spec until the node has been
	// ready for Rollout.MinReadySeconds.
	failureInMinReady

	// failureIfEarly: the attempt fails. That counts against the spec until the node has been ready
	// for Rollout.MinReadySeconds plus soakTime. It also counts later if the node has not become
	// stable; see node.wasStable.
	failureIfEarly
)

// failsAttempt reports whether the attempt ends in StageFailed.
func (r failureRule) failsAttempt() bool { return r != noFailure && r != success }

// A pause says how much of the cluster's activity is suspended. A greater value includes the lesser.
type pause uint8

const (
	noPause     pause = iota
	pauseGrowth       // see ClusterDriver.Pause
	pauseAll          // see ClusterDriver.PauseAll
	pauseHeld         // see Hold; it is never stored
)

// prevents reports whether the pause keeps a node that may have work from leaving by this rule.
func (p pause) prevents(rule *leaveRule) bool {
	return rule.preventedBy != noPause && p >= rule.preventedBy
}

// A leaveCandidate is what the rules get to know about a node that is not leaving yet.
type leaveCandidate struct {
	*node
	desired *desiredGroup
	wanted  bool // its slot is to have a node
	now     instant
}

func (c leaveCandidate) isLost() bool      { return c.loss.state == LossConfirmed }
func (c leaveCandidate) isEnding() bool    { return c.leaving.lastCall.Due(c.now) }
func (c leaveCandidate) isUndesired() bool { return !c.wanted }
func (c leaveCandidate) isSuspected() bool { return c.loss.isSuspicionFinal() }
func (c leaveCandidate) isOutdated() bool {
	return !c.matchesSpec(c.desired.template) && !c.isWitness()
}

// has reports whether the node has the reason that the rule describes.
func (c leaveCandidate) has(rule *leaveRule) bool {
	if rule.dueAt != nil && rule.dueAt(c.desired, c.node).Due(c.now) {
		return true
	}
	return rule.applies != nil && rule.applies(c)
}

// mostUrgentLeaveRule returns the first row of leaveRules that applies to n, or &noLeaveRule if none
// does. If n is leaving already, it returns the recorded rule instead. wanted says whether its slot
// is to have a node. The timing of the rule and any pause are for the caller to obey.
func (g *desiredGroup) mostUrgentLeaveRule(n *node, wanted bool, now instant) *leaveRule {
	if n.isLeaving() {
		return n.recordedLeaveRule()
	}
	healthy := wanted && n.rareState == &noRareState && n.matchesSpec(g.template)
	for i := range leaveRules {
		rule := &leaveRules[i]
		mayApply := rule.applies != nil && !(healthy && rule.skipIfHealthy)
		if (mayApply || rule.dueAt != nil) && (leaveCandidate{n, g, wanted, now}).has(rule) {
			return rule
		}
	}
	return &noLeaveRule
}

// nextLeaveAt returns the first time after now at which the dueAt of a rule comes for n, or 0.
func (g *desiredGroup) nextLeaveAt(n *node, now instant) (first instant) {
	for i := range leaveRules {
		if dueAt := leaveRules[i].dueAt; dueAt != nil {
			first = earliest(first, dueAt(g, n).IfAhead(now))
		}
	}
	return first
}

// recordedLeaveRule returns the rule by which n is leaving. A record that another release has
// stored may have no reason, or one that this release does not know. It then counts as failed or
// as undesired.
func (n *node) recordedLeaveRule() *leaveRule {
	if row := n.leaving.why.row(); row >= 0 {
		return &leaveRules[row]
	}
	if n.failedAt != 0 {
		return leavesFailed.rule()
	}
	return leavesUndesired.rule()
}

// isLeaving reports whether the end of the attempt of n is decided. Its cleanup need not have
// begun, so isLive may still be true.
func (n *node) isLeaving() bool { return !n.isLive() || n.leaving.why != stays }

// mayHaveWork reports whether n may be running a job, because its agent has joined, or may have
// joined while no process was listening. It is false once the attempt has failed or its cleanup has
// begun; see hasWorkWhileLeaving for that time.
func (n *node) mayHaveWork() bool {
	if n.ready {
		return true
	}
	isJoin := func(o Observation) bool { return o.Kind == SwactorJoined }
	return n.isLive() && (n.joinedAt != 0 || n.leaving.joinUnknown || slices.ContainsFunc(n.bufferedReports, isJoin))
}

// isUp reports whether n can be relied on, so that other nodes may leave. It has to be ready for
// Rollout.MinReadySeconds, and must not be unproven, in doubt or on its way out.
func (g *desiredGroup) isUp(n *node, now instant) bool {
	if !n.ready || n.unproven {
		return false
	}
	inDoubt := n.loss.state != NoLoss || n.loss.absentSince != 0
	return !inDoubt && !n.isLeaving() && !g.availableAt(n).Ahead(now)
}

// A failure describes how an attempt fails.
type failure struct {
	text string
	tag  MessageTag

	// cause is NoCause if none of the named causes applies.
	cause FailureCause

	// retryAfter is how long the provider has asked us to wait.
	retryAfter time.Duration

	// hadMachine is true if the attempt had a machine that ran, or may have had one.
	hadMachine bool

	// symptom is how the failure has shown itself; see node.blame.
	symptom symptom
}

func (f failure) withRetryAfter(wait time.Duration) failure {
	f.retryAfter = wait
	return f
}

func (f failure) withTag(t MessageTag) failure {
	f.tag = t
	return f
}

// leave records that n leaves for the given reason, and applies the rule of that reason. f is
// recorded only if the rule makes the attempt fail. The ladder then begins the cleanup (R4).
//
// If n is leaving already, leave does nothing, so the first reason stays.
func (n *node) leave(why LeaveReason, f failure, policy *RetryPolicy, now instant) {
	if n.isLeaving() {
		return
	}
	rule := why.rule()

	// All of this depends on the node as it is before it leaves.
	mayHaveWork := n.mayHaveWork() || why == leavesOrphan
	needsDrain := mayHaveWork && !rule.skipsDrain && n.loss.state != LossConfirmed
	mayHaveRun := n.mayHaveRun()
	if n.group != nil && n.group.tracker.want.rollout.isRolling() {
		n.specOutcome = n.group.tracker.want.classifyOutcome(n, rule, f, now)
	}
	f.cause = n.failureCause(rule, f, now)

	n.mutableRareState().leaving = leaving{why: why, expected: n.leaving.expected, awaitsSlot: rule.timing == afterSlot}
	if needsDrain {
		n.beginDrain(policy, now)
	}
	if mayHaveRun {
		n.protect(policy, now)
	}
	if rule.countsAsFailure.failsAttempt() {
		n.recordFailure(f, policy, now)
	}
	if why == leavesLost && n.isProtected() {
		n.recordMachineLost(now) // The machine stays, but its tenant has to know that it is down.
	}
}

// leaveFor is leave for a caller that has only the reason. It derives the failure from the rule, or
// from what is known about the loss of the node.
func (n *node) leaveFor(why LeaveReason, policy *RetryPolicy, now instant) {
	switch why {
	case leavesLost:
		n.endAsLost(confirmedLossFailure(n.loss.reason).withTag(n.loss.tag), policy, now)
	case leavesSuspected:
		n.leave(why, lossFailure(n.loss.reason).withTag(n.loss.tag), policy, now)
	default:
		n.leave(why, failure{text: why.rule().text}, policy, now)
	}
}

// wasStable reports whether n had been ready for RetryPolicy.StableAfter when its trouble began. An
// unproven node is not known to work, however long it has been ready.
func (n *node) wasStable(policy *RetryPolicy, now instant) bool {
	return n.ready && !n.unproven && n.troubleSince(now) >= n.readyAt.Plus(policy.StableAfter)
}

// troubleSince returns the time of the first sign that the machine of n is lost, or now if there is
// none. The time that it takes to confirm a loss must not count as time in which the node worked.
func (n *node) troubleSince(now instant) instant {
	if since := earliest(n.loss.absentSince, n.loss.since); since != 0 {
		return since
	}
	return now
}

// deleteReason returns a text that says why n is deleted (R4) or reaped (R1). rule is its leaveRule.
func (n *node) deleteReason(rule *leaveRule, desired *Desired) string {
	// A slot whose attempt has failed is reaped because it is not desired, not because of the failure.
	reapedAfterFailure := n.stage == StageDestroyed && n.failedAt != 0
	switch {
	case n.stage == StageFailed:
		return n.failedReason
	case rule.text != "" && !reapedAfterFailure:
		return withReason(rule.text, n.leaving.note)
	case n.isWitness():
		return witnessLeaves
	case n.orphan != nil:
		return fmt.Sprintf("it stands for an orphan, the machine of %s, attempt %d", n.orphan.Node, n.orphan.Attempt)
	}

	group := desired.group(n.group.id)
	if group != nil {
		group = new(group.withSurge(n.group))
	}
	want := group.finalSpec(int(n.index))
	switch {
	case want == nil:
		return n.undesiredReason(group, desired)
	case !n.matchesSpec(want):
		return "it is outdated: " + n.template.describeChanges(want)
	case n.stage == StageLeaseRequested && n.lastFailureAt != 0 && n.group.rolloutState.hasDifferentFallback(want):
		return "its create was refused, so it gives way to the spec that worked"
	}
	return changedBack
}

// undesiredReason is deleteReason for a node whose slot is not desired. group is its desired group, or nil.
func (n *node) undesiredReason(group *desiredGroup, desired *Desired) string {
	index := int(n.index)
	switch {
	case group == nil && !desired.teardown:
		return "its group is no longer in the desired state"
	case group == nil:
		return desired.whyUndesired(n.group.id, index)
	case group.effectiveIndex(index) < index:
		return "the slot that it covers is not desired"
	case group.capacity.keepStandIns && n.leaving.why == leavesOutdated:
		return "it is outdated: " + n.template.describeChanges(group.template)
	case group.except.Has(index):
		return desired.whyUndesired(n.group.id, index)
	}

	// The tracker has the count that the last pass worked on, which desired may have changed since.
	oldCount := n.group.tracker.want.count
	if oldCount == group.count {
		oldCount = n.group.tracker.previousCount
	}
	switch {
	case oldCount > group.count && (index < oldCount || group.surge() == 0):
		return fmt.Sprintf("the count of its group went from %d to %d", oldCount, group.count)
	case group.inUse(index) && n.matchesSpec(group.template):
		return "the rollout needs it no longer"
	}
	return desired.whyUndesired(n.group.id, index)
}

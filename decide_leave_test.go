package provisioning

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/format/codec"
)

// nodeReadyFor returns a node that has been ready for some time, in a group with a MinReadySeconds of
// 20 minutes. StableAfter is 10 minutes.
func nodeReadyFor(t *testing.T, readyFor time.Duration) (*node, *desiredGroup, instant) {
	n, now := mustImportNode(t, nodeWith(asReady)), nearestInstant(testNow)
	n.readyAt, n.group = now-instant(readyFor), &nodeGroup{id: "w", pages: [][]*node{{n}}}
	d := &n.group.tracker
	d.policy, d.want = exactPolicy(), desiredGroup{count: 1, size: 1, template: n.template, rollout: Rollout{Surge: 1, MinReadySeconds: 1200}}
	return n, &d.want, now
}

// Each reason is added to those before it, and is more urgent.
func TestFirstExitDecides(t *testing.T) {
	n, g, now := nodeReadyFor(t, 24*time.Hour)
	wanted := true
	for _, row := range []struct {
		why LeaveReason
		add func()
	}{
		{stays, func() {}},
		{leavesOutdated, func() { g.template = newTemplate("run", groupWithImage("w", 1, "another")) }},
		{leavesNoticed, func() { n.loss.leaseEndsAt = now.Plus(time.Hour) }},
		{leavesSuspected, func() { n.loss.state, n.loss.reportedAt = LossUnchecked, now }},
		{leavesUndesired, func() { wanted = false }},
		{leavesEnding, func() { n.leaving.lastCall = now }},
		{leavesLost, func() { n.loss.state = LossConfirmed }},
		{leavesRetired, func() { n.leaveFor(leavesRetired, exactPolicy(), now) }}, // a stored reason stays
	} {
		row.add()
		require.Equal(t, row.why, g.mostUrgentLeaveRule(n, wanted, now).why)
	}
	require.Zero(t, n.drainBy, "its machine is lost")

	n.leaving.why = "of a later release"
	require.Equal(t, leavesUndesired, n.recordedLeaveRule().why)
	n.failedAt = now
	require.Equal(t, leavesFailed, n.recordedLeaveRule().why)
}

// MinReadySeconds is 20 minutes, so the node has lasted after 50.
func TestWhatCountsForHaltAfter(t *testing.T) {
	for _, row := range []struct {
		why      LeaveReason
		readyFor time.Duration
		f        failure
		verdict  specOutcome
		cause    FailureCause
	}{
		{leavesLost, 50*time.Minute - 1, failure{}, hasFailed, OtherCause},
		{leavesLost, 50 * time.Minute, failure{}, saysNothing, OtherCause},
		{leavesLost, 0, failure{cause: Interrupted}, saysNothing, Interrupted},
		{leavesSuspected, 0, failure{}, hasFailed, OtherCause},
		{leavesFailed, 0, failure{cause: InvalidSpec}, hasFailed, InvalidSpec},
		{leavesFailed, 0, failure{cause: QuotaReached}, saysNothing, QuotaReached},
		{leavesFailed, 0, failure{symptom: neverTested}, saysNothing, OtherCause},
		{leavesReplaced, 0, failure{}, hasFailed, OtherCause},
		{leavesNoticed, 0, failure{}, saysNothing, Interrupted},
		{leavesEnding, 0, failure{}, saysNothing, Interrupted},
		{leavesRetired, 0, failure{}, saysNothing, NoCause},
		{leavesRetired, time.Hour, failure{}, hasWorked, NoCause},
	} {
		n, _, now := nodeReadyFor(t, row.readyFor)
		row.f.hadMachine = true
		n.leave(row.why, row.f, exactPolicy(), now)
		require.Equal(t, row.verdict, n.specOutcome, "%+v", row)
		require.Equal(t, row.cause, n.failedCause, "%+v", row)
		require.Equal(t, row.cause != NoCause && row.cause != Interrupted, n.failedMachines == 1, "%+v", row)
		require.Equal(t, row.why != leavesLost, n.drainBy != 0, "%+v", row)
	}
}

// A call is sent every ten minutes, and takes a second.
func TestLimitsOfADrain(t *testing.T) {
	busy, failed, unsent := Completion{Working: true}, Completion{Class: ClassAmbiguous}, Completion{Class: ClassNotStarted}
	for why, row := range map[string]struct {
		answers []Completion
		ends    time.Duration
	}{
		"silent":                    {[]Completion{failed, failed}, time.Hour},
		"busy":                      {[]Completion{busy, busy, unsent}, time.Hour},
		"busy after a silence":      {[]Completion{failed, failed, busy}, 80*time.Minute + time.Second},
		"doubled once":              {[]Completion{unsent, unsent}, 2 * time.Hour},
		"busy after it was doubled": {[]Completion{unsent, busy}, 70*time.Minute + time.Second},
		"behind a call that hangs":  {[]Completion{{Class: ClassNotStarted, Behind: true}}, time.Hour},
	} {
		for _, firstRelease := range []bool{false, true} {
			n, _, began := nodeReadyFor(t, 0)
			if n.beginDelete(leavesUndesired, exactPolicy(), began); firstRelease {
				n.leaving, n.drainTimeout, row.ends = leaving{}, 0, time.Hour
			}
			for i, c := range row.answers {
				now := began.Plus(time.Duration(i) * 10 * time.Minute)
				n.recordPending(DrainNode, false, exactPolicy(), now)
				c.Operation, c.Kind = n.pendingID(), DrainNode
				require.Empty(t, n.foldCompletion(&c, exactPolicy(), now.Plus(time.Second)))
			}
			require.Equal(t, row.ends, time.Duration(n.drainEnd()-began), why)

			n.resume(began, began.Plus(24*time.Hour), 0)
			require.Equal(t, firstRelease, n.drainEnd() == n.drainBy, "a drain of the first release ends when it would have")
		}
	}
}

func TestWhenANodeIsNoticed(t *testing.T) {
	for why, row := range map[string]struct{ readyFor, drainTimeout, noticed time.Duration }{
		"an hour before the last call":        {24 * time.Hour, time.Hour, time.Hour},
		"in the last quarter of a short life": {0, time.Hour, 90 * time.Minute},
		"without a Drainer, in its last hour": {0, -1, 2 * time.Hour},
	} {
		n, g, now := nodeReadyFor(t, row.readyFor)
		policy := exactPolicy(func(p *RetryPolicy) { p.DrainTimeout = row.drainTimeout })
		require.Equal(t, UnknownObservation, n.foldLeaseEnds(&Observation{}, policy, now))
		require.Empty(t, n.foldLeaseEnds(&Observation{In: 3 * time.Hour}, policy, now))
		at := now.Plus(row.noticed)
		require.Equal(t, at, g.noticedAt(n), why)
		require.Equal(t, row.drainTimeout < 0, g.rolloutRole(n, at).expiring, why)
		require.Equal(t, row.drainTimeout < 0, g.rolloutRole(n, at).priority == 0, why)
	}
}

func TestWhatFreesAPlaceAtTheBrake(t *testing.T) {
	succeeded := func(readyFor time.Duration) func(*node, instant) {
		return func(n *node, now instant) { n.attempt, n.ready, n.readyAt = n.attempt+1, true, now-instant(readyFor) }
	}
	silent := func(d time.Duration) func(*node, instant) {
		return func(n *node, now instant) { n.drainSince, n.cleanupFailures = now-instant(d), 1 }
	}
	for why, row := range map[string]struct {
		happen       func(*node, instant)
		free, outage int // replacements that may begin afterwards
	}{
		"a ready successor":  {succeeded(successorStableTime - 1), 2, 0},
		"a steady successor": {succeeded(successorStableTime), 2, 2},
		"a short silence":    {silent(silentDrainTime - 1), 0, 0},
		"a long silence":     {silent(silentDrainTime), 2, 0},
		"a busy node":        {func(n *node, _ instant) { n.busy = true }, 1, 0},
		"a failed destroy":   {func(n *node, _ instant) { n.drainBy, n.cleanupFailures = 0, 1 }, 1, 0},
		"a failed successor": {func(n *node, _ instant) { n.attempt++ }, 1, 0},
		"a reaped slot":      {func(n *node, _ instant) { n.group.pages = nil }, 1, 1},
	} {
		for outage, want := range map[bool]int{false: row.free, true: row.outage} {
			n, _, now := nodeReadyFor(t, time.Hour)
			b := &n.group.tracker.brake
			if b.beginReplacement(n, suspectedQueue); outage {
				b.enterOutage()
			}
			require.True(t, b.admits(new(node), lostQueue), "lost nodes never wait for suspected ones")
			n.beginDelete(leavesSuspected, exactPolicy(), now)
			row.happen(n, now)
			b.update(n, now)
			require.Equal(t, want, 1+b.extraFromSuccess+b.extraFromDrains-b.underWay[suspectedQueue], "%s, outage: %v", why, outage)
			b.enterOutage()
			require.Zero(t, b.extraFromDrains)
		}
	}
}

// The first release reads fields 35 and 48, and cannot write a later cause to its journal.
func TestLaterCausesAreStoredAsOther(t *testing.T) {
	n, _, now := nodeReadyFor(t, 0)
	n.lastFailure, n.failedCause = InvalidSpec, Interrupted
	var written codec.Fields
	n.fields(&written, now)
	f, err := readFields(written.Bytes)
	require.NoError(t, err)
	for _, id := range []uint64{35, 48} {
		var cause FailureCause
		codec.Number(f, id, &cause)
		require.Equal(t, OtherCause, cause)
	}
	back := newNode(n.id, 0, n.template, 0)
	back.fields(f, now)
	require.Equal(t, n.export(), back.export())
}

// After a restart a node may have work until its adopted session has had time to report a join.
func TestDoubtAboutAJoinEnds(t *testing.T) {
	n, now := mustImportNode(t, nodeWith(asBootstrapping)), nearestInstant(testNow)
	require.False(t, n.mayHaveWork())
	n.repeatStart()
	require.True(t, n.mayHaveWork())
	require.Zero(t, n.wakeAt(now))
	unadopted := n.clone()
	n.foldStart(&Completion{Session: testSession}, false, exactPolicy(), now)
	require.Equal(t, now.Plus(rejoinTime), n.wakeAt(now))
	for _, n := range []*node{n, unadopted} {
		n.leaving.clearJoinUnknown()
		require.Zero(t, n.leaving)
	}
}

func TestStateJSONKeepsThePlaceOfTheSurge(t *testing.T) {
	g := groupWithImage("w", 2, "v1")
	g.Rollout.Surge = 1
	w := &inventoryWorld{driverStory: newDriverStory(t, Config{}, g)}
	w.bringUp()
	g.Count = 1
	w.update(g)
	w.drive()
	text, back := marshaledState(t, w.d.Snapshot()), new(ClusterState)
	require.Contains(t, text, `"surgeAt":2`)
	require.NoError(t, back.UnmarshalJSON([]byte(text)))
	require.Equal(t, text, marshaledState(t, back))
	require.ErrorIs(t, back.UnmarshalJSON([]byte(strings.Replace(text, `"surgeAt":2`, `"surgeAt":-2`, 1))), ErrInvalidState)
}

func TestHealthyNodeAboveTheCountLeavesAsUndesired(t *testing.T) {
	w := newInventoryWorld(t, Config{}, 2)
	w.update(groupWithImage("w", 1, "v1"))
	w.drive()
	require.Equal(t, leavesUndesired, mustFindNode(t, w.d, "w-1").Record.Leaving.Reason)
}

// Otherwise the first in the queue would wait for a replacement that never ends.
func TestSlotWithAPlaceComesFirstAtTheBrake(t *testing.T) {
	var b brake
	other, holder := newNode("w-0", 0, nil, 1), newNode("w-1", 1, nil, 2)
	b.beginReplacement(holder, suspectedQueue)
	for _, n := range []*node{other, holder} {
		require.True(t, b.enqueue(n, &leaveRules[leavesSuspected.row()]))
	}
	require.Same(t, holder, b.waiting[suspectedQueue].min().node)
}

func TestEmptySlotFreesItsPlaceIfOthersAreRefused(t *testing.T) {
	n, _, now := nodeReadyFor(t, time.Hour)
	d := &n.group.tracker
	n.group.rolloutState.fallback = newTemplate("run", groupWithImage("w", 1, "earlier"))
	d.brake.beginReplacement(n, suspectedQueue)
	d.brake.enterOutage()
	n.intent, n.stage, n.ready, n.lease = Deleting, StageDestroyed, false, ""
	d.brake.update(n, now)
	require.False(t, d.brake.admits(new(node), suspectedQueue))
	d.roles.refused = []int32{1}
	d.brake.update(n, now)
	require.True(t, d.brake.admits(new(node), suspectedQueue))
}

func TestDrainingNodeIsWatchedAtItsAddress(t *testing.T) {
	n := mustImportNode(t, nodeWith(asReady, asDeleting, beginsDraining))
	require.True(t, n.canBeFollowed())
	n.endpoint = nil
	require.False(t, n.canBeFollowed())
}

// The lease ends at minute 60, so the last call is at minute 30. Another notice comes at minute 20.
func TestRepeatedNoticeMovesTheLastCallWithTheEnd(t *testing.T) {
	for later, lastCall := range map[time.Duration]time.Duration{0: 30 * time.Minute, noticeSlack: 35 * time.Minute, 6 * time.Minute: 43 * time.Minute} {
		n, _, now := nodeReadyFor(t, 0)
		require.Empty(t, n.foldLeaseEnds(&Observation{In: time.Hour}, exactPolicy(), now))
		require.Empty(t, n.foldLeaseEnds(&Observation{In: 40*time.Minute + later}, exactPolicy(), now.Plus(20*time.Minute)))
		require.Equal(t, lastCall, time.Duration(n.leaving.lastCall-now))
	}
}

func TestDrainEndsWithTheLease(t *testing.T) {
	w := newInventoryWorld(t, Config{Drains: true}, 1)
	w.say(Observation{Kind: LeaseEnds, In: time.Minute})
	w.say(Observation{Kind: RetireRequested})
	requireLastEffect(t, w.x, DrainNode)
	w.now = w.now.Add(time.Minute)
	w.drive()
	require.Zero(t, mustFindNode(t, w.d, "w-0").Retry.DrainBy)
}

func TestThrottledLookUpsNeverEndAnAttempt(t *testing.T) {
	for _, throttled := range []bool{false, true} {
		w := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
		w.climb(LookupEndpoint)
		n := w.d.cluster.state.at("w", 0)
		n.recordLookupAnswer(&Completion{Class: ClassNotStarted, Throttled: throttled}, n.stageDeadline.Plus(lossTimeout))
		require.Equal(t, throttled, n.isLive())
	}
}

func TestRefusedSuccessorFreesItsPlaceInAnOutage(t *testing.T) {
	n, _, now := nodeReadyFor(t, time.Hour)
	b := &n.group.tracker.brake
	n.group.rolloutState.fallback = newTemplate("run", groupWithImage("w", 1, "earlier"))
	b.beginReplacement(n, suspectedQueue)
	b.enterOutage()
	n.attempt, n.stage, n.ready, n.lease = n.attempt+1, StageLeaseRequested, false, ""
	b.update(n, now)
	require.False(t, b.admits(new(node), suspectedQueue))
	n.backOff(&Completion{Kind: CreateLease, Class: ClassRejected}, exactPolicy(), now)
	b.update(n, now)
	require.True(t, b.admits(new(node), suspectedQueue))
}

func TestFreePlaceAtTheBrakeAsksForAnotherPass(t *testing.T) {
	w := newInventoryWorld(t, Config{}, 1)
	n, now := w.d.cluster.state.at("w", 0), nearestInstant(w.now)
	n.mutableRareState().loss.state = LossConfirmed
	w.d.cluster.brakes.requeue(n, now)
	require.False(t, w.d.cluster.work.needsAnotherPass)
	w.d.cluster.reviewBrakes(now)
	require.True(t, w.d.cluster.work.needsAnotherPass)
}

func TestNewDrainTimeoutOnlyLengthensADrainOfTheFirstRelease(t *testing.T) {
	for timeout, lasts := range map[time.Duration]time.Duration{time.Minute: time.Hour, 2 * time.Hour: 2 * time.Hour} {
		n, now := mustImportNode(t, nodeWith(asReady, asDeleting)), nearestInstant(testNow)
		n.drainSince, n.drainBy = now, now.Plus(time.Hour)
		n.resumeDrain(exactPolicy(func(p *RetryPolicy) { p.DrainTimeout = timeout }), now, now)
		require.Equal(t, now.Plus(lasts), n.drainEnd())
	}
}

func TestLeaseOfARetiredNodeEndsOnce(t *testing.T) {
	n, _, now := nodeReadyFor(t, time.Hour)
	noDrainer := exactPolicy(func(p *RetryPolicy) { p.DrainTimeout = -1 })
	n.loss.leaseEndsAt = now
	n.leaveFor(leavesRetired, noDrainer, now)
	n.endLease(noDrainer, now)
	require.Zero(t, n.loss.leaseEndsAt)
}

func TestPauseAllLeavesTheDrainOfAnEndingNodeAlone(t *testing.T) {
	w := newInventoryWorld(t, Config{Drains: true, Store: rolloutStore{}}, 1)
	w.say(Observation{Kind: LeaseEnds, In: time.Hour})
	w.now = w.now.Add(30 * time.Minute)
	w.drive()
	w.end(DrainNode, ClassAmbiguous)
	require.NoError(t, w.d.PauseAll(t.Context()))
	w.drive()
	n := w.d.cluster.state.at("w", 0)
	require.Equal(t, leavesEnding, n.leaving.why)
	require.Zero(t, n.suspendedSince)
	w.d.cluster.applyLeaveDeadlines(n, nearestInstant(w.now))
	w.d.cluster.updateDrainClock(n, nearestInstant(w.now))
	require.False(t, n.changed, "it is not stored again")
}

// The slot itself does not change when another one is refused.
func TestEmptySlotFreesItsPlaceWhenRefusalsBegin(t *testing.T) {
	shape := benchShape(1, 2)
	shape.Groups[0].Rollout = Rollout{MaxUnavailable: 1}
	d := climb(t, shape, false)
	n := d.cluster.state.find("w-0")
	d.Deliver(Observation{Kind: NodeLost, Node: n.id, Attempt: n.attempt})
	d.drive(t)
	benchRun(&d.provider.calls, d.Deliver, func() { d.drive(t) }, true)
	require.Equal(t, StageDestroyed, n.stage)
	brake := &n.group.tracker.brake
	brake.enqueue(n, &leaveRules[leavesLost.row()])
	brake.beginReplacement(n, lostQueue)

	shape.Generation, shape.Groups[0].Count, shape.Groups[0].Shape.Image = 2, 3, "mistyped"
	require.NoError(t, d.UpdateDesired(t.Context(), shape))
	d.drive(t)
	require.Len(t, brake.replacements, 1)
	create := d.provider.calls.take()
	d.Deliver(Observation{Kind: OperationCompleted, Node: "w-2", Attempt: create.operation.Attempt,
		Completion: Completion{Operation: create.operation, Kind: CreateLease, Class: ClassRejected, Message: "no such image"}})
	d.drive(t)
	require.Equal(t, []int32{2}, n.group.tracker.roles.refused)
	require.Empty(t, brake.replacements)
}

// The pass looks for a reason only where it expects one, so a row of another form would
// silently do nothing.
func TestEachLeaveRuleIsActedOn(t *testing.T) {
	for _, e := range leaveRules {
		found := e.applies != nil || e.dueAt != nil
		require.False(t, e.dueAt != nil && e.skipIfHealthy, "%s: dueAt is asked about every ready node", e.why)
		require.False(t, found && !e.skipIfHealthy && e.timing != withinAllowance, "%s: a sound node leaves only in the budget", e.why)
		require.False(t, found && e.timing == atOnce && e.preventedBy != noPause && e.why != leavesUndesired, "%s: applyLeaveDeadlines knows no pause", e.why)
		if followsUpdate := !slices.Contains([]LeaveReason{leavesNoticed, leavesOutranked, leavesDrained}, e.why); found && !e.skipIfHealthy && followsUpdate {
			require.NotEmpty(t, e.setting, "%s: a guard has to see it", e.why)
		}
		if found && e.why != leavesUndesired && e.why != leavesOutdated {
			require.NotEmpty(t, e.text, e.why)
		}
	}
}

// The rows here treat Capacity.Spread as the switch of a new feature.
func TestOneRowIsEnoughForAReason(t *testing.T) {
	const text, setting = "it is worn out", "capacity.spread"
	for name, row := range map[string]leaveRule{
		"by time": {dueAt: func(g *desiredGroup, n *node) instant {
			if !g.capacity.spread || n.attempt > 4 {
				return 0
			}
			return n.readyAt.Plus(time.Duration(n.index) * time.Hour)
		}},
		"by state": {applies: func(c leaveCandidate) bool { return c.desired.capacity.spread && c.attempt <= 4 }},
	} {
		t.Run(name, func(t *testing.T) {
			row.why, row.text, row.setting, row.timing, row.preventedBy = "worn", text, setting, withinAllowance, pauseGrowth
			defer func(table []leaveRule) { leaveRules = table }(leaveRules)
			leaveRules = append(slices.Clone(leaveRules), row)

			w := newRolloutWorld(t, 4, Rollout{MaxUnavailable: 1})
			for w.step() {
			}
			var guarded UpdatePlan
			var reasons []string
			w.config.guard = func(plan UpdatePlan) error { guarded = plan; return nil }
			w.config.OnEvent = func(e Event) {
				if e.Kind == EventDeleting {
					reasons = append(reasons, string(e.Leaving)+": "+e.Reason)
				}
			}
			w.restart()

			w.shape.Generation++
			w.group().Capacity.Spread = true
			plan, err := w.d.PlanUpdate(w.shape, w.now)
			require.NoError(t, err)
			require.NotEmpty(t, plan.Replaces)
			require.Equal(t, []string{setting}, plan.Replaces[0].Differs)
			require.Equal(t, len(plan.Replaces), plan.InTurn)
			require.NoError(t, w.d.UpdateDesired(t.Context(), w.shape))
			require.Equal(t, plan, guarded)

			for up := 4; len(reasons) < 4; up, _ = w.look() {
				require.GreaterOrEqual(t, up, 3, "the budget")
				ran, err := w.d.DriveNext(w.now, w.x)
				require.NoError(t, err)
				if !ran {
					require.True(t, w.advance(), "nothing wakes the nodes")
				}
			}
			require.Equal(t, slices.Repeat([]string{"worn: " + text}, 4), reasons)
		})
	}
}

// groupWithHealthPolicy returns a group of one that is checked and keeps a failed machine.
func groupWithHealthPolicy() NodeGroupSpec {
	g := groupWithImage("w", 1, "v1")
	g.Rollout.MaxUnavailable, g.Health = 1, Health{ToleranceSeconds: 600, KeepFailedSeconds: 7200}
	return g
}

func TestFailedCheckAtTheEndOfTheToleranceIsNews(t *testing.T) {
	end := nearestInstant(testNow)
	l := loss{checked: true, tolerance: time.Hour, since: end - instant(time.Hour), reportedAt: end - instant(time.Second)}
	require.False(t, l.isWorthRepeating(time.Minute, end-1))
	require.True(t, l.isWorthRepeating(time.Minute, end))
}

func TestOnlyReadyNodesAreChecked(t *testing.T) {
	for _, checker := range []bool{false, true} {
		w := newDriverStory(t, Config{hasChecker: checker}, groupWithHealthPolicy())
		w.d.cluster.monitoring.enable(false)
		w.climb(BootstrapConvergenceObserved)
		require.Empty(t, w.d.cluster.monitoring.toCheck.nodes)
		w.end(BootstrapConvergenceObserved, ClassNone)
		require.Equal(t, checker, len(w.d.cluster.monitoring.toCheck.nodes) > 0)
	}
}

func TestFirstChecksAfterARestart(t *testing.T) {
	restartWith := func(groups ...NodeGroupSpec) *driverStory {
		config := Config{hasChecker: true, Store: rolloutStore{}}
		w := newDriverStory(t, config, groupWithHealthPolicy())
		w.ready()
		var err error
		w.d, err = NewClusterDriver(driverShape(2, groups...), config)
		require.NoError(t, err)
		w.drive()
		return w
	}
	require.Equal(t, Deleting, mustFindNode(t, restartWith().d, "w-0").Intent, "a removed group waits for no check")

	g := groupWithHealthPolicy()
	g.Shape.Image = "v2"
	w := restartWith(g)
	require.Equal(t, Active, mustFindNode(t, w.d, "w-0").Intent)
	w.d.Deliver(Observation{Kind: GroupChecked, Node: "w"})
	w.drive()
	require.Equal(t, Deleting, mustFindNode(t, w.d, "w-0").Intent)
}

// Without a policy, the node needs no turn, so only the end of the checks wakes it.
func TestFirstChecksWakeAHeldNode(t *testing.T) {
	w := newInventoryWorld(t, Config{}, 1)
	w.d.cluster.state.group("w").tracker.awaitsFirstChecks = true
	w.update(groupWithImage("w", 1, "v2"))
	w.drive()
	require.Equal(t, 1, w.countReady())
	w.d.Deliver(Observation{Kind: GroupChecked, Node: "w"})
	w.drive()
	require.Zero(t, w.countReady())
}

func TestEndOfChecksWithdrawsNoConfirmedLoss(t *testing.T) {
	for before, after := range map[LossState]LossState{LossDoubtful: NoLoss, LossConfirmed: LossConfirmed} {
		w := newInventoryWorld(t, Config{}, 1)
		n := w.d.cluster.state.at("w", 0)
		n.mutableRareState().loss = loss{state: before, checked: true}
		w.d.cluster.applyHealthPolicy(n, nearestInstant(w.now))
		require.Equal(t, after, n.loss.state)
	}
}

func TestKeptMachineGetsTwoFullDrains(t *testing.T) {
	events := map[EventKind]Event{}
	w := newDriverStory(t, Config{Drains: true, OnEvent: func(e Event) { events[e.Kind] = e }}, groupWithHealthPolicy())
	w.ready()
	w.say(Observation{Kind: NodeSuspected})
	w.now = w.now.Add(10 * time.Minute)
	w.drive()
	require.Contains(t, events[EventKept].Reason, "is kept for 2h0m0s")
	w.end(DrainNode, ClassAmbiguous)
	w.now = w.now.Add(time.Hour)
	w.drive()
	require.Zero(t, mustFindNode(t, w.d, "w-0").Retry.DrainBy)

	clear(events)
	w.d.Deliver(Observation{Kind: RetryRequested, Node: "w"})
	w.drive()
	require.Contains(t, events, EventObserved)
	w.end(DrainNode, ClassAmbiguous)
	drain := mustFindNode(t, w.d, "w-0").Retry
	require.WithinDuration(t, w.now, drain.DrainSince, 0)
	require.WithinDuration(t, w.now.Add(time.Hour), drain.DrainBy, 0)
}

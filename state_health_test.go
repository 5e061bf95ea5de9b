package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// seemingLost gives a node a loss that began ten minutes ago, by a report or by lists.
func seemingLost(state LossState, reported bool) func(*ManagedNode) {
	return func(m *ManagedNode) {
		l := &m.Record.Loss
		if l.State, l.Since = state, nowPlus(-10*time.Minute); reported {
			m.Record.Leaving.SuspectedAt = l.Since
		} else {
			l.AbsentSince = l.Since
		}
	}
}

func leavingAsRetired(m *ManagedNode) { m.Record.Leaving.Reason = leavesRetired }

func TestFold_NodeAlive(t *testing.T) {
	alive, suspected := sessionReport(NodeAlive), seemingLost(LossReported, true)
	found := func(m *ManagedNode) { m.Record.Loss, m.Record.Leaving = NodeRecord{}.Loss, Leaving{} }
	checkFoldCases(t,
		foldCase{why: "in its first minute", from: nodeWith(asReady, suspected), see: alive, then: found},
		foldCase{why: "at the brake: no further look-up", from: nodeWith(asReady, seemingLost(LossUnchecked, true), backingOffFor(time.Minute)), see: alive,
			then: allEdits(found, func(m *ManagedNode) { m.Retry.NextEffectAt, m.Retry.LastError = time.Time{}, "" })},
		foldCase{why: "it boots: its backoff stays", from: nodeWith(asReachable, suspected, backingOffFor(time.Minute)), see: alive, then: found},
		foldCase{why: "a report to the first release", from: nodeWith(asReady, suspected, func(m *ManagedNode) { m.Record.Leaving = Leaving{} }), see: alive, then: found},
		foldCase{why: "not suspected", from: nodeWith(asReady), see: alive, reason: NotSuspected},
		foldCase{why: "only lists lack it", from: nodeWith(asReady, seemingLost(LossReported, false)), see: alive, reason: NotSuspected},
		foldCase{why: "the provider calls it lost", from: nodeWith(asReady, seemingLost(LossConfirmed, true)), see: alive, reason: NotSuspected},
		foldCase{why: "it has left", from: nodeWith(asReady, suspected, leavingAsRetired), see: alive, reason: NotSuspected},
	)
}

func TestFold_NodeSuspected(t *testing.T) {
	silent, reported := sessionReport(NodeSuspected), func(m *ManagedNode) { m.Record.Leaving.SuspectedAt = testNow }
	checkFoldCases(t,
		foldCase{why: "repeated", from: nodeWith(asReady, seemingLost(LossUnchecked, true)), see: silent, then: reported},
		foldCase{why: "repeated at once", from: nodeWith(asReady, seemingLost(LossDoubtful, true), reported), see: silent, reason: AlreadySuspected},
		foldCase{why: "the provider calls it lost", from: nodeWith(asReady, seemingLost(LossConfirmed, false)), see: silent, reason: AlreadySuspected},
		foldCase{why: "lists lack it: the report gets its own minute", from: nodeWith(asReady, seemingLost(LossUnchecked, false)), see: silent,
			then: allEdits(reported, func(m *ManagedNode) {
				l := &m.Record.Loss
				l.State, l.Since, l.AbsentSince = LossReported, testNow, time.Time{}
			})},
		foldCase{why: "a copy has no group, and so no tolerance", from: nodeWith(asReady), see: silent, then: allEdits(reported, func(m *ManagedNode) {
			l := &m.Record.Loss
			l.State, l.Since, l.Reason = LossReported, testNow, "the node was reported as lost"
		})},
	)
}

// Only the answer that the machine is gone shortens the tolerance of a node that others wait for.
func TestMissedNodeIsLookedUpOnce(t *testing.T) {
	for _, answer := range []FailureClass{ClassNone, ClassRejected, ClassNotStarted, ClassLeaseLost} {
		n, g, now := nodeReadyFor(t, 0)
		require.Equal(t, NotSuspected, n.foldMissed(now))
		require.Empty(t, n.foldSuspected(&Observation{Checked: true, In: 10 * time.Minute}, now))
		suspicion := n.loss
		require.Equal(t, NotSuspected, n.foldMissed(now.Plus(10*time.Minute)), "the usual verdict is due")

		now = now.Plus(2 * time.Minute)
		require.Empty(t, n.foldMissed(now))
		require.Equal(t, stays, g.mostUrgentLeaveRule(n, true, now).why)
		require.Equal(t, LookupEndpoint, decide(n, n.template, now).operation)
		n.foldLossLookup(&Completion{Class: answer}, exactPolicy(), now)
		if require.Equal(t, answer == ClassLeaseLost, n.isLeaving()); !n.isLeaving() {
			require.Equal(t, suspicion, n.loss)
		}
	}
}

// Nobody saw whether the provider took the machine, so it is looked up.
func TestLeaseEndsDuringADowntime(t *testing.T) {
	for answer, cause := range map[FailureClass]FailureCause{ClassNone: NoCause, ClassLeaseLost: Interrupted} {
		n, g, down := nodeReadyFor(t, 0)
		require.Empty(t, n.foldLeaseEnds(&Observation{In: time.Minute}, exactPolicy(), down))
		now := down.Plus(2 * time.Minute)
		n.resume(down, now, 0)
		require.Equal(t, stays, g.mostUrgentLeaveRule(n, true, now).why)
		require.Equal(t, LookupEndpoint, decide(n, n.template, now).operation)
		n.foldLossLookup(&Completion{Class: answer}, exactPolicy(), now)
		require.Equal(t, cause, n.failedCause)
		require.Zero(t, n.loss)
		require.Zero(t, n.offsetFailures)
	}
}

// One of three slots is down. A suspicion in another one is an outage only for an hour.
func TestFailedSlotHintsAtAnOutage(t *testing.T) {
	for later, outage := range map[time.Duration]bool{58 * time.Minute: true, 59 * time.Minute: false} {
		w := newInventoryWorld(t, Config{Retry: RetryPolicy{OperationTimeout: 2 * time.Hour}}, 3) // nothing wakes the failed slot
		w.d.Deliver(Observation{Kind: NodeLost, Node: "w-0", Attempt: 1})
		w.drive()
		w.now = w.now.Add(later)
		w.d.Deliver(Observation{Kind: NodeSuspected, Node: "w-1", Attempt: 2})
		w.drive()
		w.now = w.now.Add(lossWindow)
		w.drive()
		require.Equal(t, outage, w.state(1) == LossDoubtful)
		require.Equal(t, outage, w.d.cluster.state.at("w", 1).ready)
	}
}

// Lists have lacked the machine for an hour.
func TestWhichFailedLookUpsRaiseASuspicion(t *testing.T) {
	for answer, stands := range map[Completion]bool{
		{Class: ClassAmbiguous}:                          true,
		{Class: ClassNotStarted, Behind: true}:           true,
		{Class: ClassNotStarted}:                         false,
		{Class: ClassAmbiguous, RetryAfter: time.Minute}: false,
	} {
		n := mustImportNode(t, nodeWith(asReady, seemingLost(LossUnchecked, false)))
		n.foldLossLookup(&answer, exactPolicy(), n.loss.since.Plus(lossTimeout))
		require.Equal(t, stands, n.loss.isSuspicionFinal(), "%+v", answer)
	}
}

func TestLookUpConfirmsTheLossOfASuspectedNode(t *testing.T) {
	n := mustImportNode(t, nodeWith(asReady, seemingLost(LossUnchecked, true)))
	n.foldLossLookup(&Completion{Class: ClassLeaseLost}, exactPolicy(), nearestInstant(testNow))
	require.Equal(t, leavesLost, n.leaving.why)
}

func TestOutageAcrossGroupsOfOne(t *testing.T) {
	w := &inventoryWorld{driverStory: newDriverStory(t, Config{}, groupWithImage("a", 1, "v1"), groupWithImage("b", 1, "v1"))}
	w.bringUp()
	for n := range w.d.cluster.state.inOrder() {
		w.d.Deliver(Observation{Kind: NodeSuspected, Node: n.id, Attempt: n.attempt})
	}
	w.drive()
	w.now = w.now.Add(lossWindow)
	w.drive()
	require.Equal(t, 2, w.countReady())
	require.Equal(t, LossDoubtful, mustFindNode(t, w.d, "a-0").Record.Loss.State)
}

func TestLossIsNoEndOfASuspicion(t *testing.T) {
	var events []EventKind
	w := newInventoryWorld(t, Config{OnEvent: func(e Event) { events = append(events, e.Kind) }}, 1)
	w.say(Observation{Kind: NodeSuspected})
	w.say(Observation{Kind: NodeLost})
	require.Zero(t, w.countReady())
	require.Contains(t, events, EventSuspected)
	require.NotContains(t, events, EventSuspicionEnded)
}

func TestOutageTakesInEarlierSuspicionsButNoAbsences(t *testing.T) {
	w := newInventoryWorld(t, Config{}, 2)
	g, now := w.d.cluster.state.group("w"), nearestInstant(w.now)
	g.at(0).mutableRareState().loss = loss{state: LossUnchecked, reportedAt: now}
	g.at(1).mutableRareState().loss = loss{state: LossUnchecked, absentSince: now}
	w.d.cluster.declareOutage(g, now)
	require.Equal(t, LossDoubtful, w.state(0))
	require.Equal(t, LossUnchecked, w.state(1))
}

// A bootstrap has some time left when its process ends, and the next one starts after a gap.
func TestWhatARestartLeavesOfAStage(t *testing.T) {
	const s = time.Second
	for why, row := range map[string]struct {
		left, gap, want time.Duration
		before, after   resumeFlags
		noEndpoint      bool
	}{
		"a short gap counts":                  {left: 600 * s, gap: 20 * s, want: 580 * s},
		"only its first minute counts":        {left: 600 * s, gap: time.Hour, want: 540 * s},
		"none counts for a node that is held": {left: 600 * s, gap: time.Hour, want: 600 * s, before: resumeFlags{wasBlocked: true}, after: resumeFlags{wasBlocked: true}},
		"up to the last minute":               {left: 120 * s, gap: time.Hour, want: 60 * s},
		"which is spared":                     {left: 90 * s, gap: time.Hour, want: 60 * s, after: resumeFlags{gotRejoinTime: true}},
		"as is what is left of it":            {left: 10 * s, gap: time.Hour, want: 10 * s, after: resumeFlags{gotRejoinTime: true}},
		"but only once":                       {left: 60 * s, gap: 45 * s, want: 15 * s, before: resumeFlags{gotRejoinTime: true}, after: resumeFlags{gotRejoinTime: true}},
		"a look-up gets another try anyway":   {left: 60 * s, gap: 45 * s, want: 15 * s, noEndpoint: true},
	} {
		n, _, since := nodeReadyFor(t, 0)
		n.stageDeadline, n.resumeFlags = since.Plus(row.left), row.before
		if row.noEndpoint {
			n.endpoint = nil
		}
		n.resumeStage(since, since.Plus(row.gap))
		require.Equal(t, row.want, time.Duration(n.stageDeadline-since.Plus(row.gap)), why)
		require.Equal(t, row.after, n.resumeFlags, why)
	}
}

// A process may send a create until it ends, unless the attempt only asks what its creates have made.
func TestWhenARestartMovesTheLastCreate(t *testing.T) {
	for why, row := range map[string]struct {
		prepare func(n *node, now instant)
		between func(n *node, now instant)
		moves   bool
	}{
		"it still creates": {moves: true},
		"it has left":      {prepare: func(n *node, _ instant) { n.intent = Deleting }},
		"it only adopts": {prepare: func(n *node, now instant) { n.stageDeadline = now - 1 },
			between: func(n *node, now instant) { n.recordPending(CreateLease, true, exactPolicy(), now) }},
		"it finishes what it has found": {prepare: func(n *node, now instant) { n.stageDeadline = now - 1 },
			between: func(n *node, now instant) { n.recordPending(CreateLease, false, exactPolicy(), now) }, moves: true},
	} {
		ready, _, first := nodeReadyFor(t, 0)
		n := newNode(ready.id, 0, ready.template, 1)
		n.group, n.stage, n.ambiguous = ready.group, StageLeaseRequested, CreateLease
		if row.prepare != nil {
			row.prepare(n, first)
		}
		n.resume(first, first, 0)
		require.Equal(t, first, n.lastCreateAt, why)
		if row.between != nil {
			row.between(n, first)
		}
		n.resume(first, first+1, 0)
		require.Equal(t, row.moves, n.lastCreateAt != first, why)
	}
}

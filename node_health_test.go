package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// ftSeemsLost gives a node a loss that began ten minutes ago, by a report or by lists.
func ftSeemsLost(state LossState, reported bool) func(*ManagedNode) {
	return func(m *ManagedNode) {
		l := &m.Record.Loss
		if l.State, l.Since = state, ftAfter(-10*time.Minute); reported {
			m.Record.Leaving.SuspectedAt = l.Since
		} else {
			l.AbsentSince = l.Since
		}
	}
}

func ftRetired(m *ManagedNode) { m.Record.Leaving.Reason = leavesRetired }

func TestFold_NodeAlive(t *testing.T) {
	alive, suspected := ftSays(NodeAlive), ftSeemsLost(LossReported, true)
	found := func(m *ManagedNode) { m.Record.Loss, m.Record.Leaving = NodeRecord{}.Loss, Leaving{} }
	ftFolds(t,
		ftFold{why: "in its first minute", from: ftNode(ftReady, suspected), see: alive, then: found},
		ftFold{why: "at the brake: no further look-up", from: ftNode(ftReady, ftSeemsLost(LossUnchecked, true), ftBackingOff(time.Minute)), see: alive,
			then: ftAll(found, func(m *ManagedNode) { m.Retry.NextEffectAt, m.Retry.LastError = time.Time{}, "" })},
		ftFold{why: "it boots: its backoff stays", from: ftNode(ftReachable, suspected, ftBackingOff(time.Minute)), see: alive, then: found},
		ftFold{why: "a report to the first release", from: ftNode(ftReady, suspected, func(m *ManagedNode) { m.Record.Leaving = Leaving{} }), see: alive, then: found},
		ftFold{why: "not suspected", from: ftNode(ftReady), see: alive, reason: NotSuspected},
		ftFold{why: "only lists lack it", from: ftNode(ftReady, ftSeemsLost(LossReported, false)), see: alive, reason: NotSuspected},
		ftFold{why: "the provider calls it lost", from: ftNode(ftReady, ftSeemsLost(LossConfirmed, true)), see: alive, reason: NotSuspected},
		ftFold{why: "it has left", from: ftNode(ftReady, suspected, ftRetired), see: alive, reason: NotSuspected},
	)
}

func TestFold_NodeSuspected(t *testing.T) {
	silent, reported := ftSays(NodeSuspected), func(m *ManagedNode) { m.Record.Leaving.SuspectedAt = ftNow }
	ftFolds(t,
		ftFold{why: "repeated", from: ftNode(ftReady, ftSeemsLost(LossUnchecked, true)), see: silent, then: reported},
		ftFold{why: "repeated at once", from: ftNode(ftReady, ftSeemsLost(LossDoubtful, true), reported), see: silent, reason: AlreadySuspected},
		ftFold{why: "the provider calls it lost", from: ftNode(ftReady, ftSeemsLost(LossConfirmed, false)), see: silent, reason: AlreadySuspected},
		ftFold{why: "lists lack it: the report gets its own minute", from: ftNode(ftReady, ftSeemsLost(LossUnchecked, false)), see: silent,
			then: ftAll(reported, func(m *ManagedNode) {
				l := &m.Record.Loss
				l.State, l.Since, l.AbsentSince = LossReported, ftNow, time.Time{}
			})},
		ftFold{why: "a copy has no group, and so no tolerance", from: ftNode(ftReady), see: silent, then: ftAll(reported, func(m *ManagedNode) {
			l := &m.Record.Loss
			l.State, l.Since, l.Reason = LossReported, ftNow, "the node was reported as lost"
		})},
	)
}

// Only the answer that the machine is gone shortens the tolerance of a node that others wait for.
func TestMissedNodeIsLookedUpOnce(t *testing.T) {
	for _, answer := range []FailureClass{ClassNone, ClassRejected, ClassNotStarted, ClassLeaseLost} {
		n, g, now := lvNode(t, 0)
		require.Equal(t, NotSuspected, n.foldMissed(now))
		require.Empty(t, n.foldSuspected(&Observation{Checked: true, In: 10 * time.Minute}, now))
		suspicion := n.loss
		require.Equal(t, NotSuspected, n.foldMissed(now.plus(10*time.Minute)), "the usual verdict is due")

		now = now.plus(2 * time.Minute)
		require.Empty(t, n.foldMissed(now))
		require.Equal(t, stays, g.leaveRuleOf(n, true, now).why)
		require.Equal(t, LookupEndpoint, decide(n, n.template, now).operation)
		n.foldCheck(&Completion{Class: answer}, ftPolicy(), now)
		if require.Equal(t, answer == ClassLeaseLost, n.hasLeft()); !n.hasLeft() {
			require.Equal(t, suspicion, n.loss)
		}
	}
}

// Nobody saw whether the provider took the machine, so it is looked up.
func TestLeaseEndsDuringADowntime(t *testing.T) {
	for answer, cause := range map[FailureClass]FailureCause{ClassNone: NoCause, ClassLeaseLost: Interrupted} {
		n, g, down := lvNode(t, 0)
		require.Empty(t, n.foldLeaseEnds(&Observation{In: time.Minute}, ftPolicy(), down))
		now := down.plus(2 * time.Minute)
		n.resume(down, now, 0)
		require.Equal(t, stays, g.leaveRuleOf(n, true, now).why)
		require.Equal(t, LookupEndpoint, decide(n, n.template, now).operation)
		n.foldCheck(&Completion{Class: answer}, ftPolicy(), now)
		require.Equal(t, cause, n.failedCause)
		require.Zero(t, n.loss)
		require.Zero(t, n.failedAttempts)
	}
}

// One of three slots is down. A suspicion in another one is an outage only for an hour.
func TestFailedSlotHintsAtAnOutage(t *testing.T) {
	for later, outage := range map[time.Duration]bool{58 * time.Minute: true, 59 * time.Minute: false} {
		w := itReady(t, Config{Retry: RetryPolicy{OperationTimeout: 2 * time.Hour}}, 3) // nothing wakes the failed slot
		w.d.Deliver(Observation{Kind: NodeLost, Node: "w-0", Attempt: 1})
		w.drive()
		w.now = w.now.Add(later)
		w.d.Deliver(Observation{Kind: NodeSuspected, Node: "w-1", Attempt: 2})
		w.drive()
		w.now = w.now.Add(lossWindow)
		w.drive()
		require.Equal(t, outage, w.state(1) == LossDoubtful)
		require.Equal(t, outage, w.d.state.at("w", 1).ready)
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
		n := ftImport(t, ftNode(ftReady, ftSeemsLost(LossUnchecked, false)))
		n.foldCheck(&answer, ftPolicy(), n.loss.since.plus(lossPatience))
		require.Equal(t, stands, n.loss.suspicionStands(), "%+v", answer)
	}
}

func TestLookUpConfirmsTheLossOfASuspectedNode(t *testing.T) {
	n := ftImport(t, ftNode(ftReady, ftSeemsLost(LossUnchecked, true)))
	n.foldCheck(&Completion{Class: ClassLeaseLost}, ftPolicy(), nearestInstant(ftNow))
	require.Equal(t, leavesLost, n.leaving.why)
}

func TestOutageAcrossGroupsOfOne(t *testing.T) {
	w := &itWorld{dtStory: dtTell(t, Config{}, dtGroup("a", 1, "v1"), dtGroup("b", 1, "v1"))}
	w.bringUp()
	for n := range w.d.state.inOrder() {
		w.d.Deliver(Observation{Kind: NodeSuspected, Node: n.id, Attempt: n.attempt})
	}
	w.drive()
	w.now = w.now.Add(lossWindow)
	w.drive()
	require.Equal(t, 2, w.countReady())
	require.Equal(t, LossDoubtful, dtNode(t, w.d, "a-0").Record.Loss.State)
}

func TestLossIsNoEndOfASuspicion(t *testing.T) {
	var events []EventKind
	w := itReady(t, Config{OnEvent: func(e Event) { events = append(events, e.Kind) }}, 1)
	w.say(Observation{Kind: NodeSuspected})
	w.say(Observation{Kind: NodeLost})
	require.Zero(t, w.countReady())
	require.Contains(t, events, EventSuspected)
	require.NotContains(t, events, EventSuspicionEnded)
}

func TestOutageTakesInEarlierSuspicionsButNoAbsences(t *testing.T) {
	w := itReady(t, Config{}, 2)
	g, now := w.d.state.group("w"), nearestInstant(w.now)
	g.at(0).ofItsOwn().loss = loss{state: LossUnchecked, reportedAt: now}
	g.at(1).ofItsOwn().loss = loss{state: LossUnchecked, absentSince: now}
	w.d.judgeOutage(g, now)
	require.Equal(t, LossDoubtful, w.state(0))
	require.Equal(t, LossUnchecked, w.state(1))
}

// A bootstrap has some time left when its process ends, and the next one starts after a gap.
func TestWhatARestartLeavesOfAStage(t *testing.T) {
	const s = time.Second
	for why, row := range map[string]struct {
		left, gap, want time.Duration
		before, after   handover
		noEndpoint      bool
	}{
		"a short gap counts":                  {left: 600 * s, gap: 20 * s, want: 580 * s},
		"only its first minute counts":        {left: 600 * s, gap: time.Hour, want: 540 * s},
		"none counts for a node that is held": {left: 600 * s, gap: time.Hour, want: 600 * s, before: handover{wasHeld: true}, after: handover{wasHeld: true}},
		"up to the last minute":               {left: 120 * s, gap: time.Hour, want: 60 * s},
		"which is spared":                     {left: 90 * s, gap: time.Hour, want: 60 * s, after: handover{wasSpared: true}},
		"as is what is left of it":            {left: 10 * s, gap: time.Hour, want: 10 * s, after: handover{wasSpared: true}},
		"but only once":                       {left: 60 * s, gap: 45 * s, want: 15 * s, before: handover{wasSpared: true}, after: handover{wasSpared: true}},
		"a look-up gets another try anyway":   {left: 60 * s, gap: 45 * s, want: 15 * s, noEndpoint: true},
	} {
		n, _, since := lvNode(t, 0)
		n.stageDeadline, n.handover = since.plus(row.left), row.before
		if row.noEndpoint {
			n.endpoint = nil
		}
		n.resumeStage(since, since.plus(row.gap))
		require.Equal(t, row.want, time.Duration(n.stageDeadline-since.plus(row.gap)), why)
		require.Equal(t, row.after, n.handover, why)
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
			between: func(n *node, now instant) { n.record(CreateLease, true, ftPolicy(), now) }},
		"it finishes what it has found": {prepare: func(n *node, now instant) { n.stageDeadline = now - 1 },
			between: func(n *node, now instant) { n.record(CreateLease, false, ftPolicy(), now) }, moves: true},
	} {
		ready, _, first := lvNode(t, 0)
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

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

// Nobody saw whether the provider took the machine, so it is looked up.
func TestLeaseEndsDuringADowntime(t *testing.T) {
	for answer, cause := range map[FailureClass]FailureCause{ClassNone: NoCause, ClassLeaseLost: Interrupted} {
		n, g, down := lvNode(t, 0)
		require.Empty(t, n.foldLeaseEnds(&Observation{In: time.Minute}, ftPolicy(), down))
		now := down.plus(2 * time.Minute)
		n.resume(down, now, 0)
		require.Equal(t, stays, g.exitOf(n, true, now).why)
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
		w := itReady(t, Config{}, 3)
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

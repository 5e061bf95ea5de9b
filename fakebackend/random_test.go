package fakebackend

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// callsOfKind returns 2,000 calls that differ in their run, attempt or operation.
func callsOfKind(kind provisioning.OperationKind) (calls []Call) {
	for i := range 2000 {
		key := provisioning.ExternalKey{Run: []provisioning.RunID{"a", "b"}[i%2], Node: "w-0", Attempt: provisioning.NodeAttemptID(1 + i/20)}
		calls = append(calls, Call{Kind: kind, Key: key, Operation: provisioning.OperationID{Attempt: key.Attempt, Sequence: uint64(1 + i%20/2)}})
	}
	return calls
}

func TestRandomDrawsFittingFaultsForItsShare(t *testing.T) {
	for _, kind := range []provisioning.OperationKind{provisioning.CreateLease, provisioning.LookupEndpoint, provisioning.StartBootstrap,
		provisioning.BootstrapConvergenceObserved, provisioning.DrainNode, provisioning.CancelBootstrap, provisioning.DestroyLease} {
		drawn := make(map[Outcome]int)
		for _, c := range callsOfKind(kind) {
			o := Random(1, 0.25)(c)
			require.NoError(t, o.Fits(kind))
			require.False(t, o.blocks(), o)
			require.Equal(t, OK(), Random(1, 0)(c))
			require.NotEqual(t, OK(), Random(1, 1)(c))
			drawn[o]++
		}
		require.InDelta(t, 1500, drawn[OK()], 80, kind)
		require.Len(t, drawn, 1+len(faultsOfAnyCall)+len(faultsOfOperation[kind]), kind)
	}
}

func TestRandomDependsOnTheSeedAndNotOnTheOrder(t *testing.T) {
	draw := func(seed uint64, calls []Call) (outcomes []Outcome) {
		onCall := Random(seed, 0.5)
		for _, c := range calls {
			outcomes = append(outcomes, onCall(c))
		}
		return outcomes
	}
	calls := callsOfKind(provisioning.CreateLease)
	forward := draw(7, calls)
	require.NotEqual(t, forward, draw(8, calls))
	slices.Reverse(calls)
	slices.Reverse(forward)
	require.Equal(t, forward, draw(7, calls))
}

func TestRandomKeepsAScriptedOutcome(t *testing.T) {
	require.Equal(t, Hang(), Random(1, 1)(Call{Kind: provisioning.CreateLease, Outcome: Hang()}))
}

func TestRandomRefusesABadShare(t *testing.T) {
	for _, share := range []float64{-0.1, 20, math.NaN()} {
		require.Panics(t, func() { Random(1, share) }, share)
	}
}

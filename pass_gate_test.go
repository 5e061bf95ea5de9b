package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCreateWaitsForTheListOfItsOwnAlternative(t *testing.T) {
	g := dtGroup("w", 1, "v1")
	g.Capacity.Alternatives = []Alternative{{Name: "a", Provider: "a"}, {Name: "b", Provider: "b", Rank: 1}}
	w := dtTell(t, Config{}, g)
	w.drive()
	n, now := w.d.state.at("w", 0), nearestInstant(w.now)
	n.endOperation() // as after a restart
	for unlisted, by := range map[ProviderKind]holder{"a": byListing, "b": noHolder} {
		w.d.unlisted = []providers{{unlisted}}
		require.Equal(t, by, w.d.holderOf(n, decide(n, n.want(), now), now))
	}
}

func TestQueuedCreateEarnsNoFurtherLookUp(t *testing.T) {
	w := dtTell(t, Config{MaxInFlight: 1}, dtGroup("w", 2, "v1"))
	w.drive()
	n := w.d.state.at("w", 1)
	require.Equal(t, byLimit, n.heldBy)
	require.False(t, n.mustLook)
}

// Otherwise each pass of a pause would cost as much as there are nodes that wait.
func TestStoppedNodesAreNotDecidedAgain(t *testing.T) {
	w := dtTell(t, Config{}, dtGroup("w", 1, "v1"))
	w.drive()
	require.NoError(t, w.d.Pause(t.Context()))
	w.end(CreateLease, ClassNone)
	require.Len(t, w.d.stopped, 1)
	w.d.retryStopped()
	require.Empty(t, w.d.dirty)
}

// A pass may look at a waiting node at any time, here because the rollout policy changes.
func TestStageOutlivesTheWaitForAPermit(t *testing.T) {
	shape := benchShape(1, 2)
	driver, err := NewClusterDriver(shape, Config{MaxInFlight: 2, Retry: RetryPolicy{OperationTimeout: time.Hour, BootstrapTimeout: time.Minute}})
	require.NoError(t, err)
	d := &benchDriver{ClusterDriver: driver}
	d.drive(t)
	d.capacity.limit = 1 // the create of w-1 keeps the only permit
	benchAnswer(d.provider.calls.take(), d.Deliver)
	d.drive(t)
	n := d.state.find("w-0")
	require.Equal(t, byLimit, n.heldBy)

	shape.Generation, shape.Groups[0].Rollout = 2, Rollout{MaxUnavailable: 1}
	require.NoError(t, d.UpdateDesired(t.Context(), shape))
	_, err = d.DriveUntilBlocked(benchNow.Add(2*time.Minute), &d.provider)
	require.NoError(t, err)
	require.Equal(t, StageEndpointKnown, n.stage)
	require.True(t, n.stageOverdue(d.clock.tick))
}

// The machine of an outdated node vanishes while the turns of its group are held back. The
// provider is asked about it nevertheless, and again after a failure.
func TestHeldTurnDelaysNoCheckOfTheMachine(t *testing.T) {
	w := itReady(t, Config{}, 3)
	w.d.state.group("w").desired.unchecked = true
	g := dtGroup("w", 3, "v2")
	g.Rollout.MaxUnavailable = 1
	w.update(g)
	for range 4 {
		w.list(5*time.Minute, w.machines[1:]...)
	}
	n := w.d.state.at("w", 0)
	require.Equal(t, LookupEndpoint, n.pending)

	w.answer(ClassAmbiguous)
	require.Equal(t, byCheck, n.heldBy)
	dtAudit(t, w.d)
	w.now = n.nextEffectAt.time()
	w.drive()
	require.Equal(t, LookupEndpoint, n.pending)

	w.answer(ClassLeaseLost)
	require.Equal(t, DestroyLease, n.pending)
	require.Equal(t, 2, w.countReady(), "the others still wait")
}

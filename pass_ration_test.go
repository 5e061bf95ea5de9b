package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// stuckCloud rents machines that never get an endpoint. It answers at once.
type stuckCloud struct {
	opExecutor
	driver             *ClusterDriver
	lookups, destroyed int
}

func (x *stuckCloud) Submit(e Effect) (bool, error) {
	answer := Completion{Operation: e.Operation, Kind: e.Kind}
	switch e.Kind {
	case CreateLease:
		answer.Lease = ProviderLeaseID(e.Key.Token())
	case LookupEndpoint:
		x.lookups++
	case DestroyLease:
		x.destroyed++
	}
	x.driver.Deliver(Observation{Kind: OperationCompleted, Node: e.Key.Node, Attempt: e.Key.Attempt, Completion: answer})
	return false, nil
}

func TestRationedNodesStillRunOutOfTime(t *testing.T) {
	const nodes = 1200
	d, err := NewClusterDriver(dtShape(1, dtGroup("w", nodes, "v1")), Config{})
	require.NoError(t, err)
	x, now := &stuckCloud{driver: d}, dtStart
	runUntil := func(end time.Duration) {
		for ; now.Sub(dtStart) < end; now = now.Add(time.Second) {
			d.TriggerIfDue(now)
			_, err := d.DriveUntilBlocked(now, x)
			require.NoError(t, err)
		}
	}
	runUntil(time.Minute)
	require.InDelta(t, nodes+nodes/2, x.lookups, 100, "a round takes two minutes")
	require.Contains(t, d.ExplainCluster(now).String(), "few look-ups find an endpoint yet")
	require.Empty(t, d.paces(), "nothing was throttled")
	runUntil(DefaultEndpointTimeout)
	require.Zero(t, x.destroyed)
	runUntil(DefaultEndpointTimeout + 3*time.Minute)
	require.Equal(t, nodes, x.destroyed)
}

// Metrics have one series for each provider and kind.
func TestPacesOfRegionsAreSummed(t *testing.T) {
	closed := Pace{Provider: "p", Operation: CreateLease, Waiting: 1, Refused: 2, ClosedUntil: dtStart}
	open := Pace{Provider: "p", Operation: CreateLease, PerSecond: 5, Waiting: 10, Refused: 20}
	other := Pace{Provider: "q", Operation: CreateLease, Refused: 1}
	require.Equal(t, []Pace{{Provider: "p", Operation: CreateLease, PerSecond: 5, Waiting: 11, Refused: 22}, other},
		addPace(addPace(addPace(nil, closed), other), open))
}

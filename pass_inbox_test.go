package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A burst comes out as it went in, whether or not its observations can be packed.
func TestInboxKeepsABurstWhole(t *testing.T) {
	ofAttempt := func(a NodeAttemptID) (fit, others []Observation) {
		done := func(c Completion) Observation {
			return Observation{Kind: OperationCompleted, Node: "w-0", Attempt: a, Completion: c}
		}
		id := OperationID{Attempt: a, Sequence: 3}
		fit = []Observation{
			done(Completion{Operation: id, Kind: CreateLease, Lease: "lease", Endpoint: &SSHEndpoint{Host: "host", Port: 22}}),
			done(Completion{Operation: id, Kind: StartBootstrap, Session: "session"}),
			{Kind: SwactorJoined, Node: "w-0", Attempt: a, Session: "session", Swactor: "agent"},
		}
		others = []Observation{
			done(Completion{Operation: id, Kind: CreateLease, Class: ClassAmbiguous, Message: "timeout"}),
			done(Completion{Operation: OperationID{Attempt: a + 1}, Kind: DestroyLease}),
			{Kind: BootstrapProgress, Node: "w-0", Attempt: a, StdoutSequence: 7},
			{Kind: LeaseEnds, Node: "w-0", Attempt: a, At: time.Unix(1, 0)},
			{Kind: MachinesListed, Listing: &Listing{}},
		}
		return fit, others
	}
	var b inbox
	var delivered []Observation
	for a := range NodeAttemptID(inboxBlock / 2) {
		fit, others := ofAttempt(a)
		for _, o := range fit {
			require.Nil(t, pack(&o).whole)
		}
		for _, o := range append(fit, others...) {
			b.put(&o)
			delivered = append(delivered, o)
		}
	}
	require.Len(t, b.burst, 3)
	require.Equal(t, delivered, b.list())

	b.empty()
	require.True(t, b.isEmpty())
	require.Empty(t, b.list())
}

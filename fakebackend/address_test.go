package fakebackend_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestDistinctAddresses(t *testing.T) {
	for distinct, want := range map[bool][]string{
		false: {"db-0.test", "start-1.db-0.test", "db-0.test", "start-1.db-0.test"},
		true:  {"attempt-7.db-0.test", "start-1.attempt-7.db-0.test", "attempt-8.db-0.test", "start-1.attempt-8.db-0.test"},
	} {
		var fake fakebackend.Stopper
		fake.Backend = fakebackend.New(fakebackend.Config{DistinctAddresses: distinct})
		var hosts []string
		for _, attempt := range []provisioning.NodeAttemptID{7, 8} {
			key := provisioning.ExternalKey{Run: "r", Node: "db-0", Attempt: attempt}
			made, err := fake.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
			require.NoError(t, err)
			lookUp := func() provisioning.SSHEndpoint {
				found, err := fake.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key, Lease: made.Lease})
				require.NoError(t, err)
				hosts = append(hosts, found.Endpoint.Host)
				return *found.Endpoint
			}
			_, err = fake.StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{Key: key, Lease: made.Lease, Endpoint: lookUp()})
			require.NoError(t, err)
			require.NoError(t, fake.StopMachine(t.Context(), provisioning.FollowRequest{Key: key, Lease: made.Lease}))
			require.NoError(t, fake.StartMachine(t.Context(), provisioning.FollowRequest{Key: key, Lease: made.Lease}))
			lookUp()
		}
		require.Equal(t, want, hosts)
	}
}

// This file checks how a provider copes with the mistakes of its users.

package providertest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// DestroysRecorded checks that a lease on record is destroyed after edit has changed its
// machine, for example its labels or its status. billed counts the machines.
func DestroysRecorded(t *testing.T, provider sshboot.Provider, shape provisioning.NodeShape, edit func(provisioning.ProviderLeaseID), billed func() int) {
	t.Helper()
	req, before := Request(shape), billed()
	made, err := provider.CreateLease(t.Context(), req)
	require.NoError(t, err)
	edit(made.Lease)
	require.Equal(t, before+1, billed())
	require.NoError(t, provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key, Spec: req.Spec, Lease: made.Lease, CreatesSent: 1}))
	require.Equal(t, before, billed())
}

// Mistake checks what a user sees if the provider refuses every create of a group, as with
// a wrong key, image, type or quota. The first three failures and Explain must show the
// provider's message, the failures must have the cause, and a teardown must end at once.
func Mistake(t *testing.T, provider sshboot.Provider, group provisioning.NodeGroupSpec, message string, cause provisioning.FailureCause) {
	t.Helper()
	type failure struct {
		line  string
		cause provisioning.FailureCause
	}
	failures := make(chan failure, 3)
	group.Count = 1
	cluster := Start(t, provisioning.ControllerConfig{
		Retry: provisioning.RetryPolicy{InitialDelay: 50 * time.Millisecond},
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventObserved && e.Class != provisioning.ClassNone && len(failures) < cap(failures) {
				failures <- failure{e.String(), e.Cause}
			}
		},
	}, provider, group, 0)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range cap(failures) {
		select {
		case f := <-failures:
			require.Contains(t, f.line, message)
			require.Equal(t, cause, f.cause, f.line)
		case <-ctx.Done():
			require.Fail(t, "the create was not refused three times", "%v", cluster.ExplainCluster())
		}
	}
	for { // while a call runs, Explain may speak only of that
		slot, _ := cluster.Explain(provisioning.NewLogicalNodeID(group.GroupID, 0))
		if strings.Contains(slot.String(), message) {
			break
		}
		require.NoError(t, sleep(ctx, 20*time.Millisecond), "Explain says: %v", slot)
	}
	require.NoError(t, cluster.Teardown(ctx))
}

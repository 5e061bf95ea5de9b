// This file tests the reconcile function of docs/embedding.md with calls that are slow or hang, and with a store that fails.

package recipes

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// slowProvider delays each create and destroy, unless the context of the call ends first.
type slowProvider struct {
	*fakebackend.Backend
	delay func(provisioning.LogicalNodeID) time.Duration
}

func (p slowProvider) wait(ctx context.Context, key provisioning.ExternalKey) error {
	select {
	case <-time.After(p.delay(key.Node)):
		return nil
	case <-ctx.Done():
		return provisioning.Ambiguous(ctx.Err())
	}
}

func (p slowProvider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if err := p.wait(ctx, req.Key); err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	return p.Backend.CreateLease(ctx, req)
}

func (p slowProvider) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if err := p.wait(ctx, req.Key); err != nil {
		return err
	}
	return p.Backend.DestroyLease(ctx, req)
}

// reconcileFor calls reconcile as the manual says, until the cluster has converged or the time is over.
func reconcileFor(t *testing.T, d time.Duration, backend provisioning.EffectBackend, store provisioning.Store, shape provisioning.ClusterShape) bool {
	for end := time.Now().Add(d); time.Now().Before(end); {
		converged, _, next, err := reconcile(t.Context(), backend, store, shape)
		if err != nil {
			require.ErrorIs(t, err, context.DeadlineExceeded)
			next = time.Now().Add(10 * time.Second)
		} else if converged {
			return true
		}
		require.False(t, next.IsZero(), "nothing is due")
		time.Sleep(time.Until(next))
	}
	return false
}

func TestReconcileGivesBackOtherMachinesWhileOneDestroyHangs(t *testing.T) {
	silenceLog(t)
	for _, stuck := range []provisioning.LogicalNodeID{"worker-0", "worker-2"} {
		synctest.Test(t, func(t *testing.T) {
			provider, store := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}
			require.True(t, reconcileFor(t, time.Minute, provider, store, workers(3, "v1")))

			delays := map[provisioning.LogicalNodeID]time.Duration{stuck: 24 * time.Hour}
			backend := slowProvider{provider, func(node provisioning.LogicalNodeID) time.Duration { return delays[node] }}
			require.False(t, reconcileFor(t, time.Hour, backend, store, workers(0, "v1")))
			require.Equal(t, []int{1, 1}, []int{provider.Live(stuck), provider.LiveTotal()})
		})
	}
}

// One after another, these creates would take longer than a call of reconcile may.
func TestReconcileCompletesAClusterWhoseCreatesAreSlow(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider := fakebackend.New(fakebackend.Config{})
		backend := slowProvider{provider, func(provisioning.LogicalNodeID) time.Duration { return 20 * time.Second }}
		converged := reconcileFor(t, 3*time.Hour, backend, &fakebackend.Store{}, workers(20, "v1"))
		require.True(t, converged, "%d machines are billed", provider.LiveTotal())
		require.Equal(t, 20, provider.LiveTotal())
	})
}

func TestReconcileReturnsTheErrorOfTheStore(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider, store, full := fakebackend.New(fakebackend.Config{ManualBootstrap: true}), &fakebackend.Store{}, errors.New("the disk is full")
		require.False(t, reconcileFor(t, time.Second, provider, store, workers(1, "v1")))
		store.Fail(full)
		_, _, _, err := reconcile(t.Context(), provider, store, workers(1, "v1"))
		require.ErrorIs(t, err, full)
	})
}

// A shape without groups keeps the stored one, so converged alone is no reason to remove the store.
func TestReconcileTellsWhenTheStoreMayGo(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider, store := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}
		billedAfter := func(shape provisioning.ClusterShape) int {
			converged, billed, _, err := reconcile(t.Context(), provider, store, shape)
			require.NoError(t, err)
			require.True(t, converged)
			require.Equal(t, provider.LiveTotal(), billed)
			return billed
		}
		require.Equal(t, 2, billedAfter(workers(2, "v1")))
		require.Equal(t, 2, billedAfter(provisioning.ClusterShape{}))
		require.Zero(t, billedAfter(workers(0, "v1")))
	})
}

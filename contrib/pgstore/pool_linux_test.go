package pgstore

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// An owner that does not know of its successor makes no claim and ends none.
func TestClaimsMoveWithTheStore(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	var leading sync.WaitGroup
	defer leading.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	start := func() *pool.Pool {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, JobsPerMachine: 2, MaxJobTime: time.Hour})
		require.NoError(t, err)
		store := Config{Pool: poolAt(t, s.port), Name: "fleet", Lease: 10 * time.Minute}
		config := jobs.Configure(provisioning.ControllerConfig{Backend: backend{}, StoreProbeInterval: -1,
			Shape: provisioning.ClusterShape{RunID: "a", Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}})
		leading.Go(func() { assert.NoError(t, Lead(ctx, store, config, nil)) })
		return jobs
	}
	old := start()
	first, err := old.Acquire(ctx, "job")
	require.NoError(t, err)
	require.EqualValues(t, 1, s.exec(`update provisioning_stores set expires = now()`))
	again, err := start().Acquire(ctx, "job")
	require.NoError(t, err)
	require.True(t, again.Key == first.Key && again.Resumed)

	require.True(t, old.Stats().Serving)
	_, err = old.Acquire(ctx, "late")
	require.ErrorIs(t, err, pool.ErrStopped)
	require.ErrorIs(t, first.Done(ctx), pool.ErrStopped)
	require.NoError(t, again.Done(ctx))
}

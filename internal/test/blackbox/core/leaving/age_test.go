package leaving_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestOldNodesAreReplacedWithinTheBudget(t *testing.T) {
	for _, count := range []int{1, 10} {
		g := group("w", count, recommended)
		g.Health.MaxAgeSeconds = 6 * 3600
		w := newWorld(t, g).up()
		w.watch()
		w.restart(4 * time.Hour)
		w.run(20 * time.Minute)
		require.Equal(t, count, w.rented("v1"))
		w.job("w-0", 50*time.Minute)
		w.run(160 * time.Minute)
		for i := range count {
			require.Equal(t, 2, w.Cloud.Created(slot(i)), slot(i))
		}
		require.Equal(t, count, w.fewest)
		require.Equal(t, count, w.Cloud.LiveTotal())
		w.expectNoJobKilled()
	}
}

func TestNewMaximumAgeIsPlannedAndPaused(t *testing.T) {
	w := newWorld(t, group("w", 4, provisioning.Rollout{MaxUnavailable: 1}))
	var plan provisioning.UpdatePlan
	w.Config.Guard = func(p provisioning.UpdatePlan) error { plan = p; return nil }
	w.up()
	require.NoError(t, w.c.Pause(t.Context()))
	w.setHealth(provisioning.Health{MaxAgeSeconds: 7200})
	require.Empty(t, plan.Replaces)
	w.setHealth(provisioning.Health{MaxAgeSeconds: 1800})
	require.Equal(t, 4, plan.InTurn)
	require.Contains(t, plan.String(), "health.maxAgeSeconds")
	w.run(time.Hour)
	require.Equal(t, 4, w.rented("v1"))

	w.job("w-0", 5*time.Minute)
	require.NoError(t, w.c.Resume(t.Context()))
	w.run(time.Minute)
	require.Contains(t, w.explain("w-0"), "maximum age")
	w.run(20 * time.Minute)
	require.Equal(t, 8, w.rented("v1"))
}

// A round takes longer than the maximum age, so the first slots are old again before the last
// have had their turn.
func TestOldestNodeGoesFirst(t *testing.T) {
	g := group("w", 40, recommended)
	g.Health.MaxAgeSeconds = 3600
	w := newWorld(t, g)
	w.start()
	w.run(3 * time.Hour)
	for i := range 41 {
		require.Greater(t, w.Cloud.Created(slot(i)), 1, slot(i))
	}
}

package rollouts_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestAGoodSpecReplacesEachMachineWithinTheBudget(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, allKinds, func(t *testing.T, w *cell) {
		w.start()
		w.deploy()
		for range 6 * 30 {
			w.Run(10 * time.Second)
			require.GreaterOrEqual(t, w.usable(), size, "a surge takes no machine away")
			require.LessOrEqual(t, len(w.Live()), size+2, "a stand-in, and a machine that is being destroyed")
		}
		w.requireAtRest(size)
		assert.LessOrEqual(t, w.rentals(), 2*size)
		assert.Zero(t, w.Saw(provisioning.EventAttemptFailed))
		w.Run(30 * time.Minute)
		_, onTrial := w.Controller().Fallback("w")
		assert.False(t, onTrial, "the new spec has become the fallback")
	})
}

// The world demands that no job is killed.
func TestARolloutOutlastsJobsAndCrashes(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, allKinds, func(t *testing.T, w *cell) {
		w.start()
		wait := w.runJobs(size/2, 20*time.Minute)
		w.Run(2 * time.Minute)
		require.Equal(t, size/2, count(w.old, func(h *jobworld.Host) bool { return len(h.Jobs) > 0 }), "old machines with a job")
		w.deploy()
		ctx, calm := context.WithTimeout(t.Context(), 20*time.Minute)
		defer calm()
		var crashes sync.WaitGroup
		crashes.Go(func() { w.Crash(ctx, 100, 5*time.Minute, 20*time.Second) })
		crashes.Wait()
		require.Greater(t, w.Crashes, 3)
		wait()
		w.Run(40 * time.Minute)
		w.requireAtRest(size)
		assert.Zero(t, w.Saw(provisioning.EventRolloutHalted))
	})
}

// requireHalt demands that the rollout halts without touching the old machines, and that jobs still run.
func (w *cell) requireHalt() {
	w.Run(time.Hour)
	require.Positive(w.T, w.Status().Halted, w.Controller().ExplainCluster())
	require.Contains(w.T, w.Log(), "RolloutHalted")
	w.requireAtRest(0)
	assert.Equal(w.T, w.old, w.Live())
	assert.LessOrEqual(w.T, w.rentals(), w.Group.Rollout.HaltAfter+1)

	w.runJobs(2*size, time.Minute)()
	assert.Zero(w.T, count(w.Hosts, func(h *jobworld.Host) bool { return w.isNew(h) && h.Uses > 0 }), "machines with the new spec that have had a job")
}

func TestASpecThatNeverBootsIsHalted(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, allKinds, func(t *testing.T, w *cell) {
		failed := w.failNew(provisioning.StartBootstrap, fakebackend.NoJoin())
		w.start()
		w.deploy()
		w.requireHalt()
		assert.Equal(t, w.Group.Rollout.HaltAfter, failed())
	})
}

func TestASpecThatTheProviderRefusesIsHalted(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, allKinds, func(t *testing.T, w *cell) {
		failed := w.failNew(provisioning.CreateLease, fakebackend.InvalidSpec())
		w.start()
		w.deploy()
		w.requireHalt()
		assert.Positive(t, failed())
	})
}

// A machine of a reserve is stopped before it could die, so only a job would show this flaw there.
func TestASpecWhoseAgentsDieYoungIsHalted(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, []kind{fixedGroup, warmPool, warmScaler}, func(t *testing.T, w *cell) {
		w.Group.Rollout.MinReadySeconds = 300
		w.Config.Retry.DrainTimeout = 10 * time.Minute // in a fixed group, a silent machine may have a job for so long
		died := 0
		w.OnUp = func(h *jobworld.Host) {
			if w.isNew(h) {
				w.After(2*time.Minute, func() { h.Cut, h.Hung, died = true, true, died+1 })
			}
		}
		w.start()
		w.deploy()
		w.Run(time.Hour)
		w.requireHalt()
		assert.Equal(t, w.Group.Rollout.HaltAfter, died)
	})
}

func TestARollbackEndsAHaltAndReplacesNothing(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, allKinds, func(t *testing.T, w *cell) {
		w.failNew(provisioning.StartBootstrap, fakebackend.NoJoin())
		w.start()
		good := w.Group
		w.deploy()
		w.Run(30 * time.Minute)
		require.Positive(t, w.Status().Halted)
		w.Deploy(func(g *provisioning.NodeGroupSpec) { g.Shape, g.Boot = good.Shape, good.Boot })
		w.Run(10 * time.Minute)
		assert.Zero(t, w.Status().Halted)
		assert.Equal(t, w.old, w.Live())
		assert.True(t, w.Controller().Status().Converged, w.Controller().ExplainCluster())
	})
}

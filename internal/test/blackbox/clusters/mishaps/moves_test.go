package mishaps_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

func (w *world) runPool(config pool.Config) *pool.Pool {
	config.Group = "w"
	jobs, err := pool.New(config)
	require.NoError(w.t, err)
	w.run(jobs.Configure, group("w", 0, "v1"))
	time.Sleep(5 * minute)
	return jobs
}

func (w *world) restorePool(store *fakebackend.Store, config pool.Config) *pool.Pool {
	w.stop()
	w.store = store
	jobs := w.runPool(config)
	require.NoError(w.t, w.controller.Claim(w.t.Context()))
	require.NoError(w.t, w.controller.Resume(w.t.Context()))
	return jobs
}

// firstJob returns the minutes until a job gets a machine.
func (w *world) firstJob(jobs *pool.Pool) int {
	began := time.Now()
	claim, err := jobs.Acquire(within(w.t, 100*hour), began.String())
	if assert.NoError(w.t, err) {
		assert.NoError(w.t, claim.Done(w.t.Context()))
	}
	w.t.Logf("the first job has waited for %v, and %d are billed", time.Since(began).Round(minute), w.cloud.LiveTotal())
	return int(time.Since(began).Minutes())
}

// The service is stopped while no job runs, and is moved by a fresh backup.
func TestAPoolThatIsMovedByABackupServesAtOnce(t *testing.T) {
	for _, jobTime := range []time.Duration{6 * hour, 24 * hour} {
		t.Run(jobTime.String(), func(t *testing.T) {
			play(t, func(w *world) {
				config := pool.Config{Max: 4, Warm: 4, MaxJobTime: jobTime}
				w.runPool(config)
				w.stop()
				assert.Less(w.t, w.firstJob(w.restorePool(w.store.Backup(), config)), 10)
			})
		})
	}
}

func TestARestoredPoolRepairsAHungMachine(t *testing.T) {
	play(t, func(w *world) {
		config := pool.Config{Max: 1, Warm: 1, MaxJobTime: 6 * hour}
		w.runPool(config)
		jobs := w.restorePool(w.store.Backup(), config)
		w.hang(true, w.live()...)
		time.Sleep(5 * minute)
		assert.Less(w.t, w.firstJob(jobs), 75)
	})
}

// The pool has no warm machines. Its last jobs end just before the move, and the next comes half an hour after it.
func TestAMovedPoolWithSpareMachinesServesAtOnce(t *testing.T) {
	play(t, func(w *world) {
		w.runPool(pool.Config{Max: 2, Warm: 2, MaxJobTime: 6 * hour})
		w.stop()
		before := w.live()
		jobs := w.restorePool(w.store.Backup(), pool.Config{Max: 2, MaxJobTime: 6 * hour})
		time.Sleep(30 * minute)
		w.t.Logf("%d are gone", w.gone(before))
		assert.Less(w.t, w.firstJob(jobs), 10)
		time.Sleep(7 * hour)
		assert.Zero(w.t, w.cloud.LiveTotal())
	})
}

// The first restore took the wrong backup. The second comes two hours later.
func TestASecondRestoreOfAPoolServesAtOnce(t *testing.T) {
	play(t, func(w *world) {
		config := pool.Config{Max: 4, Warm: 2, MaxJobTime: 6 * hour}
		w.runPool(config)
		wrong, right := w.store.Backup(), w.store.Backup()
		assert.Less(w.t, w.firstJob(w.restorePool(wrong, config)), 10)
		time.Sleep(2 * hour)
		assert.Less(w.t, w.firstJob(w.restorePool(right, config)), 10)
		time.Sleep(8 * hour)
		assert.Equal(w.t, 2, w.cloud.LiveTotal())
		assert.False(w.t, w.controller.Status().Paused)
	})
}

// The store of a pool in CI travels from job to job as a backup. The last job tears the idle pool down.
func TestARestoredIdlePoolIsTornDownAtOnce(t *testing.T) {
	play(t, func(w *world) {
		config := pool.Config{Max: 4, Warm: 4, MaxJobTime: 6 * hour}
		w.runPool(config)
		w.stop()
		w.restorePool(w.store.Backup(), config)
		began := time.Now()
		require.NoError(w.t, w.controller.Teardown(within(w.t, 30*hour)))
		w.t.Log(time.Since(began))
		assert.Less(w.t, time.Since(began), 10*minute)
	})
}

// One job of CI makes the cluster. Another gets the store as an artifact, in a directory of its own, and tears it down.
func TestACleanupJobAtAnotherPathHasToClaimTheMachines(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("w", 3, "v1"))
		time.Sleep(20 * minute)
		w.stop()
		w.store = w.store.CopyTo("/builds/runner-2/state.db")
		w.run(plain, group("w", 3, "v1"))
		time.Sleep(time.Second)
		require.ErrorIs(w.t, w.controller.Teardown(within(w.t, hour)), provisioning.ErrUnclaimed)
		require.Equal(w.t, 3, w.cloud.LiveTotal())
		require.NoError(w.t, w.controller.Claim(w.t.Context()))
		assert.NoError(w.t, w.controller.Teardown(within(w.t, hour)))
		assert.Zero(w.t, w.cloud.LiveTotal())
	})
}

func TestCIRunsWithAFinishedStoreAtNewPathsNeedNobody(t *testing.T) {
	play(t, func(w *world) {
		for i := range 3 {
			w.stop()
			w.store = w.store.CopyTo(fmt.Sprint("/builds/", i))
			w.run(func(c provisioning.ControllerConfig) provisioning.ControllerConfig {
				c.Shape.RunID = provisioning.RunID(fmt.Sprint("ci", i))
				return c
			}, group("w", 2, "v1"))
			assert.LessOrEqual(w.t, w.untilWorking(hour, 2), 5)
			w.t.Log(w.live())
			require.NoError(w.t, w.controller.Teardown(within(w.t, hour)))
		}
	})
}

// The second provider of a pool was down at the first start, so the attempts have jumped to the time in milliseconds.
func TestARestoreProtectsAJobAlsoAfterAStartWithoutLists(t *testing.T) {
	play(t, func(w *world) {
		spare := fakebackend.New(fakebackend.Config{})
		go spare.Run(w.t.Context())
		run := func() *pool.Pool {
			jobs, err := pool.New(pool.Config{Group: "w", Max: 2, Warm: 1, MaxJobTime: 3 * hour, MaxUses: 1})
			require.NoError(w.t, err)
			g := group("w", 0, "v1")
			g.Capacity.Alternatives = []provisioning.Alternative{{Name: "main", Provider: "main"}, {Name: "spare", Provider: "spare", Rank: 1}}
			w.run(func(c provisioning.ControllerConfig) provisioning.ControllerConfig {
				c.Backend = provisioning.ByProvider{"main": fakebackend.Drainer{Backend: w.cloud}, "spare": fakebackend.Drainer{Backend: spare}}
				return jobs.Configure(c)
			}, g)
			time.Sleep(15 * minute)
			return jobs
		}
		spare.FailLists(errors.New("the API is down"))
		jobs := run()
		spare.FailLists(nil)
		time.Sleep(2 * hour)
		backup := w.store.Backup()
		first, err := jobs.Acquire(within(w.t, hour), "first")
		require.NoError(w.t, err)
		w.t.Log(first.Key)
		w.stop()
		w.store = backup
		jobs = run()
		require.NoError(w.t, w.controller.Resume(w.t.Context()))
		second, err := jobs.Acquire(within(w.t, 5*hour), "second")
		require.NoError(w.t, err)
		assert.NotEqual(w.t, first.Key, second.Key, "two customers have one machine")
	})
}

package oldstores_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

func (w *world) runPool(store provisioning.Store, config pool.Config) (*pool.Pool, process) {
	config.Group = "w"
	jobs, err := pool.New(config)
	require.NoError(w.t, err)
	p := w.start(jobs.Configure(w.config(store, workers(0, "v1"))))
	time.Sleep(5 * time.Minute)
	return jobs, p
}

// restoreUnderAJob restores a backup that lacks the claim of a running job, and resumes.
func restoreUnderAJob(t *testing.T, w *world, config pool.Config, warm int) (first *pool.Claim, restored *pool.Pool) {
	store := new(fakebackend.Store)
	jobs, p := w.runPool(store, config)
	backup := store.Backup()
	first, err := jobs.Acquire(within(t, time.Hour), "first")
	require.NoError(t, err)
	p.stop()
	config.Warm = warm
	restored, p = w.runPool(backup, config)
	require.NoError(t, p.Resume(t.Context()))
	return first, restored
}

func TestARestoredPoolGivesNoUsedMachineToASecondCustomer(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		first, jobs := restoreUnderAJob(t, w, pool.Config{Max: 2, Warm: 1, MaxUses: 1, MaxJobTime: 3 * time.Hour}, 1)
		time.Sleep(time.Minute)
		second, err := jobs.Acquire(within(t, 5*time.Hour), "second")
		require.NoError(t, err)
		require.NotEqual(t, first.Key, second.Key)
	})
}

func TestARestoredPoolKeepsAMachineWhoseJobItCannotKnow(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		first, _ := restoreUnderAJob(t, w, pool.Config{Max: 1, Warm: 1, MaxJobTime: 3 * time.Hour}, 0)
		time.Sleep(2 * time.Hour)
		require.Equal(t, 1, w.LiveKey(first.Key), "the job may run for three hours")
		time.Sleep(2 * time.Hour)
		require.Zero(t, w.LiveTotal(), "the wait has an end")
	})
}

// Without a Lister, the store counts as old for as long as a machine of an earlier process lives.
func TestARestartLongAfterARestoreStallsNoPool(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		run := func(store provisioning.Store) (*pool.Pool, process) {
			jobs, err := pool.New(pool.Config{Group: "w", Max: 1, Warm: 1, MaxJobTime: 3 * time.Hour})
			require.NoError(t, err)
			config := w.config(store, workers(0, "v1"))
			config.Backend = w.Backend
			config.Shape.Groups = append(config.Shape.Groups, provisioning.NodeGroupSpec{GroupID: "fixed", Count: 1})
			p := w.start(jobs.Configure(config))
			time.Sleep(5 * time.Minute)
			return jobs, p
		}
		store := new(fakebackend.Store)
		_, p := run(store)
		p.stop()
		store = store.Backup()
		jobs, p := run(store)
		require.NoError(t, p.Resume(t.Context()))
		claim, err := jobs.Acquire(within(t, 4*time.Hour), "a")
		require.NoError(t, err)
		require.NoError(t, claim.Done(t.Context()))
		time.Sleep(24 * time.Hour)
		p.stop()

		jobs, _ = run(store)
		again, err := jobs.Acquire(within(t, time.Second), "b")
		require.NoError(t, err)
		require.Equal(t, claim.Key, again.Key)
	})
}

func TestAPersonCanEndTheWaitOfARestoredPool(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		config := pool.Config{Max: 1, Warm: 1, MaxJobTime: 3 * time.Hour}
		store := new(fakebackend.Store)
		_, p := w.runPool(store, config)
		p.stop()
		jobs, p := w.runPool(store.Backup(), config)
		require.NoError(t, p.Resume(t.Context()))
		time.Sleep(time.Minute)
		require.True(t, p.Lost(w.Machines()[0].Key.Token(), "it has no job"))
		_, err := jobs.Acquire(within(t, 5*time.Minute), "a")
		require.NoError(t, err)
	})
}

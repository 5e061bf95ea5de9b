// This file tests machines that the store does not know.

package leaving_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The service has moved to another host. The old process still runs and reaches the provider, but
// not its store. It must leave the machines of the new one alone.
//
// After https://github.com/gardener/machine-controller-manager/issues/718
func TestOldLeaderWithoutItsStore(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	old, oldStore := w.c, w.Store
	w.Store = w.backup()
	oldStore.Fail(errors.New("unreachable"))
	w.start()
	w.setImage("v2")
	w.run(time.Hour)
	w.c = old
	w.watch()
	w.run(6 * time.Hour)
	assert.True(t, w.fewest == 3 && w.serving("v2") == 3 && w.Cloud.LiveTotal() == 3, "fewest %d, machines %d", w.fewest, w.Cloud.LiveTotal())
}

// The backup is from before a rollout. The service is started with it and with the current shape.
// All 20 machines are healthy and as desired. Resume must not kill their jobs.
//
// After https://github.com/kubernetes-sigs/cluster-api/issues/5957
func TestRestoreAfterARollout(t *testing.T) {
	w := newWorld(t, group("w", 20, recommended)).up()
	backup := w.backup()
	w.setImage("v2")
	w.run(3 * time.Hour)
	w.Config.Shape.Groups = w.c.Shape().Groups
	w.stop()
	w.Store = backup
	w.start()
	w.run(30 * time.Minute)
	require.True(t, w.serving("v2") == 20, "the machines are kept until Resume")
	for i := range 20 {
		w.job(slot(i), 20*time.Minute)
	}
	w.watch()
	require.NoError(t, w.c.Resume(t.Context()))
	w.run(time.Minute)
	took := w.until(day, func() bool { return w.serving("") >= 20 })
	w.expectNoJobKilled()
	assert.True(t, w.fewest >= 19, "fewest that worked: %d of 20; complete again after %v", w.fewest, took+time.Minute)
}

// The operator pauses, takes a backup, restores it elsewhere and resumes. Nothing has changed
// meanwhile, so every machine stays.
//
// After https://github.com/kubernetes-sigs/cluster-api/issues/3770
func TestRestoreOfAPausedBackup(t *testing.T) {
	w := newWorld(t, group("w", 9, recommended)).up()
	require.NoError(t, w.c.PauseAll(t.Context()))
	w.Store = w.backup()
	w.stop()
	w.watch()
	w.run(day)
	w.start()
	require.NoError(t, w.c.Resume(t.Context()))
	w.run(time.Hour)
	assert.True(t, w.fewest == 9 && w.rented("v1") == 9 && w.c.Status().Converged, "fewest %d, rented %d", w.fewest, w.rented("v1"))
}

// A create has made two machines. The second one never got an agent, so it has no work. With a
// Store it has to be destroyed, and the first has to stay.
//
// After https://github.com/kubernetes-retired/cluster-api-provider-packet/issues/172
func TestSecondMachine(t *testing.T) { secondMachine(t, 0) }

func TestSecondMachineWithOverlap(t *testing.T) { secondMachine(t, time.Second) }

func secondMachine(t *testing.T, overlap time.Duration) {
	w := newWorld(t, group("w", 1, recommended))
	w.Config.Overlap = overlap
	w.Cloud.Script("w-0", provisioning.CreateLease, fakebackend.Ambiguous())
	w.start()
	w.run(15 * time.Minute)
	first := w.Cloud.Machines()[0]
	w.Cloud.Add(first.Key) // the create without an answer takes effect
	w.run(day)
	assert.True(t, w.Cloud.LiveTotal() == 1 && w.Cloud.Machines()[0].Lease == first.Lease, "%d machines are billed after a day; Strangers: %d", w.Cloud.LiveTotal(), w.c.Status().Strangers)
}

// The slot of an orphan is sold out, so the orphan does its work for an hour.
func TestOrphanWaitsForItsSlot(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended)).up()
	m := w.in("w-0")
	w.Store = new(fakebackend.Store)
	var journal bytes.Buffer
	w.Config.FirstAttempt, w.Config.Journal = 1000, &journal
	w.restart(0)
	w.run(3 * time.Hour)
	require.True(t, w.c.Status().Paused, "FirstAttempt does not hide that the store is new")
	w.OnCall = failing(provisioning.CreateLease, "", fakebackend.OutOfCapacity())
	require.NoError(t, w.c.Resume(t.Context()))
	w.run(59 * time.Minute)
	assert.Contains(t, w.explain("/orphans-0"), "waits for the slot whose work the orphan may do")
	w.job("w-0", 30*time.Minute)
	w.Cloud.Script("w-0", provisioning.LookupEndpoint, fakebackend.NotReady(), fakebackend.Error())
	w.run(35 * time.Minute)
	assert.False(t, w.exists(m))
	w.expectNoJobKilled()

	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	assert.NoError(t, report.Difference)
}

// Two services have the same RunID and a store each. The first has no nodes any more, but still
// runs. It must not destroy the machines of the second again and again.
func TestOtherServiceWithTheSameRunID(t *testing.T) {
	for _, tornDown := range []bool{false, true} {
		w := newWorld(t, group("w", 20, recommended)).up()
		if w.setCount("w", 0); tornDown {
			w.tearDown(time.Hour)
			w.Config.FirstAttempt = 1000
		}
		w.run(time.Hour)
		first := w.c
		w.Store, w.Config.Shape.Groups = new(fakebackend.Store), []provisioning.NodeGroupSpec{group("b", 5, recommended)}
		w.start()
		second := w.c
		for range day / (2 * time.Minute) {
			for _, w.c = range []*provisioning.Controller{first, second} {
				w.run(time.Minute)
			}
		}
		assert.LessOrEqual(t, w.rented("v1"), 20+5+5)
		assert.True(t, first.Status().Paused)
		assert.True(t, second.Status().Converged)
	}
}

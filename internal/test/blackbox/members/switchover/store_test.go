// This file has stories in which the store forgets a switchover, or the group has no slot for a while.

package switchover_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/verify"
)

// adoptAgain loses the store, and takes the cluster back as the manual says.
func (w *world) adoptAgain(groups clusters.Groups) {
	run, adopted := w.cluster("a").RunID, make(chan error, 1)
	w.Restore(nil)
	go func() { adopted <- w.Adopt(w.Process, "a", run, clusters.Spec{Groups: groups}) }()
	w.run(3 * time.Minute)
	require.NoError(w.T, <-adopted)
	require.NoError(w.T, w.cluster("a").Controller.Resume(w.Process))
}

// The backup knows both machines, so nothing shows that it is old.
func TestABackupFromTheCopyKeepsTheNewPrimary(t *testing.T) {
	verify.Slow(t)
	for _, at := range []step{boots, copies, caughtUp} {
		play(t, "taken when "+string(at), 1, func(t *testing.T, w *world) {
			w.put(1, "v2")
			_, successor := w.advanceTo(at)
			backup := w.Backup()
			w.advanceTo(promoted)
			require.NoError(t, w.cluster("a").Controller.PauseAll(w.Process)) // only so that the old member is sure to run still
			w.run(time.Minute)
			w.Cut(func(k key) bool { return k == successor.key })
			w.Restore(backup)
			w.run(time.Hour)
			w.Cut(nil)
			w.run(10 * time.Minute)
			assert.Zero(t, w.lost("a"), w.describe("a"))
		})
	}
}

func TestAdoptFinishesASwitchover(t *testing.T) {
	verify.Slow(t)
	for _, at := range []step{copies, promoted} {
		play(t, string(at), 1, func(t *testing.T, w *world) {
			w.put(1, "v2")
			w.advanceTo(at)
			w.adoptAgain(spec(1, "v2"))
			assert.True(t, w.until(30*time.Minute, func() bool { return w.isDone("a", 1, "v2") }), w.describe("a"))
			assert.Zero(t, w.lost("a"))
		})
	}
}

func TestClientsGetThePrimary(t *testing.T) {
	verify.Slow(t)
	play(t, "a backup from the copy is restored after the old member has stopped", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		_, successor := w.advanceTo(copies)
		backup := w.Backup()
		w.advanceTo(stopped)
		w.Restore(backup)
		w.put(1, "v3")
		w.run(30 * time.Minute)
		assert.NotEmpty(t, w.listedUp(), "%v is the primary and reports\n%s", successor.key, w.describe("a"))
	})
	play(t, "a count of 0 during the copy", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		old, _ := w.advanceTo(copies)
		w.put(0, "v2")
		w.run(10 * time.Minute)
		assert.Equal(t, []key{old.key}, w.listedUp(), w.describe("a"))
	})
}

// In each of these stories, the member is in db-1 when the controller begins to fill db-0.
func TestAMemberStaysInItsSlot(t *testing.T) {
	verify.Slow(t)
	for name, forget := range map[string]func(w *world, backup []provisioning.Record){
		"its count is 0 for a while": func(w *world, _ []provisioning.Record) {
			w.put(0, "v2")
			w.run(time.Minute)
			w.restartService(time.Minute)
			w.put(1, "v2")
		},
		"it is adopted": func(w *world, _ []provisioning.Record) { w.adoptAgain(spec(1, "v2")) },
		"a backup from before its switchover is restored": func(w *world, backup []provisioning.Record) {
			w.Restore(backup)
			w.put(1, "v2")
			w.run(time.Minute)
			require.NoError(w.T, w.cluster("a").Controller.Resume(w.Process))
		},
	} {
		play(t, name, 1, func(t *testing.T, w *world) {
			backup := w.Backup()
			w.put(1, "v2")
			w.reach("a", 1, "v2")
			member := w.living("a")
			forget(w, backup)
			w.run(30 * time.Minute)
			w.reach("a", 1, "v2")
			assert.Equal(t, member, w.living("a"))
			assert.Len(t, w.db("a").servers, 2)
		})
	}
	play(t, "its count is 0 during the hand-over", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		_, successor := w.advanceTo(fenced)
		w.put(0, "v2")
		w.restartService(time.Minute)
		w.run(time.Minute)
		w.put(1, "v2")
		w.run(30 * time.Minute)
		w.reach("a", 1, "v2")
		assert.Equal(t, []*server{successor}, w.living("a"))
		assert.Zero(t, w.lost("a"))
	})
}

// The backup has a successor that was dropped, so the primary is not taken back at once. A list without it would make the old
// member promote itself.
func TestNoListLacksAForgottenPrimary(t *testing.T) {
	verify.Slow(t)
	play(t, "after the promotion", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		w.advanceTo(boots)
		w.run(time.Second)
		backup := w.Backup()
		w.put(1, "v3")
		require.True(t, w.until(time.Hour, func() bool { return w.Cloud.Created("db-1") == 2 }))
		w.advanceTo(promoted)
		w.Restore(backup)
		w.put(1, "v3")
		w.run(3 * time.Minute)
		require.NoError(t, w.cluster("a").Controller.Resume(w.Process))
		w.reach("a", 1, "v3")
		assert.Zero(t, w.lost("a"))
	})
}

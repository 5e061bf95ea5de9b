// These tests put an old store back.

package copies_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

var backups = map[string]func(*fakebackend.Store) *fakebackend.Store{"a backup": (*fakebackend.Store).Backup, "a snapshot": (*fakebackend.Store).Snapshot}

// outliveBackup returns a backup after which a cluster was deleted, a job has ended, and a server was replaced.
func (w *world) outliveBackup(backUp func(*fakebackend.Store) *fakebackend.Store) *fakebackend.Store {
	w.begin(map[string]clusters.Groups{"gone": headAndWorkers(3), "job": job(1, "30m"), "same": database(3), "changed": servers(1)})
	backup := backUp(w.store())
	require.NoError(w.T, w.Delete(w.Process, "gone"))
	w.Cloud.Remove("app-0")
	time.Sleep(time.Hour)
	return backup
}

func TestAnUnattendedRestoreRepeatsNoOldOrder(t *testing.T) {
	for name, backUp := range backups {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				backup := w.outliveBackup(backUp)
				rentals := w.rentals.Load()
				w.restartOn(backup)
				pages, reasons := make(map[string]int), make(map[string]condition.Reason)
				for began := time.Now(); time.Since(began) < time.Hour; time.Sleep(10 * time.Second) {
					for name, c := range w.Conditions() {
						if c.State == condition.Blocked && reasons[name] != c.Reason {
							require.Greater(t, time.Since(began), time.Minute, "%s: %s", name, c.Message)
							pages[name]++
							reasons[name] = c.Reason
						}
						for _, r := range c.Remedies {
							require.False(t, r.Erases, c.Message)
						}
					}
				}
				require.Equal(t, map[string]int{"gone": 1, "job": 1, "changed": 1}, pages)
				require.Equal(t, provisioning.HeldOutdated, holdOf(t, w.Manager, "gone"))

				w.Start() // the evidence is stored
				time.Sleep(time.Hour)
				require.Equal(t, rentals, w.rentals.Load())
				require.EqualValues(t, 1, w.jobs.Load())

				w.Cloud.Remove("db-1") // the cluster that is as stored needs nobody
				time.Sleep(time.Hour)
				require.Equal(t, rentals+1, w.rentals.Load(), "the machines that only the backup has call for no witness")
				require.Equal(t, condition.Ready, get(t, w.Manager, "same").Condition.State)
			})
		})
	}
}

// Only one cluster can find the evidence, and only once. The others have to learn of it wherever the process ends.
func TestTheEvidenceOfAnOldStoreOutlastsAKillAtAnyRecord(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		backup := w.outliveBackup((*fakebackend.Store).Snapshot)
		for step := 1; ; step++ {
			w.stop()
			hasFailed := w.Disk.FailIn(step, true)
			w.restartOn(backup.Snapshot())
			time.Sleep(time.Second)
			if !hasFailed() {
				require.Greater(t, step, 10)
				return
			}
			w.Start()
			time.Sleep(time.Second)
			require.NotEmpty(t, holdOf(t, w.Manager, "gone"), "after a kill at step %d", step)
		}
	})
}

func TestResumeEndsARestoreAndLaterRestartsAreOrdinary(t *testing.T) {
	for name, backUp := range backups {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.restartOn(w.outliveBackup(backUp))
				time.Sleep(5 * time.Minute)
				require.True(t, core.Root.Doubts(get(t, w.Manager, "changed").Controller).MayBeOld)
				require.NoError(t, w.Delete(w.Process, "job"))
				w.put("changed", servers(1))
				require.NoError(t, w.Resume(within(t, time.Minute)))
				require.False(t, get(t, w.Manager, "changed").Controller.Status().Paused)
				require.Equal(t, provisioning.HeldOutdated, holdOf(t, w.Manager, "gone"), "nobody has said that it is still wanted")
				require.NoError(t, w.Delete(w.Process, "gone"))
				time.Sleep(2 * time.Hour)
				require.Equal(t, []string{"changed", "same"}, w.Names())

				for range 2 {
					w.stop()
					w.Cloud.Remove("db-1")
					w.Start()
					for _, name := range w.Names() {
						require.Empty(t, holdOf(t, w.Manager, name), name)
						require.False(t, core.Root.Doubts(get(t, w.Manager, name).Controller).MayBeOld, name)
					}
					time.Sleep(time.Hour)
					requireAllReady(t, w.Manager)
					require.Equal(t, 4, w.Cloud.LiveTotal())
				}
				w.restartOn(w.store().Backup())
				require.True(t, core.Root.Doubts(get(t, w.Manager, "same").Controller).MayBeOld, "a backup of the restored store")
			})
		})
	}
}

func TestResumeKeepsThePauseOfAPerson(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"ray": headAndWorkers(3)})
		backup := w.store().Backup()
		w.put("ray", headAndWorkers(4))
		time.Sleep(10 * time.Minute)
		machines := w.Cloud.Machines()
		w.restartOn(backup)
		require.NoError(t, get(t, w.Manager, "ray").Controller.Pause(t.Context()))
		time.Sleep(time.Minute)

		w.Start()
		w.put("ray", headAndWorkers(4))
		require.NoError(t, w.Resume(t.Context()))
		time.Sleep(2 * time.Hour)
		require.Equal(t, machines, w.Cloud.Machines())
		status := get(t, w.Manager, "ray").Controller.Status()
		require.True(t, status.Paused)
		require.Empty(t, status.PauseReason)
	})
}

// The power cut that has cost the store has also switched all members off. The service restarts once more before the power
// returns, and one member stays dead.
func TestRepairsGoOnAfterARestoreInAPowerCut(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"db": database(3)})
		machines, run := w.Cloud.Machines(), get(t, w.Manager, "db").RunID
		w.stop()
		for _, m := range machines {
			w.Machines.PowerOff(m.Key)
		}
		w.restartOn(w.store().Backup())
		require.NoError(t, w.Adopt(t.Context(), "db", run, clusters.Spec{Groups: database(3)}))
		require.ErrorIs(t, w.Resume(within(t, 10*time.Minute)), provisioning.ErrUnclaimed)

		w.Start()
		time.Sleep(time.Hour)
		w.Machines.PowerOn(machines[0].Key)
		w.Machines.PowerOn(machines[1].Key)
		time.Sleep(2 * time.Hour)
		requireAllReady(t, w.Manager)
		require.True(t, w.exists(machines[:2]...))
		require.False(t, w.exists(machines[2]))
	})
}

// Adopt gets an older run of the same name from a stale table of the user, while the provider's lists are empty.
func TestAdoptDeletesNoStoredRun(t *testing.T) {
	for name, backUp := range backups {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.begin(map[string]clusters.Groups{"db": database(1)})
				older, olderRun := w.Cloud.Machines()[0], get(t, w.Manager, "db").RunID
				w.Machines.PowerOff(older.Key)
				w.restartOn(new(fakebackend.Store))
				w.put("db", database(1))
				time.Sleep(10 * time.Minute)
				machines := w.Cloud.Machines()
				require.Len(t, machines, 2)

				w.Machines.PowerOn(older.Key)
				w.Provider = &laggingList{Provider: w.Provider, until: time.Now().Add(time.Minute)}
				w.restartOn(backUp(w.store()))
				time.Sleep(30 * time.Second)
				require.ErrorIs(t, w.Adopt(t.Context(), "db", olderRun, clusters.Spec{Groups: database(1)}), clusters.ErrNotAdoptable)
				time.Sleep(time.Hour)
				require.True(t, w.exists(machines...))
			})
		})
	}
}

func TestAdoptWorksBeforeRun(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"stored": database(1)})
		backup := w.store().Backup()
		w.put("forgotten", database(3))
		time.Sleep(10 * time.Minute)
		machines := w.Cloud.Machines()
		w.stop()

		s := w.open(backup, clusterworld.Home, nil)
		w.Machines.Connect(s.handler)
		for _, name := range w.Names() {
			c := get(t, w.Manager, name)
			require.NoError(t, s.Adopt(t.Context(), name, c.RunID, c.Spec))
		}
		s.run()
		require.NoError(t, s.Resume(within(t, 5*time.Minute)))
		time.Sleep(time.Hour)
		requireAllReady(t, s.Manager)
		require.Equal(t, machines, w.Cloud.Machines())
	})
}

// The quorum has taken its members back under the image of the backup. The next process gets the latest Spec before its first pass.
func TestASpecBeforeRunCorrectsWhatWasPresumed(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		patched := database(3)
		db := patched["db"]
		db.Machines.Shape.Image = "patched"
		patched["db"] = db
		w.begin(map[string]clusters.Groups{"db": database(3)})
		backup := w.store().Backup()
		w.Reach("db", patched, 3)
		machines := w.Cloud.Machines()
		w.restartOn(backup)
		time.Sleep(time.Minute)
		w.stop()

		s := w.open(backup, clusterworld.Home, nil)
		w.Machines.Connect(s.handler)
		require.NoError(t, s.Apply(t.Context(), "db", clusters.Spec{Groups: patched}))
		s.run()
		require.NoError(t, s.Resume(within(t, 5*time.Minute)))
		time.Sleep(30 * time.Minute)
		require.Equal(t, machines, w.Cloud.Machines())
		requireAllReady(t, s.Manager)
	})
}

// The caller repeats an Apply only after an error, so a success has to outlast the process.
func TestAnApplyEndsASuspicionForGood(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		snapshot := w.outliveBackup((*fakebackend.Store).Snapshot)
		w.Disk.Latency = 10 * time.Millisecond
		w.restartOn(snapshot)
		time.Sleep(5 * time.Minute)
		require.Equal(t, provisioning.HeldOutdated, holdOf(t, w.Manager, "gone"))

		w.put("gone", headAndWorkers(3))
		w.restartOn(w.store().Snapshot()) // as after kill -9
		time.Sleep(5 * time.Minute)
		require.Empty(t, holdOf(t, w.Manager, "gone"))
	})
}

// The backup has a witness in a cluster that has been deleted since. That cluster stays held, and so never destroys it.
func TestTheWitnessOfAHeldClusterBlocksNoOther(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"a": servers(1), "b": servers(1)})
		w.Cut(func(provisioning.ExternalKey) bool { return true })
		time.Sleep(6 * time.Minute)
		require.Equal(t, 3, w.Cloud.LiveTotal())
		backup := w.store().Backup()
		gone, kept := "a", "b"
		if len(get(t, w.Manager, kept).Controller.Billed()) == 2 {
			gone, kept = kept, gone
		}
		w.Cut(nil)
		time.Sleep(10 * time.Minute)
		require.NoError(t, w.Delete(w.Process, gone))
		time.Sleep(10 * time.Minute)

		w.restartOn(backup)
		time.Sleep(time.Hour)
		require.Empty(t, holdOf(t, w.Manager, kept))
		frozen := w.Cloud.Machines()
		require.Len(t, frozen, 1)
		w.setSilent(frozen, true)
		time.Sleep(90 * time.Minute) // the drain of a silent server takes an hour
		require.False(t, w.exists(frozen...))
	})
}

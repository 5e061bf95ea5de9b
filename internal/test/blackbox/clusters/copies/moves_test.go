// These tests are ordinary events in the life of a service, after which no hold may last.

package copies_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/phonehome"
)

func TestAPlannedMoveIsShort(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"db": database(3)})
		for _, move := range []func() *fakebackend.Store{w.store().Backup, func() *fakebackend.Store { return w.store().CopyTo("elsewhere") }} {
			w.restartOn(move())
			require.Equal(t, provisioning.HeldListening, holdOf(t, w.Manager, "db"))
			time.Sleep(35 * time.Second)
			require.Empty(t, holdOf(t, w.Manager, "db"))
			time.Sleep(time.Minute)
			requireAllReady(t, w.Manager)
		}
	})
}

// unplaced is a store that does not tell its place, like all stores of earlier releases.
type unplaced struct{ provisioning.Store }

// No machine reports in any of these starts, so a hold could not end.
func TestARestartIsNotHeld(t *testing.T) {
	rotated := otherSecret
	rotated.OldSecrets = [][]byte{clusterworld.Home.Secret}
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"app": servers(1)})
		w.stop()
		for _, c := range []struct {
			name  string
			store provisioning.Store
			home  phonehome.Config
			wrap  func(*phonehome.Backend) provisioning.EffectBackend
		}{
			{"nothing has changed", w.store(), clusterworld.Home, nil},
			{"the backend has got a wrapper", w.store(), clusterworld.Home, hide},
			{"the store has got a wrapper", unplaced{w.store()}, clusterworld.Home, nil},
			{"the secret is rotated", w.store(), rotated, nil},
			{"the old secret is dropped", w.store(), otherSecret, nil},
		} {
			s := w.serve(c.store, c.home, c.wrap)
			for range 3 {
				require.Empty(t, holdOf(t, s.Manager, "app"), c.name)
				require.False(t, core.Root.Doubts(get(t, s.Manager, "app").Controller).MayBeOld, c.name)
				time.Sleep(time.Second)
			}
			s.stop()
		}
	})
}

func TestAStoreThatTellsItsPlaceForTheFirstTimeIsNotHeld(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store).Backup()
		before := w.serve(unplaced{store}, clusterworld.Home, nil)
		w.Machines.Connect(before.handler)
		require.NoError(t, before.Apply(t.Context(), "app", clusters.Spec{Groups: servers(1)}))
		time.Sleep(time.Minute)
		before.stop()

		w.restartOn(store)
		require.Empty(t, holdOf(t, w.Manager, "app"))
		synctest.Wait()
		w.restartOn(store.Backup())
		require.Equal(t, provisioning.HeldListening, holdOf(t, w.Manager, "app"))
	})
}

// The one and only store has another path after each deploy, as in the directory of a release.
func TestADeployToAnotherPathStopsNothing(t *testing.T) {
	preemptAll := func(w *world) {
		for _, m := range w.Cloud.Machines() {
			w.Machines.PowerOff(m.Key)
			w.Cloud.Remove(m.Key.Node)
		}
	}
	preemptOne := func(w *world) {
		w.Machines.PowerOff(w.Cloud.Machines()[0].Key)
		w.Cloud.Remove("app-0")
	}
	switchOff := func(w *world) {
		for _, m := range w.Cloud.Machines() {
			w.Machines.PowerOff(m.Key)
		}
	}
	for name, c := range map[string]struct {
		before, after clusters.Groups
		isSoldOut     bool // until the deploy
		between       func(*world)
		billed        int
	}{
		"nothing else happens":          {before: servers(3), after: servers(3), billed: 3},
		"the deploy raises a count":     {before: servers(3), after: servers(4), billed: 4},
		"a machine is preempted":        {before: servers(3), after: servers(3), between: preemptOne, billed: 3},
		"the only machine is preempted": {before: servers(1), after: servers(1), between: preemptAll, billed: 1},
		"all machines are off":          {before: servers(2), after: servers(2), between: switchOff, billed: 2},
		"the slots are sold out":        {before: servers(3), after: servers(3), isSoldOut: true, billed: 3},
		"a job ends":                    {before: job(4, "11m"), after: job(4, "11m")},
		"the fleet is at zero":          {before: servers(0), after: servers(2), billed: 2},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.soldOut.Store(c.isSoldOut)
				w.begin(map[string]clusters.Groups{"c": c.before})
				w.stop()
				w.soldOut.Store(false)
				if c.between != nil {
					c.between(w)
				}
				time.Sleep(3 * time.Minute)
				w.restartOn(w.store().CopyTo("release-2"))
				w.put("c", c.after)
				time.Sleep(20 * time.Minute)
				require.Empty(t, holdOf(t, w.Manager, "c"))
				require.False(t, core.Root.Doubts(get(t, w.Manager, "c").Controller).MayBeOld)
				time.Sleep(90 * time.Minute)
				require.Equal(t, c.billed, w.Cloud.LiveTotal())
				requireAllReady(t, w.Manager)
			})
		})
	}
}

// A held cluster destroys no orphan, so it cannot find out in that way that one is gone.
func TestAnOrphanThatIsGoneHoldsNoDeploy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"c": servers(0)})
		snapshot := w.store().Snapshot()
		w.put("c", servers(1))
		time.Sleep(time.Minute)
		w.restartOn(snapshot)
		w.put("c", servers(0))
		time.Sleep(20 * time.Minute)
		require.Equal(t, 1, get(t, w.Manager, "c").Controller.Status().Orphans)

		w.stop()
		w.Machines.PowerOff(w.Cloud.Machines()[0].Key)
		w.Cloud.Remove("app-0")
		w.restartOn(w.store().CopyTo("release-2"))
		time.Sleep(20 * time.Minute)
		require.Empty(t, holdOf(t, w.Manager, "c"))
	})
}

// The lists fail for two hours after a planned move, and the only server of one cluster hangs.
func TestAMomentsTroubleStopsNoRepair(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"db": database(3), "lone": servers(1)})
		hung := get(t, w.Manager, "lone").Controller.Billed()[0].Key
		w.stop()
		w.Machines.SetSilent(hung, true)
		w.Cloud.FailLists(context.DeadlineExceeded)
		w.restartOn(w.store().Backup())
		w.put("lone", servers(1))
		err := w.Resume(within(t, time.Minute))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, `cluster "lone"`)

		time.Sleep(2 * time.Hour)
		w.Cloud.FailLists(nil)
		time.Sleep(90 * time.Minute) // the drain of a silent server takes an hour
		require.Zero(t, w.Cloud.LiveKey(hung))
		requireAllReady(t, w.Manager)
	})
}

// The process ends when one cluster has stored its new origin, and the other has not. The machine of that other one hangs.
func TestAProofOutlastsTheProcessThatHasFoundIt(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"heard": servers(1), "lone": servers(1)})
		w.Machines.SetSilent(get(t, w.Manager, "lone").Controller.Billed()[0].Key, true)
		w.stop()
		before := w.store().CopyTo("release-2")
		w.restartOn(before.Snapshot())
		time.Sleep(time.Minute)
		w.stop()
		for r, err := range before.Load(t.Context()) {
			if require.NoError(t, err); r.Key == "cluster/lone/run/shape" {
				require.NoError(t, w.store().Commit(t.Context(), []provisioning.Record{r}))
			}
		}
		require.Contains(t, w.Keys("cluster/lone/"), "cluster/lone/run/shape")

		w.Start()
		time.Sleep(time.Second)
		require.Empty(t, holdOf(t, w.Manager, "lone"))
	})
}

// A laptop or a CI job has the same store, and another tunnel or secret in each run.
func TestADeletionBehindANewHomeNeedsAClaim(t *testing.T) {
	for name, home := range map[string]phonehome.Config{"URL": otherURL, "secret": otherSecret} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.begin(map[string]clusters.Groups{"c": servers(3)})
				w.stop()
				s := w.serve(w.store(), home, nil)
				began := time.Now()
				err := s.Delete(t.Context(), "c")
				require.ErrorIs(t, err, provisioning.ErrUnclaimed)
				require.ErrorContains(t, err, "Claim")
				require.NotErrorIs(t, err, provisioning.ErrStore)
				require.Zero(t, time.Since(began))
				require.False(t, get(t, s.Manager, "c").Deleting)

				require.NoError(t, s.Claim(t.Context()))
				s.stop()
				s = w.serve(w.store(), home, nil) // the claim is stored
				require.NoError(t, s.Delete(t.Context(), "c"))
				_, err = s.Wait(within(t, 6*time.Hour), "c")
				require.ErrorIs(t, err, clusters.ErrNotFound)
				require.Zero(t, w.Cloud.LiveTotal())
			})
		})
	}
}

func TestAHoldEndsWhenTheOldAddressIsBack(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"db": database(3), "ray": headAndWorkers(2), "job": job(1, "9h")})
		machines := w.Cloud.Machines()
		w.stop()
		mistyped := w.serve(w.store(), otherURL, nil)
		time.Sleep(2 * time.Hour)
		mistyped.stop()

		w.Start()
		require.Empty(t, holdOf(t, w.Manager, "db"))
		time.Sleep(90 * time.Minute)
		require.Equal(t, machines, w.Cloud.Machines())
		require.EqualValues(t, 1, w.jobs.Load())
	})
}

// The service has moved, and its address follows only later. The silent machines would be kept even after a claim.
func TestAHoldAnnouncesNoReplacementInAnOutage(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"job": job(1, "9h")})
		w.Cut(func(provisioning.ExternalKey) bool { return true })
		w.restartOn(w.store().CopyTo("elsewhere"))
		time.Sleep(4 * time.Minute)
		explanation, _ := get(t, w.Manager, "job").Controller.Explain("job-0")
		require.Contains(t, explanation.String(), "suspected, and stays for now")
	})
}

// The machines of a new cluster get the mistyped address, and report there. That says nothing about those of the old ones.
func TestANewClusterCondemnsNoHeldOne(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"db": database(3), "ray": headAndWorkers(2), "lone": servers(1), "job": job(1, "9h")})
		machines := w.Cloud.Machines()
		w.stop()
		w.setSilent(machines, true)
		mistyped := w.serve(w.store(), otherURL, nil)
		w.Machines.Connect(mistyped.handler)
		require.NoError(t, mistyped.Apply(t.Context(), "new", clusters.Spec{Groups: servers(1)}))
		time.Sleep(4 * time.Minute)
		explanation, _ := get(t, mistyped.Manager, "job").Controller.Explain("job-0")
		require.Contains(t, explanation.String(), "its cluster is held")
		time.Sleep(2 * time.Hour)
		require.Equal(t, condition.Ready, get(t, mistyped.Manager, "new").Condition.State)
		require.Equal(t, provisioning.HeldUnheard, holdOf(t, mistyped.Manager, "job"))
		require.NoError(t, mistyped.Delete(t.Context(), "new"))
		time.Sleep(5 * time.Minute)
		mistyped.stop()

		w.Start()
		w.setSilent(machines, false)
		time.Sleep(90 * time.Minute)
		require.Equal(t, machines, w.Cloud.Machines())
		require.EqualValues(t, 1, w.jobs.Load())
	})
}

// The service has a new URL and a new cluster. When the old URL is forwarded to it, one machine gets through before the others.
func TestTheFirstReportAfterAMoveCondemnsNoOtherMachine(t *testing.T) {
	twoJobs := clusters.Groups{"a": job(1, "9h")["job"], "b": job(1, "9h")["job"]}
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"one": twoJobs, "two": twoJobs})
		machines := w.Cloud.Machines()
		w.stop()
		w.setSilent(machines, true)
		moved := w.serve(w.store(), otherURL, nil)
		w.Machines.Connect(moved.handler)
		require.NoError(t, moved.Apply(t.Context(), "new", clusters.Spec{Groups: servers(1)}))
		time.Sleep(30 * time.Minute)
		require.Equal(t, provisioning.HeldUnheard, holdOf(t, moved.Manager, "one"))

		w.setSilent(machines[:1], false)
		time.Sleep(4 * time.Minute)
		w.setSilent(machines[:3], false) // the last one has really frozen
		time.Sleep(time.Hour)            // its suspicion becomes final at a look-up, which may be 35 minutes away
		require.True(t, w.exists(machines[:3]...))
		require.False(t, w.exists(machines[3]))
		require.EqualValues(t, 5, w.jobs.Load())
	})
}

func TestAHoldNamesAListThatKeepsFailing(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"app": servers(1)})
		w.stop()
		w.Cloud.FailLists(errors.New("the token has expired"))
		w.restartOn(w.store().Backup())
		time.Sleep(time.Hour)
		c := get(t, w.Manager, "app")
		require.Contains(t, c.Condition.Message, "the token has expired")
		require.Equal(t, condition.Stalled, c.Condition.State)
	})
}

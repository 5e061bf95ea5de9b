package hooks

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

const stagingURL = "https://staging.test/home"

// save returns a backup, which has a mark, or a snapshot, which only the machines can give away.
func (w *world) save(kind string) *fakebackend.Store {
	if kind == "backup" {
		return w.store().Backup()
	}
	return w.store().Snapshot()
}

func (w *world) adoptAndResume(c clusters.Cluster) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.Process, 10*time.Minute)
	defer cancel()
	require.NoError(w.t, w.Adopt(ctx, name, c.RunID, c.Spec))
	require.NoError(w.t, w.Resume(ctx))
}

func TestACopyCallsNoHook(t *testing.T) {
	verify.Slow(t)
	for where, url := range map[string]string{"another URL": stagingURL, "the same URL": clusterworld.Home.URL} {
		t.Run(where, func(t *testing.T) {
			each(t, []string{"running", "asleep", "finalizing", "unmade"}, func(w *world, state string) {
				production, staging := w.serve(), new(service)
				if state == "unmade" {
					production.ensure.answer(errNotNow)
				}
				w.apply(group(1))
				time.Sleep(2 * time.Minute)
				switch state {
				case "asleep":
					w.apply(group(0))
				case "finalizing":
					production.finalize.answer(errNotNow)
					w.delete()
				}
				time.Sleep(2 * time.Minute)

				m := w.openCopy(url, staging.config(clusters.Config{}))
				time.Sleep(2 * time.Minute)
				if state != "finalizing" {
					require.ErrorIs(w.t, m.Delete(w.Process, name), provisioning.ErrUnclaimed)
				}
				time.Sleep(15 * time.Minute)
				require.Zero(w.t, staging.calls())
				if state == "asleep" {
					require.NoError(w.t, m.Claim(w.Process))
					require.NoError(w.t, m.Delete(w.Process, name))
					w.until(time.Minute, func() bool { return staging.finalize.calls.Load() > 0 })
				}
			})
		})
	}
}

func TestACopyFromTheMiddleOfACreationGetsAnotherRun(t *testing.T) {
	play(t, func(w *world) {
		for steps := 1; len(w.Keys("cluster/")) == 0; steps++ { // The process ends as soon as the Spec is stored.
			w.serve()
			w.Disk.FailIn(steps, true)
			require.Error(w.t, w.Put(name, clusters.Groups{"w": group(1)}))
		}
		require.Len(w.t, w.Keys("cluster/"), 1)

		copied, err := w.openCopy(stagingURL, new(service).config(clusters.Config{})).Get(name)
		require.NoError(w.t, err)
		w.Start()
		require.NotEqual(w.t, copied.RunID, w.now().RunID)
	})
}

// Staging creates a cluster for its tests, and runs the restore of production.
func TestACopyTakesNoRunWithoutMachines(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.serve()
		w.reach(group(0))
		staging := new(service)
		m := w.openCopy(stagingURL, staging.config(clusters.Config{}))
		younger := w.Reach("younger", clusters.Groups{"w": group(0)}, 0)
		require.NoError(w.t, m.Apply(w.Process, "trial", clusters.Spec{Groups: clusters.Groups{"w": group(0)}}))
		time.Sleep(5 * time.Minute)
		require.ErrorIs(w.t, m.Adopt(w.Process, "younger", younger.RunID, younger.Spec), clusters.ErrNotAdoptable)
		require.ErrorIs(w.t, m.Delete(w.Process, name), provisioning.ErrUnclaimed)
		require.Zero(w.t, staging.finalize.calls.Load())
	})
}

func TestAMoveIsEndedByOneReportOrAClaim(t *testing.T) {
	each(t, []string{"report", "claim"}, func(w *world, how string) {
		w.serve()
		w.reach(group(0))
		if how == "report" {
			w.Reach("other", clusters.Groups{"w": group(1)}, 1)
		}
		w.restartOn(w.store().CopyTo("new"))
		time.Sleep(3 * time.Minute)
		if how == "claim" {
			require.EqualValues(w.t, wait.Unclaimed.Remedies[0], w.now().Condition.Remedies[0].Action)
			require.NoError(w.t, w.Claim(w.Process))
		}
		require.Len(w.t, w.reach(group(1)), 1)
	})
}

func TestAnOldStoreCallsNoHookUntilItIsResumed(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"backup", "snapshot"}, func(w *world, kind string) {
		s := w.serve()
		g := ofKind("quorum", 3)
		w.reach(g)
		old := w.save(kind)
		if kind == "snapshot" { // The machines of the backup stay as it has them.
			g.Machines.Shape.Image = "v2"
		}
		require.NoError(w.t, w.Apply(w.Process, name, clusters.Spec{Groups: clusters.Groups{"w": g}, Data: []byte("rotated")}))
		latest := w.ready()
		require.NoError(w.t, w.Stop())
		before := s.calls()
		w.restartOn(old)
		time.Sleep(5 * time.Minute)
		require.Equal(w.t, before, s.calls())

		s.seen.Store(nil)
		w.adoptAndResume(latest)
		w.ready()
		require.Equal(w.t, "rotated", *s.seen.Load())
	})
}

func TestAStoreFromBeforeTheFirstEnsure(t *testing.T) {
	verify.Slow(t)
	for _, ensure := range []string{"works", "fails"} {
		t.Run(ensure, func(t *testing.T) {
			each(t, []string{"backup", "snapshot", "lost"}, func(w *world, kind string) {
				s := w.serve()
				s.ensure.answer(errNotNow)
				request := clusters.Spec{Groups: clusters.Groups{"w": ofKind("quorum", 3), "ui": group(2, "w")}}
				require.NoError(w.t, w.Apply(w.Process, name, request))
				time.Sleep(10 * time.Second)
				old := w.save(kind)
				if kind == "lost" {
					old = new(fakebackend.Store)
				}
				s.ensure.answer(nil)
				latest := w.ready()
				db := w.keys()
				if ensure == "fails" {
					s.ensure.answer(errNotNow)
				}
				w.restartOn(old)
				time.Sleep(2 * time.Minute)

				require.ErrorIs(w.t, w.Adopt(w.Process, name, latest.RunID, request), clusters.ErrNotAdoptable)
				if kind != "lost" {
					require.NoError(w.t, w.Apply(w.Process, name, request))
					require.NoError(w.t, w.Resume(w.Process))
					time.Sleep(5 * time.Minute)
					w.requireWait(condition.Blocked, wait.LostData, "")
				}
				w.adoptAndResume(latest)
				time.Sleep(20 * time.Minute)
				require.Equal(w.t, db, w.keys())
				require.Equal(w.t, 5, w.Cloud.LiveTotal())
				require.NotEqual(w.t, condition.Blocked, w.now().Condition.State, w.now().Condition.Message)
				require.EqualValues(w.t, 1, s.minted.Load(), "the members have the first key")
			})
		})
	}
}

func TestARunWithoutMachinesCanBeAdoptedAndDeleted(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		s := w.serve()
		w.Reach("other", clusters.Groups{"w": group(1)}, 1)
		old := w.store().Backup()
		w.reach(group(0))
		latest := w.now()
		w.restartOn(old)
		require.NoError(w.t, w.Adopt(w.Process, name, latest.RunID, latest.Spec))
		w.delete()
		w.until(15*time.Minute, w.isGone)
		require.Positive(w.t, s.finalize.calls.Load())
	})
}

func TestAnAdoptedClusterCanBeDeletedWithoutResume(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		s := w.serve()
		old := w.store().Backup()
		w.reach(group(2))
		latest := w.now()
		w.restartOn(old)
		require.NoError(w.t, w.Adopt(w.Process, name, latest.RunID, latest.Spec))
		w.delete()
		w.until(20*time.Minute, w.isGone)
		require.EqualValues(w.t, 2, s.drain.calls.Load())
	})
}

func TestAForgottenMachineThatDrainHoldsIsInTheCondition(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		m := w.move(never, errHeld)
		w.reach(group(2))
		old := w.store().Backup()
		w.reach(group(3))
		w.apply(group(2))
		latest := w.now()
		w.restartOn(old)
		w.adoptAndResume(latest)
		time.Sleep(40 * time.Minute)
		w.requireWait(condition.Stalled, wait.DrainHook, moving)
		m.set(0, nil)
		w.ready()
		w.until(5*time.Minute, func() bool { return w.Cloud.LiveTotal() == 2 })
	})
}

// The name of a cluster was deleted and used again after the backup. Its DNS name has the mark of the run.
func TestARestoreKeepsTheNameOfTheSuccessor(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		var dns sync.Map
		w.Config.Ensure = func(_ context.Context, name string, c clusters.Cluster) ([]byte, error) {
			dns.Store(name, c.RunID)
			return nil, nil
		}
		w.Config.Finalize = func(_ context.Context, name string, c clusters.Cluster) error {
			dns.CompareAndDelete(name, c.RunID)
			return nil
		}
		w.Start()
		w.Reach("other", clusters.Groups{"w": group(1)}, 1)
		w.reach(ofKind("quorum", 1))
		old := w.store().Backup()
		w.delete()
		w.until(5*time.Minute, w.isGone)
		w.reach(ofKind("quorum", 1))
		latest := w.now()

		w.restartOn(old)
		w.delete()
		w.until(15*time.Minute, func() bool {
			owner, _ := dns.Load(name)
			require.Equal(w.t, latest.RunID, owner)
			return w.isGone()
		})
		w.adoptAndResume(latest)
		w.ready()
	})
}

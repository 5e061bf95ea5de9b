// This file brings back clusters that the store has forgotten.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/verify"
)

func (w world) adopt(name string, run provisioning.RunID, groups clusters.Groups) error {
	return w.Adopt(w.Process, name, run, clusters.Spec{Groups: groups})
}

// found creates a database of three, and returns its run and its members.
func (w world) found(name string) (provisioning.RunID, keys) {
	w.reach(database(3), name)
	return w.get(name).RunID, w.billed(name)
}

func (w world) resume(name string) error {
	if err := w.get(name).Controller.Resume(w.Process); err != nil {
		return err
	}
	_, err := w.Await(name)
	return err
}

// requireIntact requires that a database has the same members, and that each has run only its first command on its disk.
func (w world) requireIntact(name string, members keys) {
	w.T.Helper()
	require.Subset(w.T, w.billed(name), members)
	require.Equal(w.T, len(members), w.countUp(nil, name)-w.countUp(members, name))
	for key := range members {
		past, err := w.Machines.ReadFile(key, "past")
		require.NoError(w.T, err)
		require.Equal(w.T, "db ", string(past))
	}
}

func TestAForgottenClusterComesBackWithItsData(t *testing.T) {
	for name, hasBackup := range map[string]bool{"old store": true, "no store": false} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Start()
				var backup []provisioning.Record
				if hasBackup {
					w.reach(web(1), "old")
					backup = w.Backup()
				}
				run, members := w.found("young")
				groups := database(3)
				maps.Copy(groups, web(1))
				w.reach(groups, "young")
				all, total := w.billed("young"), w.Cloud.LiveTotal()
				w.Restore(backup)
				time.Sleep(time.Minute)

				var want []clusters.ForgottenMachine
				for key := range all {
					want = append(want, clusters.ForgottenMachine{Token: key.Token(), Key: key, Cluster: "young", HasData: members[key]})
				}
				require.ElementsMatch(t, want, w.Forgotten())
				require.Equal(t, &clusters.ForgottenError{Cluster: "young", RunID: run}, w.Put("young", groups))
				require.NotContains(t, w.Names(), "young")

				require.NoError(t, w.adopt("young", run, groups))
				require.Empty(t, w.Forgotten())
				require.True(t, w.get("young").Controller.Status().Paused)
				require.NoError(t, w.resume("young"))
				require.NoError(t, w.adopt("young", run, groups), "it is safe to repeat")
				within(t, time.Hour, "the old web server goes", func() bool { return w.Cloud.LiveTotal() == total })
				w.requireIntact("young", members)
				require.Equal(t, 1, w.Cloud.Created("db-0"))
				w.DeleteAll()
			})
		})
	}
}

// failEverywhere plays a story with a kill, and with an error, at the steps of the store. The story calls arm before the part that
// is to fail, and its result after that part.
func failEverywhere(t *testing.T, stride int, story func(t *testing.T, w world, arm func() (disarm func()))) {
	verify.Slow(t)
	faults := 0
	for at, hasHappened := 1, true; hasHappened && !t.Failed(); at += stride {
		hasHappened = false
		for _, kills := range []bool{true, false} {
			t.Run(fmt.Sprint(at, "/", kills), func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					story(t, w, func() func() {
						hasFailed := w.Disk.FailIn(at, kills)
						return func() {
							if hasFailed() {
								hasHappened, faults = true, faults+1
							}
						}
					})
				})
			})
		}
	}
	require.GreaterOrEqual(t, faults, 4)
}

func TestAdoptOutlastsAFailingStore(t *testing.T) {
	failEverywhere(t, verify.Target(1, 3), func(t *testing.T, w world, arm func() func()) {
		w.Start()
		run, members := w.found("acme")
		w.Restore(nil)
		disarm := arm()
		require.NoError(t, w.Persist(func() error {
			if err := w.adopt("acme", run, database(3)); err != nil {
				return err
			}
			return w.resume("acme")
		}))
		disarm()
		w.requireIntact("acme", members)
		require.Len(t, w.Started("db"), 3)
		require.Equal(t, 3, w.Cloud.LiveTotal())
	})
}

func TestARefusedAdoptChangesNothing(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		inUse, neighbors := w.found("neighbor")
		backup := w.Backup()
		run, members := w.found("acme")
		others, _ := w.found("other")
		errPlan, errGuard := errors.New("beyond the plan"), errors.New("too many")
		var guard error
		w.Config.Admit = func(_ context.Context, _ string, spec clusters.Spec, _ map[string]clusters.Spec) error {
			if spec.Groups["db"].Machines.Count > 3 {
				return errPlan
			}
			return nil
		}
		w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) {
			c.Guard = func(provisioning.UpdatePlan) error { return guard }
		}
		w.Restore(backup)

		for _, c := range []struct {
			why, name string
			run       provisioning.RunID
			groups    clusters.Groups
			want      error
		}{
			{"is empty", "acme", "", database(3), provisioning.ErrInvalidConfig},
			{"must match", "a/b", run, database(3), provisioning.ErrInvalidConfig},
			{"lists no machine", "acme", run + "x", database(3), clusters.ErrNotFound},
			{"another cluster has", "acme", inUse, database(3), clusters.ErrNotAdoptable},
			{"another name", "acme", others, database(3), clusters.ErrNotAdoptable},
			{"another name", "thief", run, database(3), clusters.ErrNotAdoptable},
			{"exists", "neighbor", run, database(3), clusters.ErrNotAdoptable},
			{"must be a quorum", "acme", run, web(3), provisioning.ErrInvalidConfig},
			{"must be a quorum", "acme", run, clusters.Groups{"db": web(3)["web"]}, provisioning.ErrInvalidConfig},
			{"beyond the plan", "acme", run, database(5), provisioning.ErrGuard},
		} {
			err := w.adopt(c.name, c.run, c.groups)
			require.ErrorIs(t, err, c.want, c.why)
			require.ErrorContains(t, err, c.why)
		}
		guard = errGuard
		require.ErrorIs(t, w.adopt("acme", run, database(3)), errGuard)
		guard = nil
		time.Sleep(time.Minute)
		require.Equal(t, []string{"neighbor"}, w.Names())
		require.Empty(t, w.Keys("cluster/acme/"))
		require.Len(t, w.Forgotten(), 6)

		require.NoError(t, w.adopt("acme", run, database(3)))
		require.NoError(t, w.resume("acme"))
		w.requireIntact("acme", members)
		w.requireIntact("neighbor", neighbors)
		require.Equal(t, 9, w.Cloud.LiveTotal())
	})
}

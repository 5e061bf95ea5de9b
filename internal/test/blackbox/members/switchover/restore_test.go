// This file restores a backup from before a member has left, and follows the steps of Manager.Resume.

package switchover_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

var fleetSize = flag.Int("clusters", 0, "how many clusters TestARestoreOfAFleet has; 0 means one for each history")

// latest is what the service's own records say about a cluster.
type latest struct {
	run  provisioning.RunID
	spec clusters.Spec
}

func (w *world) store() *fakebackend.Store { return w.Disk.Store.(*fakebackend.Store) }

// loseStore ends the service, and starts it on a backup a little later. It returns what has to be restored.
func (w *world) loseStore(backup *fakebackend.Store) map[string]latest {
	all := make(map[string]latest)
	for _, name := range w.Names() {
		c := w.cluster(name)
		all[name] = latest{c.RunID, c.Spec}
	}
	require.NoError(w.T, w.Stop())
	w.Disk.Store = backup
	w.restartService(time.Minute)
	return all
}

// resume lets the time pass until the steps of a restore have returned. Until then, a cluster may be blocked for lack of them.
func (w *world) resume(all map[string]latest) error {
	m, done := w.Manager, make(chan error, 1)
	ctx, cancel := context.WithTimeout(w.Process, 10*time.Minute)
	defer cancel()
	go func() {
		adopted := make(chan error)
		for name, want := range all {
			go func() { adopted <- m.Adopt(ctx, name, want.run, want.spec) }()
		}
		var err error
		for range all {
			err = errors.Join(err, <-adopted)
		}
		done <- errors.Join(err, m.Resume(ctx))
	}()
	w.until(time.Hour, func() bool { return len(done) > 0 })
	w.with(func() {
		for _, d := range w.databases {
			delete(d.blocked, condition.StoreOutdated)
			delete(d.blocked, condition.UnknownProgram)
		}
	})
	return <-done
}

func (w *world) restore(backup *fakebackend.Store) {
	w.T.Helper()
	require.NoError(w.T, w.resume(w.loseStore(backup)))
}

// withImage returns the machines of a cluster that have started with an image.
func (w *world) withImage(name, image string) (all []*server) {
	all = w.living(name)
	w.with(func() { all = slices.DeleteFunc(all, func(s *server) bool { return s.image != image }) })
	return all
}

// playRestore tells a story with the backup of a store, and with a snapshot of its disk, which has no mark.
func playRestore(t *testing.T, name string, count int, story func(*testing.T, *world, *fakebackend.Store)) {
	play(t, name+" (backup)", count, func(t *testing.T, w *world) { story(t, w, w.store().Backup()) })
	play(t, name+" (snapshot)", count, func(t *testing.T, w *world) { story(t, w, w.store().Snapshot()) })
}

func TestARestoreFinishesASwitchoverWhoseOldMemberHasStopped(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{1, 2, 3} {
		playRestore(t, fmt.Sprint(count), count, func(t *testing.T, w *world, backup *fakebackend.Store) {
			old := w.living("a")
			w.put(count, "v2")
			require.True(t, w.until(time.Hour, func() (hasStopped bool) {
				w.with(func() { hasStopped = slices.ContainsFunc(old, func(s *server) bool { return !s.runs() }) })
				return hasStopped
			}))
			w.run(15 * time.Second)
			successors := w.withImage("a", "v2")
			w.restore(backup)
			w.reachUnattended(count, "v2")
			assert.Subset(t, w.living("a"), successors)
		})
	}
}

func TestARestoreForgetsTheMembersThatHaveLeft(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct{ from, to int }{{1, 1}, {2, 2}, {2, 1}, {3, 2}, {4, 3}} {
		playRestore(t, fmt.Sprint(c), c.from, func(t *testing.T, w *world, backup *fakebackend.Store) {
			old := w.living("a")
			for _, image := range []string{"v1", "v2"} {
				w.put(c.to, image)
				w.reach("a", c.to, image)
			}
			w.run(10 * time.Second) // All get the last list. Lists that disagree prove nothing, and the provider's then decide.
			present := w.living("a")
			w.restore(backup)
			require.True(t, w.until(5*time.Minute, func() bool { return w.isDone("a", c.to, "v2") }), w.describe("a"))
			w.run(30 * time.Minute)
			w.reachUnattended(c.to, "v2")
			assert.Equal(t, present, w.living("a"))
			for _, s := range old {
				assert.Equal(t, 1, w.destroys[s.key], "only the lost store has destroyed %v", s.key)
			}
		})
	}
	play(t, "a pair has only shrunk", 2, func(t *testing.T, w *world) {
		backup := w.store().Backup()
		w.put(1, "v1")
		w.reach("a", 1, "v1")
		w.restore(backup)
		require.True(t, w.until(2*time.Minute, func() bool { return w.isDone("a", 1, "v1") }), w.describe("a"))
		w.reachUnattended(1, "v1")
	})
}

func TestARestoreSendsNoClientToADestroyedMachine(t *testing.T) {
	verify.Slow(t)
	withClient := func(image string) clusters.Groups {
		groups := spec(1, image)
		idle := &members.Program{Commands: members.Commands{Command: []string{"idle"}}}
		groups["app"] = clusters.Group{Machines: provisioning.NodeGroupSpec{Count: 1}, Members: members.Group{Program: idle, Needs: []provisioning.NodeGroupID{"db"}}}
		return groups
	}
	for name, copyOf := range map[string]func(*fakebackend.Store) *fakebackend.Store{"backup": (*fakebackend.Store).Backup, "snapshot": (*fakebackend.Store).Snapshot} {
		play(t, name, 1, func(t *testing.T, w *world) {
			require.NoError(t, w.Put("a", withClient("v1")))
			w.run(5 * time.Minute)
			backup := copyOf(w.store())
			require.NoError(t, w.Put("a", withClient("v2")))
			w.run(15 * time.Minute)
			var starts int
			w.with(func() { starts = w.idleStarts })
			w.restore(backup)
			w.run(20 * time.Minute)
			w.with(func() { assert.Equal(t, starts, w.idleStarts) })
			assert.Equal(t, condition.Ready, w.Conditions()["a"].State, w.describe("a"))
		})
	}
}

func TestTheLatestSpecMayComeLongAfterTheStart(t *testing.T) {
	verify.Slow(t)
	playRestore(t, "patched", 1, func(t *testing.T, w *world, backup *fakebackend.Store) {
		w.put(1, "v2")
		w.reach("a", 1, "v2")
		present, all := w.living("a"), w.loseStore(backup)
		w.run(5 * time.Minute)
		require.NoError(t, w.resume(all))
		w.run(30 * time.Minute)
		w.reachUnattended(1, "v2")
		assert.Equal(t, present, w.living("a"))
	})
}

func TestARestoreThatIsKilledAtAnyRecordReplacesNoMember(t *testing.T) {
	verify.Slow(t)
	for at, hasHappened := 1, true; hasHappened; at++ {
		hasHappened = false
		play(t, fmt.Sprint(at), 1, func(t *testing.T, w *world) {
			backup := w.store().Backup()
			w.put(1, "v2")
			w.reach("a", 1, "v2")
			present, all := w.living("a"), w.loseStore(backup)
			hasFailed := w.Disk.FailIn(at, true)
			isRestored := w.resume(all) == nil && w.Process.Err() == nil
			w.until(time.Minute, func() bool { return w.Process.Err() != nil })
			if hasHappened = hasFailed(); hasHappened {
				w.restartService(time.Second)
			}
			if !isRestored {
				require.NoError(t, w.resume(all))
			}
			w.run(time.Minute)
			w.reachUnattended(1, "v2")
			assert.True(t, slices.Equal(present, w.living("a")), w.describe("a"))
		})
	}
}

// A history is what happens to a cluster between the backup and the loss of the store.
type history struct {
	count   int // at the backup; 0 if the cluster is younger
	changes []change
}

type change struct {
	count          int
	image, program string
}

func (c change) groups() clusters.Groups {
	groups := spec(c.count, c.image)
	groups["db"].Members.Program.Command = []string{"serve", c.program}
	return groups
}

// The last change of each history begins at another moment before the loss, so most are still under way.
var histories = []history{
	{1, []change{{1, "v2", ""}, {1, "v3", ""}}},
	{1, []change{{1, "v1", ""}, {1, "v2", ""}}},
	{2, []change{{1, "v1", ""}, {1, "v2", ""}}},
	{1, []change{{1, "v2", ""}, {1, "v2", ""}}},
	{2, []change{{2, "v1", "2"}, {2, "v1", "3"}}},
	{0, []change{{1, "v1", ""}, {1, "v2", ""}}},
	{3, []change{{2, "v1", ""}, {2, "v1", ""}}},
	{2, []change{{2, "v1", ""}, {2, "v2", ""}}},
	{1, []change{{1, "v1", ""}, {2, "v1", ""}}},
	{2, []change{{2, "v1", ""}, {1, "v1", ""}}},
	{1, []change{{1, "v1", ""}, {1, "v1", ""}}},
}

// Each restoring process is killed some records later than the one before, so the kills fall between all steps.
func TestARestoreOfAFleet(t *testing.T) {
	verify.Slow(t)
	cryptotest.SetGlobalRandom(t, verify.Seed())
	synctest.Test(t, func(t *testing.T) {
		w, fleet := newWorld(t), make(map[string]history)
		for i := range max(*fleetSize, len(histories)) {
			fleet[fmt.Sprintf("c%03d", i)] = histories[i%len(histories)]
		}
		names := slices.Sorted(maps.Keys(fleet))
		settle := func(step int) {
			for _, name := range names {
				c := fleet[name].changes[step]
				w.reach(name, c.count, c.image)
			}
		}
		for _, name := range names {
			if count := fleet[name].count; count > 0 {
				require.NoError(t, w.Put(name, change{count, "v1", ""}.groups()))
			}
		}
		w.run(5 * time.Minute)
		backup := w.store().Backup()
		for _, name := range names {
			require.NoError(t, w.Put(name, fleet[name].changes[0].groups()))
		}
		settle(0)
		for _, name := range names {
			require.NoError(t, w.Put(name, fleet[name].changes[1].groups()))
			w.run(max(5*time.Minute/time.Duration(len(names)), time.Second))
		}

		upToDate := make(map[string][]*server)
		for _, name := range names {
			if c := fleet[name].changes[1]; len(w.withImage(name, c.image)) <= c.count {
				upToDate[name] = w.withImage(name, c.image)
			}
		}
		all, kills, isRestored := w.loseStore(backup), 0, false
		for records := 1; ; records += 1 + records/2 {
			hasFailed := w.Disk.FailIn(records, true)
			if !isRestored {
				err := w.resume(all)
				isRestored = w.Process.Err() == nil
				require.False(t, isRestored && err != nil, err)
			}
			w.until(5*time.Minute, func() bool { return w.Process.Err() != nil })
			if !hasFailed() {
				break
			}
			kills++
			w.restartService(time.Second)
		}
		t.Logf("%d clusters, %d kills", len(names), kills)
		require.Greater(t, kills, 5)

		settle(1)
		for _, name := range names {
			assert.Empty(t, w.db(name).blocked, name)
			assert.Zero(t, w.lost(name), name)
			assert.Subset(t, w.living(name), upToDate[name], "%s has replaced a member: %s", name, w.describe(name))
		}
		assert.Empty(t, w.violations)
	})
}

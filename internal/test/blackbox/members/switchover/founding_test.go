// This file replaces the founders of a database that has never been healthy.

package switchover_test

import (
	"fmt"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// playUnfounded tells a story about a database whose machines fail their checks for as long as they have the image v1.
func playUnfounded(t *testing.T, name string, count int, story func(*testing.T, *world)) {
	t.Run(fmt.Sprint(name, " ", count), func(t *testing.T) {
		cryptotest.SetGlobalRandom(t, verify.Seed())
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.with(func() { w.sickImage = "v1" })
			w.put(count, "v1")
			w.run(time.Minute)
			story(t, w)
			assert.Empty(t, w.violations)
			assert.Zero(t, w.db("a").restores)
			assert.LessOrEqual(t, w.db("a").mostFounders, count)
		})
	})
}

// found requires that the database comes up without a wait for any time limit, and with at most that many rentals in all.
func (w *world) found(count int, image string, rentals int) {
	w.T.Helper()
	require.True(w.T, w.until(20*time.Minute, func() bool { return w.isDone("a", count, image) }), w.describe("a"))
	assert.LessOrEqual(w.T, len(w.db("a").servers), rentals)
}

func (w *world) drainOldest() {
	require.NoError(w.T, w.cluster("a").Controller.Retire(w.Process, w.living("a")[0].key, "drain"))
}

// crash lets the sick founders exit again and again, because a new image replaces none whose command runs.
func (w *world) crash() {
	w.with(func() { w.sickExits = true })
	w.run(time.Minute)
}

func (w *world) cure() { w.with(func() { w.sickImage = "" }) }

func TestFoundersAreReplaced(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{1, 2, 3} {
		playUnfounded(t, "new image", count, func(_ *testing.T, w *world) {
			w.crash()
			w.put(count, "v2")
			w.found(count, "v2", 2*count+1)
		})
		playUnfounded(t, "new image after an hour", count, func(_ *testing.T, w *world) {
			w.crash()
			w.run(time.Hour)
			w.put(count, "v2")
			w.found(count, "v2", 2*count+1)
		})
		playUnfounded(t, "new image at the quota", count, func(_ *testing.T, w *world) {
			w.crash()
			w.Cloud.SetQuota(count)
			w.put(count, "v2")
			w.found(count, "v2", 2*count+1)
		})
		playUnfounded(t, "new image while the commands run", count, func(t *testing.T, w *world) {
			founders := w.living("a")
			w.put(count, "v2")
			w.awaitPerson(condition.DataRetained)
			require.Subset(t, w.living("a"), founders)
			w.cure()
			w.reach("a", count, "v2")
			assert.Zero(t, w.lost("a"))
		})
		playUnfounded(t, "drain", count, func(_ *testing.T, w *world) {
			w.drainOldest()
			w.run(5 * time.Minute)
			w.cure()
			w.found(count, "v1", count+2)
		})
		playUnfounded(t, "drain and then a new image", count, func(_ *testing.T, w *world) {
			w.crash()
			w.drainOldest()
			w.run(5 * time.Minute)
			w.put(count, "v2")
			w.found(count, "v2", 2*count+3)
		})
		playUnfounded(t, "a drained founder recovers after a restart", count, func(_ *testing.T, w *world) {
			w.drainOldest()
			w.run(15 * time.Second)
			w.restartService(time.Second)
			w.cure()
			w.found(count, "v1", count+2)
		})
		playUnfounded(t, "maximum age", count, func(t *testing.T, w *world) {
			require.NoError(t, w.Update(w.Process, "a", func(s *clusters.Spec) error {
				g := s.Groups["db"]
				g.Machines.Health.MaxAgeSeconds = 3600
				s.Groups["db"] = g
				return nil
			}))
			w.run(100 * time.Minute)
			w.cure()
			w.found(count, "v1", 2*count+2)
		})
		playUnfounded(t, "a founder is off during its boot", count, func(t *testing.T, w *world) {
			w.crash()
			w.put(count, "v2")
			isRented := func() bool { all := w.living("a"); return len(all) > 0 && int(all[len(all)-1].key.Attempt) > count+1 }
			require.True(t, w.until(time.Hour, isRented), w.describe("a"))
			all := w.living("a")
			require.True(t, w.Machines.PowerOff(all[len(all)-1].key))
			w.reach("a", count, "v2")
		})
		playUnfounded(t, "the founders wait for a needed group", count, func(t *testing.T, w *world) {
			w.crash()
			putWithNeed := func(image string) {
				groups := spec(count, image)
				db := groups["db"]
				db.Members.Needs = []provisioning.NodeGroupID{"vault"}
				groups["db"], groups["vault"] = db, clusters.Group{
					Machines: provisioning.NodeGroupSpec{Shape: db.Machines.Shape},
					Members:  members.Group{Program: &members.Program{Commands: members.Commands{Command: []string{"idle"}}}},
				}
				require.NoError(t, w.Put("a", groups))
			}
			putWithNeed("v2")
			w.run(40 * time.Minute) // they become ready by waiting
			putWithNeed("v3")
			w.run(5 * time.Minute)
			w.put(count, "v3")
			w.found(count, "v3", 3*count+2)
		})
		playUnfounded(t, "a founder keeps exiting", count, func(_ *testing.T, w *world) {
			w.crash()
			w.put(count, "bad")
			w.run(15 * time.Minute)
			w.put(count, "v2")
			w.found(count, "v2", 3*count+2)
		})
	}
}

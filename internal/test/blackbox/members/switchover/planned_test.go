// This file has the changes that switchover is for: a new image, a drain, a maximum age and another count.

package switchover_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// Each database needs one machine more for a while, and the quota has room for only a third of them at once.
func TestAFleetIsPatchedWithOneApplyEach(t *testing.T) {
	verify.Slow(t)
	cryptotest.SetGlobalRandom(t, verify.Seed())
	synctest.Test(t, func(t *testing.T) {
		w, counts, machines := newWorld(t), map[string]int{}, 0
		for i := range verify.Target(100, 6) {
			counts[fmt.Sprint("c", i)] = 1 + i%3
			machines += 1 + i%3
		}
		w.Cloud.SetQuota(machines + len(counts)/3)
		for _, image := range []string{"v1", "v2"} {
			began := time.Now()
			for name, count := range counts {
				require.NoError(t, w.Put(name, spec(count, image)))
			}
			for name, count := range counts {
				require.True(t, w.until(12*time.Hour, func() bool { return w.isDone(name, count, image) }), w.describe(name))
			}
			verify.Note(t, "time until all databases have "+image, time.Since(began))
		}
		longestGap := 0
		for name, count := range counts {
			d := w.db(name)
			assert.Zero(t, w.lost(name), name)
			assert.Empty(t, d.blocked, name)
			assert.Len(t, d.servers, 2*count, "%s needs one new machine for each old one", name)
			assert.Equal(t, count, d.mostUp, name)
			longestGap = max(longestGap, d.worst)
		}
		assert.Empty(t, w.violations)
		assert.Equal(t, machines, w.Cloud.LiveTotal())
		verify.AtMost(t, "seconds without a write", longestGap, 10)
	})
}

// The keeper holds the destroy of the old machine back until the successor has been healthy without it.
func TestASwitchoverLogsNoFailure(t *testing.T) {
	verify.Slow(t)
	play(t, "a new image", 1, func(t *testing.T, w *world) {
		var log strings.Builder
		w.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		w.restartService(0)
		w.put(1, "v2")
		w.reachUnattended(1, "v2")
		require.NoError(t, w.Stop())
		assert.Contains(t, log.String(), "MachineGone")
		assert.NotContains(t, log.String(), "OperationFailed")
	})
}

func TestPlannedChanges(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{1, 2, 3} {
		play(t, fmt.Sprint("three images ", count), count, func(t *testing.T, w *world) {
			for _, image := range []string{"v2", "v3", "v4"} {
				w.put(count, image)
				w.reachUnattended(count, image)
			}
			assert.Len(t, w.db("a").servers, 4*count, "one new machine for each old one")
			assert.Equal(t, count, w.db("a").mostUp)
		})
		play(t, fmt.Sprint("drain ", count), count, func(t *testing.T, w *world) {
			old := w.living("a")[0]
			require.NoError(t, w.cluster("a").Controller.Retire(w.Process, old.key, "drain"))
			w.run(time.Minute)
			w.reachUnattended(count, "v1")
			assert.True(t, old.gone)
			assert.Len(t, w.db("a").servers, count+1)
		})
	}
	play(t, "maximum age", 1, func(t *testing.T, w *world) {
		require.NoError(t, w.Update(w.Process, "a", func(s *clusters.Spec) error {
			g := s.Groups["db"]
			g.Machines.Health.MaxAgeSeconds = 3600
			s.Groups["db"] = g
			return nil
		}))
		w.run(210 * time.Minute)
		w.reachUnattended(1, "v1")
		assert.Len(t, w.db("a").servers, 4)
	})
	for _, counts := range [][]int{{2, 1}, {1}, {1, 3, 1}} {
		play(t, fmt.Sprint("resize 3 to ", counts), 3, func(t *testing.T, w *world) {
			w.put(3, "v2") // so that the primary is not in the lowest slot
			w.reachUnattended(3, "v2")
			for _, count := range counts {
				w.put(count, "v2")
				w.reachUnattended(count, "v2")
			}
			assert.Zero(t, w.db("a").restores)
		})
	}
	play(t, "a new program restarts a member in slot 1", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		w.reachUnattended(1, "v2")
		next, was := spec(1, "v2"), w.living("a")[0].process
		next["db"].Members.Program.Command = []string{"serve", "-new"}
		require.NoError(t, w.Put("a", next))
		w.run(5 * time.Minute)
		w.reachUnattended(1, "v2")
		assert.Error(t, was.Err())
		assert.Len(t, w.db("a").servers, 2)
	})
	play(t, "switchover rescues a blocked database", 1, func(t *testing.T, w *world) {
		require.NoError(t, w.Put("a", withoutSwitchover(1, "v2")))
		w.awaitPerson(condition.NoSpareMember)
		assert.Equal(t, "UseSwitchover", w.Conditions()["a"].Remedies[0].Action)
		w.put(1, "v2")
		w.reach("a", 1, "v2")
		assert.Zero(t, w.lost("a"))
	})
	play(t, "erase", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		w.reachUnattended(1, "v2")
		w.put(0, "v2")
		w.awaitPerson(condition.DataRetained)
		require.Zero(t, w.lost("a"))
		w.with(func() { w.of(w.cluster("a").RunID).servers[1].gone = true })
		require.NoError(t, members.Erase(w.Process, w.cluster("a").Controller, "db"))
		w.run(10 * time.Minute)
		assert.Zero(t, w.Cloud.LiveTotal())
	})
}

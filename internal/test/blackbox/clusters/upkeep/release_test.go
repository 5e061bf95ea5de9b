package upkeep_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

func (w *world) release(machine key) {
	w.T.Helper()
	require.NoError(w.T, w.Release(w.Process, name, machine))
}

func (w *world) count(id groupID) int { return w.now().Spec.Groups[id].Machines.Count }

// slots returns the indexes of the machines of a group, with blanks between them.
func (w *world) slots(id groupID) string {
	var all []string
	for _, machine := range w.keys(id) {
		all = append(all, strings.TrimPrefix(string(machine.Node), string(id)+"-"))
	}
	return strings.Join(all, " ")
}

func without(all []key, i int) []key { return slices.Delete(slices.Clone(all), i, i+1) }

func TestNoResizeAfterAReleaseReplacesAMachine(t *testing.T) {
	playEach(t, []string{"plain", "quorum", "switchover", "stand-ins", "no program"}, func(w *world, kind string) {
		build := func(count int) groups { return groups{"w": ofKind(kind, count, "v1")} }
		if kind == "no program" {
			w.useAgents()
			build = func(count int) groups { return groups{"w": agents(count, "v1")} }
		}
		w.reach(build(5))
		old := w.keys("w")
		w.release(old[1])
		require.Equal(w.T, 4, w.count("w"))
		w.ready()
		kept := without(old, 1)
		require.Equal(w.T, kept, w.keys("w"))

		w.Start()
		w.reach(build(4))
		require.Equal(w.T, kept, w.keys("w"))
		w.reach(build(3))
		require.Equal(w.T, kept[:3], w.keys("w"))
		w.reach(build(5))
		require.Equal(w.T, 3, w.live(kept...))
		require.Equal(w.T, "0 1 2 3 4", w.slots("w"))
	})
}

func TestReleasingAKeptStandIn(t *testing.T) {
	playEach(t, []string{"switchover", "stand-ins"}, func(w *world, kind string) {
		w.reach(groups{"w": ofKind(kind, 4, "v0")})
		w.reach(groups{"w": ofKind(kind, 4, "v1")})
		old := w.keys("w")
		require.EqualValues(w.T, "w-4", old[3].Node)

		require.NoError(w.T, w.now().Controller.PauseAll(w.Process))
		w.release(old[3])
		w.apply(groups{"w": ofKind(kind, 4, "v1")})
		require.NoError(w.T, w.now().Controller.Resume(w.Process))
		w.ready()
		require.Zero(w.T, w.live(old[3]))
		require.Equal(w.T, 3, w.live(old...))
		require.Len(w.T, w.keys("w"), 4)
	})
}

func TestARepeatedReleaseChangesNothing(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"w": servers(4, "v1")})
		old := w.keys("w")
		require.NoError(t, w.now().Controller.PauseAll(w.Process))
		w.release(old[1])
		w.release(old[3])
		w.release(old[1])
		require.Equal(t, 2, w.count("w"))

		w.apply(groups{"w": servers(4, "v1")}) // A scaler grows again while the machines are still there.
		w.Start()
		w.release(old[1])
		require.Equal(t, 4, w.count("w"))
		require.NoError(t, w.now().Controller.Resume(w.Process))
		w.ready()
		require.Zero(t, w.live(old[1], old[3]))
		require.Equal(t, 2, w.live(old[0], old[2]))

		w.release(old[3])
		require.Equal(t, 4, w.count("w"))
	})
}

func TestAReleaseTakesEffectOnceWhereverTheProcessEnds(t *testing.T) {
	for step := 1; step <= 4; step++ {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			play(t, func(w *world) {
				w.reach(groups{"w": servers(3, "v1")})
				old := w.keys("w")
				hasFailed := w.Disk.FailIn(step, true)
				require.NoError(t, w.Persist(func() error { return w.Release(w.Process, name, old[0]) }))
				require.NoError(t, w.Persist(func() error { time.Sleep(5 * time.Minute); return nil }))
				require.True(t, hasFailed())
				w.release(old[0])
				w.ready()
				require.Equal(t, old[1:], w.keys("w"))
			})
		})
	}
}

func TestUndoingALowerCountKeepsTheMembersAboveAGap(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"db": quorum(4, "v1")})
		w.release(w.keys("db")[1])
		w.ready()
		kept := w.keys("db")
		w.apply(groups{"db": quorum(0, "v1")})
		time.Sleep(5 * time.Minute)
		w.reach(groups{"db": quorum(3, "v1")})
		require.Equal(t, kept, w.keys("db"))
	})
}

func TestAQuorumWithAGapMayTurnSwitchoverOff(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"db": ofKind("switchover", 4, "v1")})
		w.release(w.keys("db")[0])
		w.ready()
		w.reach(groups{"db": ofKind("switchover", 3, "v1")})
		kept := w.keys("db")
		time.Sleep(time.Minute)
		w.reach(groups{"db": quorum(3, "v1")})
		require.Equal(t, kept, w.keys("db"))
	})
}

func TestAWrongReleaseChangesNothing(t *testing.T) {
	play(t, func(w *world) {
		surging := servers(1, "v1")
		surging.Machines.Rollout.Surge = 1
		all := groups{"w": surging, "g": ofKind("gang", 2, "v1")}
		w.reach(all)
		replaced := w.keys("w")[0]
		require.True(t, w.now().Controller.Lost(replaced.Token(), "a test"))
		time.Sleep(5 * time.Minute)
		ofOtherRun := w.keys("w")[0]
		ofOtherRun.Run = "other"
		surging.Machines.Shape.Image = "bad"
		all["w"] = surging
		w.apply(all)
		time.Sleep(time.Minute)
		before := w.now().Spec

		require.ErrorIs(t, w.Release(w.Process, "nobody", replaced), clusters.ErrNotFound)
		for _, unknown := range []key{replaced, ofOtherRun, {}} {
			err := w.Release(w.Process, name, unknown)
			require.ErrorIs(t, err, provisioning.ErrUnknownSlot)
			require.NotErrorIs(t, err, clusters.ErrNotFound)
		}
		require.ErrorIs(t, w.Release(w.Process, name, w.keys("w")[1]), provisioning.ErrNotDesired)
		err := w.Release(w.Process, name, w.keys("g")[0])
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		_, isTyped := errors.AsType[*provisioning.SettingError](err)
		require.True(t, isTyped, err)
		require.Equal(t, before, w.now().Spec)
	})
}

// The program gives each slot the shard SWACTOR_INDEX, and has taken some out for a while.
func TestAnExceptLeavesNoGapBehind(t *testing.T) {
	playEach(t, []string{"alone", "with a release"}, func(w *world, course string) {
		g := servers(4, "v1")
		g.Machines.Except = []int{1}
		w.reach(groups{"w": g})
		old := w.keys("w")
		w.Start()
		w.reach(groups{"w": g})
		require.Equal(w.T, old, w.keys("w"))
		if course == "with a release" {
			w.release(old[0])
			require.Equal(w.T, []int{0, 1}, w.ready().Spec.Groups["w"].Machines.Except)
			require.Equal(w.T, old[1:], w.keys("w"))
		}
		w.reach(groups{"w": servers(2, "v1")})
		require.Equal(w.T, "0 1", w.slots("w"))
	})
}

func TestARestoreKeepsTheGaps(t *testing.T) {
	cases := []string{"quorum before the release", "quorum before the cluster", "switchover before the release", "switchover before the cluster", "plain before the release"}
	playEach(t, cases, func(w *world, which string) {
		kind, when, _ := strings.Cut(which, " ")
		backup := w.store().Backup()
		w.reach(groups{"db": ofKind(kind, 5, "v1")})
		if when == "before the release" {
			backup = w.store().Backup()
		}
		old := w.keys("db")
		w.release(old[1])
		w.release(old[2])
		c := w.ready()
		kept := w.keys("db")

		require.NoError(w.T, w.Stop())
		w.Disk.Store = backup
		w.Start()
		require.NoError(w.T, w.Adopt(w.Process, name, c.RunID, c.Spec))
		require.NoError(w.T, w.Resume(w.Process))
		time.Sleep(30 * time.Minute)
		require.Equal(w.T, kept, w.keys("db"), w.now().Condition.Message)
		require.Len(w.T, members.List(w.ready().Controller, "db"), 3)
	})
}

func TestASpecThatRepairsItsRecordKeepsTheGaps(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"w": servers(3, "v1")})
		w.release(w.keys("w")[0])
		w.ready()
		kept := w.keys("w")
		time.Sleep(time.Minute)
		require.NoError(t, w.Stop())
		for _, r := range w.Backup() {
			if strings.Contains(string(r.Value), `"gaps"`) {
				r.Value[0]++
				require.NoError(t, w.store().Commit(t.Context(), []provisioning.Record{r}))
			}
		}
		w.Start()
		_, err := w.Get(name)
		require.ErrorIs(t, err, provisioning.ErrStoreCorrupt)
		w.reach(groups{"w": servers(2, "v1")})
		require.Equal(t, kept, w.keys("w"))
	})
}

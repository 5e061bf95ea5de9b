package upkeep_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func after(g clusters.Group, earlier ...groupID) clusters.Group {
	g.Members.After = earlier
	return g
}

// requireOrder checks that each old machine of one group had stopped before another started its first with an image.
func (w *world) requireOrder(first, then groupID, image string) {
	w.T.Helper()
	for _, old := range w.runsOf(first) {
		for _, next := range w.runsOf(then) {
			if old.Spec.Shape.Image != image && next.Spec.Shape.Image == image {
				require.True(w.T, !old.ended.IsZero() && old.ended.Before(next.began), "%s came before the end of %s", next.Key.Node, old.Key.Node)
			}
		}
	}
}

func TestWorkersKeepTheirImageWhileTheControlPlaneFailsWithIts(t *testing.T) {
	play(t, func(w *world) {
		build := func(control, workers string) groups {
			return groups{"cp": quorum(3, control), "w": after(servers(4, workers, "cp"), "cp")}
		}
		w.reach(build("v1", "v1"))
		time.Sleep(20 * time.Minute)
		w.apply(build("bad", "v2"))
		time.Sleep(25 * time.Minute)
		require.Equal(t, "v1 v1 v1 v1", w.images("w"))
		require.Contains(t, w.now().Conditions["w"].Message, `w waits for the rollout of cp, unless you remove its setting "after"; cp `)

		w.reach(build("v2", "v2"))
		require.Equal(t, "v2 v2 v2 v2", w.images("w"))
		w.requireOrder("cp", "w", "v2")
	})
}

func TestEachKindWaitsAndIsRepairedWithItsOldImage(t *testing.T) {
	playEach(t, []string{"plain", "quorum", "switchover", "gang", "stand-ins"}, func(w *world, kind string) {
		build := func(image string, earlier ...groupID) groups {
			return groups{"db": quorum(1, image), "w": after(ofKind(kind, 3, image), earlier...)}
		}
		w.reach(build("v1", "db"))
		old := w.keys("w")
		w.apply(build("v2", "db")) // A single database waits for a person.
		time.Sleep(5 * time.Minute)
		w.Start()
		time.Sleep(15 * time.Minute)
		require.Equal(w.T, old, w.keys("w"))
		c := w.now()
		require.Equal(w.T, groupID("db"), c.Controller.Driver().StatusOf("w").Awaits)
		require.Equal(w.T, condition.Blocked, c.Conditions["w"].State, c.Conditions["w"].Message)
		require.Contains(w.T, c.Conditions["w"].Message, "waits for the rollout of db")
		require.NotEmpty(w.T, c.Condition.Remedies)

		require.True(w.T, c.Controller.Lost(old[1].Token(), "a test"))
		time.Sleep(10 * time.Minute)
		require.Equal(w.T, 2, w.live(old...))
		require.Equal(w.T, "v1 v1 v1", w.images("w"))

		w.apply(build("v2"))
		time.Sleep(20 * time.Minute)
		require.Equal(w.T, "v2 v2 v2", w.images("w"), "the end of After ends the wait")
	})
}

func TestEachKindIsWaitedFor(t *testing.T) {
	playEach(t, []string{"plain", "switchover", "gang"}, func(w *world, kind string) {
		build := func(image string) groups {
			return groups{"first": ofKind(kind, 3, image), "between": after(servers(1, "v1"), "first"), "w": after(servers(2, image), "between")}
		}
		w.reach(build("v1"))
		w.reach(build("v2"))
		require.Equal(w.T, "v2 v2", w.images("w"))
		w.requireOrder("first", "w", "v2")
	})
}

func TestGroupsWithoutAProgramKeepTheirOrder(t *testing.T) {
	play(t, func(w *world) {
		var journal bytes.Buffer
		w.Config.Configure = func(_ string, config *provisioning.ControllerConfig) { config.Journal = &journal }
		w.useAgents()
		build := func(image string) groups {
			return groups{"cp": agents(3, image), "w": after(agents(2, image), "cp")}
		}
		w.reach(build("v1"))
		control, workers := w.keys("cp"), w.keys("w")
		w.apply(build("v2"))
		for began := time.Now(); w.live(control...) > 0; time.Sleep(100 * time.Millisecond) {
			require.Less(t, time.Since(began), time.Hour)
			require.Equal(t, workers, w.keys("w"))
		}
		w.ready()
		require.Zero(t, w.live(workers...))

		require.NoError(t, w.Stop())
		_, err := provisioning.Replay(&journal)
		require.NoError(t, err, "the journal has the order")
	})
}

func TestAGroupThatWaitsGrowsWithTheImageThatItRuns(t *testing.T) {
	play(t, func(w *world) {
		build := func(db, image string, count int) groups {
			return groups{"db": quorum(1, db), "w": after(servers(count, image), "db")}
		}
		w.reach(build("v1", "v1", 2))
		w.reach(build("v1", "v2", 2)) // It is too young to be the fallback.
		w.apply(build("v3", "v3", 3))
		time.Sleep(10 * time.Minute)
		require.Equal(t, "v2 v2 v2", w.images("w"))

		w.reach(build("v1", "v3", 3))
		require.Equal(t, "v3 v3 v3", w.images("w"), "undoing the earlier rollout ends the wait")
	})
}

// Needs puts the program of the masters first, and After the machines of the others.
func TestAfterMayRunAgainstNeeds(t *testing.T) {
	playEach(t, []string{"plain", "quorum", "gang"}, func(w *world, kind string) {
		build := func(version string) groups {
			data := ofKind(kind, 3, version)
			data.Members.Needs = []groupID{"master"}
			all := groups{"master": after(quorum(3, version), "data"), "data": data}
			for _, g := range all {
				g.Members.Program.Command = []string{"serve", version}
			}
			return all
		}
		w.reach(build("v1"))
		w.reach(build("v2"))
		require.Equal(w.T, "v2 v2 v2", w.images("master"))
		w.requireOrder("data", "master", "v2")
	})
}

func TestAProgramDoesNotWaitForAfter(t *testing.T) {
	play(t, func(w *world) {
		workers := after(servers(2, "v1"), "db")
		w.reach(groups{"db": quorum(1, "v1"), "w": workers})
		workers.Members.Program.Command = []string{"serve", "-new"}
		w.apply(groups{"db": quorum(1, "v2"), "w": workers})
		_, err := w.Await(name, "w")
		require.NoError(t, err)
		require.Equal(t, 2, w.stops("w"))
	})
}

func TestATaskBeginsAfterTheRollout(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"db": quorum(1, "v1")})
		job := after(ofKind("task", 1, "v2"), "db")
		w.apply(groups{"db": quorum(1, "v2"), "job": job})
		time.Sleep(2 * time.Hour)
		require.Empty(t, w.runsOf("job"))
		require.Contains(t, w.now().Conditions["job"].Message, "waits for the rollout of db")

		w.apply(groups{"db": quorum(1, "v1"), "job": job})
		time.Sleep(5 * time.Minute)
		require.Equal(t, "v2", w.images("job"))
	})
}

func TestAWrongOrderIsRefused(t *testing.T) {
	play(t, func(w *world) {
		for problem, all := range map[string]groups{
			"not among the groups": {"a": after(agents(1, "v1"), "b")},
			"the group itself":     {"a": after(servers(1, "v1"), "a")},
			"a after b after a":    {"a": after(agents(1, "v1"), "b"), "b": after(servers(1, "v1"), "a")},
			"the task b":           {"a": after(servers(1, "v1"), "b"), "b": ofKind("task", 1, "v1")},
		} {
			var kept []members.Group
			for id, g := range all {
				g.Members.ID = id
				kept = append(kept, g.Members)
			}
			_, ofKeeper := members.New(kept...)
			for _, err := range []error{ofKeeper, w.Put(name, all)} {
				require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
				setting, isTyped := errors.AsType[*provisioning.SettingError](err)
				require.True(t, isTyped, err)
				require.True(t, strings.HasSuffix(setting.Field, "After"), setting.Field)
				require.Contains(t, setting.Problem, problem)
			}
		}
		require.Empty(t, w.Names())
	})
}

func TestNeedsWithholdsNoPatchFromTheWorkers(t *testing.T) {
	playEach(t, []string{"single database", "halted head", "chain"}, func(w *world, why string) {
		all := groups{"db": quorum(1, "v1"), "w": servers(2, "v1", "db")}
		next := quorum(1, "v2")
		switch why {
		case "halted head":
			all["db"] = servers(2, "v1")
			next = servers(2, "bad")
			next.RetryPolicy.BootstrapTimeout = 3 * time.Minute
		case "chain":
			all["api"] = servers(1, "v1", "db")
			all["w"] = servers(2, "v1", "api")
		}
		w.reach(all)
		all["db"] = next
		w.apply(all)
		time.Sleep(20 * time.Minute)
		all["w"] = servers(2, "patched", all["w"].Members.Needs...)
		w.apply(all)
		time.Sleep(45 * time.Minute)
		require.Equal(w.T, "patched patched", w.images("w"))
	})
}

func TestWorkersThatAreDownGetTheirNewImageDespiteNeeds(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"db": quorum(1, "v1"), "w": servers(2, "v1", "db")})
		time.Sleep(20 * time.Minute)
		w.sicken(func(p *memberstest.Process) bool { return p.Spec.GroupID == "w" && p.Spec.Shape.Image == "v1" })
		time.Sleep(time.Minute)
		w.apply(groups{"db": quorum(1, "v2"), "w": servers(2, "v2", "db")})
		time.Sleep(90 * time.Minute)
		require.Equal(t, "v2 v2", w.images("w"))
	})
}

// As in Elasticsearch, a new master is unhealthy until a data node has its version.
func TestANeededGroupMayComeLastWithoutAfter(t *testing.T) {
	play(t, func(w *world) {
		w.sicken(func(p *memberstest.Process) bool {
			return p.Spec.GroupID == "db" && p.Spec.Shape.Image == "v2" && !strings.Contains(w.images("w"), "v2")
		})
		w.reach(groups{"db": quorum(3, "v1"), "w": servers(2, "v1", "db")})
		w.apply(groups{"db": quorum(3, "v2"), "w": servers(2, "v2", "db")})
		time.Sleep(40 * time.Minute)
		require.Equal(t, "v2 v2 v2", w.images("db"))
	})
}

func TestANewProgramDoesNotMeetTheOldImage(t *testing.T) {
	playEach(t, []string{"needs", "after"}, func(w *world, setting string) {
		w.reach(groups{"db": quorum(3, "v1"), "w": servers(2, "v1", "db")})
		old := w.keys("w")
		g := servers(2, "v2", "db")
		g.Members.Program.Command = []string{"serve", "-new"}
		if setting == "after" {
			g = after(g, "db")
		}
		w.apply(groups{"db": quorum(3, "v2"), "w": g})
		require.True(w.T, w.now().Controller.Lost(old[0].Token(), "a test"))
		w.ready()
		for _, r := range w.runsOf("w") {
			require.Equal(w.T, r.Spec.Shape.Image == "v2", len(r.Args) == 2, "%s runs %v on %s", r.Key.Node, r.Args, r.Spec.Shape.Image)
		}
	})
}

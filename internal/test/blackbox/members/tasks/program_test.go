// This file tests changes of a program in groups that do not end (M20).

package tasks

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// begin runs the group g with the command v1.
func (w *world) begin(count int, kind members.Membership) {
	w.Add("g", count, kind)
	w.setProgram("g", "v1", "check")
	w.Settle(count)
}

// deploy changes the program of g, and returns the fewest commands that have run at once in the time after that.
func (w *world) deploy(command, health string, d time.Duration) (fewest int) {
	w.setProgram("g", command, health)
	w.Restart()
	return w.watch(d)
}

func (w *world) watch(d time.Duration) (fewest int) {
	fewest = len(w.Machines)
	for end := time.Now().Add(d); time.Now().Before(end); {
		w.Pass(5 * second)
		fewest = min(fewest, len(slices.DeleteFunc(w.Live("g"), func(m *machine) bool { return !m.Running })))
	}
	return fewest
}

// expectRan compares the commands of all machines that the group has ever had, in any order and without repeated crashes.
func (w *world) expectRan(group string, want ...string) {
	w.T.Helper()
	var got []string
	for _, m := range w.Machines {
		if m.Is(group) {
			got = append(got, strings.Join(slices.CompactFunc(slices.Clone(m.Ran), func(a, b string) bool { return a == b && a == "crash" }), " "))
		}
	}
	require.ElementsMatch(w.T, want, got, members.Concerns(w.Controller, provisioning.NodeGroupID(group)))
}

func (w *world) expectCall(text string) {
	w.T.Helper()
	all := members.Concerns(w.Controller, "g")
	require.True(w.T, slices.ContainsFunc(all, func(c members.Concern) bool { return c.NeedsPerson && strings.Contains(c.Text, text) }), "%+v", all)
}

func TestAChangeRestartsEachCommandOnce(t *testing.T) {
	for kind, fewest := range map[members.Membership]int{"": 2, members.Quorum: 2, members.Gang: 0} {
		withPrograms(t, func(w *world) {
			w.begin(3, kind)
			before := w.deploy("v2", "check", minute)
			w.Restart()
			assert.Equal(t, fewest, min(before, w.watch(4*minute)), kind)
			w.expectRan("g", "v1 v2", "v1 v2", "v1 v2")
			assert.Empty(t, members.Concerns(w.Controller, "g"))
		})
	}
}

func TestBatchesGrowToMaxUnavailable(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.Add("g", 7, "").Rollout.MaxUnavailable = provisioning.Percent(50)
		w.setProgram("g", "v1", "check")
		w.Settle(7)
		assert.Equal(t, 6, w.deploy("v2", "check", 40*second))
		assert.Equal(t, 4, w.watch(3*minute))
		w.expectRan("g", slices.Repeat([]string{"v1 v2"}, 7)...)
	})
}

func TestABadProgramStopsAtTheFirstMachine(t *testing.T) {
	verify.Slow(t)
	for _, kind := range []members.Membership{"", members.Quorum} {
		withPrograms(t, func(w *world) {
			w.begin(3, kind)
			require.Equal(t, 2, w.deploy("crash", "check", 40*minute))
			w.expectCall("keeps exiting")
			w.Config.Shape.Group("g").Count = 4
			w.Restart()
			w.Pass(5 * minute)
			w.deploy("v1", "check", 2*minute)
			w.expectRan("g", "v1 crash v1", "v1", "v1", "v1")
			assert.Empty(t, members.Concerns(w.Controller, "g"))
		})
	}
}

func TestATrialEnds(t *testing.T) {
	verify.Slow(t)
	withPrograms(t, func(w *world) {
		w.begin(3, "")
		w.deploy("v2", "check", 35*minute)
		bad := w.In("g-1")
		w.Do(func() { w.Exit = func(m *machine) (int, bool) { return 1, m == bad } })
		w.Pass(16 * minute) // its spec has worked, so it gets the tolerance of its group
		assert.NotEqual(t, bad.Key, w.In("g-1").Key)
	})
}

func TestABadFirstProgramIsCorrectedOnItsMachines(t *testing.T) {
	verify.Slow(t)
	for _, kind := range []members.Membership{"", members.Quorum, members.Gang} {
		withPrograms(t, func(w *world) {
			w.Add("g", 3, kind)
			w.setProgram("g", "crash", "check")
			w.Start()
			w.Pass(40 * minute)
			w.expectCall("does not work")
			w.deploy("v1", "check", 2*minute)
			w.expectRan("g", "crash v1", "crash v1", "crash v1")
			assert.Empty(t, members.Concerns(w.Controller, "g"))
		})
	}
}

// Founders that were replaced one by one would each get other peers.
func TestABadFirstSpecIsReplacedOnAllFoundersTogether(t *testing.T) {
	verify.Slow(t)
	for name, corrected := range map[string]provisioning.NodeShape{
		"the image lacks the database": {Image: "v2"},
		"the machines are too small":   {Image: "v1", InstanceType: "large"},
	} {
		t.Run(name, func(t *testing.T) {
			withPrograms(t, func(w *world) {
				w.Exit = func(m *machine) (int, bool) { return 127, !assert.ObjectsAreEqual(corrected, m.Spec.Shape) }
				w.Healthy = func(m *machine) bool { return assert.ObjectsAreEqual(corrected, m.Spec.Shape) }
				founders := w.failToFound("check")
				w.Config.Shape.Group("g").Shape = corrected
				w.Restart()
				w.passUntil(10*minute, func() bool { return w.Working() > 0 })
				assert.Zero(t, kept(founders))
				w.Pass(minute)
				assert.Equal(t, 3, w.Working())
				assert.Len(t, w.Machines, 6)
			})
		})
	}
}

// The database works, and may have data although no check has shown that.
func TestFoundersTakeTurnsIfTheirCheckIsCorrectedWithTheirImage(t *testing.T) {
	verify.Slow(t)
	withPrograms(t, func(w *world) {
		founders := w.failToFound("broken")
		w.Config.Shape.Group("g").Shape.Image = "v2"
		assert.Equal(t, 2, w.deploy("v1", "check", 30*minute))
		assert.Zero(t, kept(founders))
	})
}

// failToFound starts a quorum, and returns its machines once it has called for a person.
func (w *world) failToFound(health string) []*machine {
	w.Add("g", 3, members.Quorum)
	w.setProgram("g", "v1", health)
	w.Start()
	w.Pass(40 * minute)
	w.expectCall("does not work")
	return w.Live("g")
}

// The check stops working on all members, as when its login has expired. The database is well.
func TestACorrectedCheckTakesEffectWithoutARestart(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.begin(3, members.Quorum)
		w.Do(func() { w.Healthy = func(m *machine) bool { return m.PassesOtherThan("check") } })
		w.Pass(5 * minute)
		w.expectCall("no majority")
		w.deploy("v1", "corrected", 2*minute)
		w.expectRan("g", "v1", "v1", "v1")
		assert.Empty(t, members.Concerns(w.Controller, "g"))
	})
}

func TestABrokenCheckNeverTakesOver(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.begin(1, members.Quorum)
		w.deploy("v1", "broken", 12*minute)
		w.expectCall("the old one still counts")
		assert.Equal(t, 1, w.Working())
	})
}

func TestOnlyARestartTogetherEndsTheWaitOfAPause(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.begin(3, members.Quorum)
		require.NoError(t, w.Controller.Pause(w.T.Context()))
		require.NoError(t, members.Restart(w.T.Context(), w.Controller, "g"))
		require.Equal(t, 3, w.watch(2*minute))
		require.NoError(t, members.RestartTogether(w.T.Context(), w.Controller, "g"))
		require.Zero(t, w.watch(minute))
		w.expectRan("g", "v1 v1", "v1 v1", "v1 v1")
	})
}

func TestALostStoreTakesNoProgramBackUnasked(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.begin(1, members.Quorum)
		w.deploy("v2", "check", 2*minute)
		w.Config.Store = new(fakebackend.Store)
		w.deploy("v1", "check", 3*minute)
		require.NoError(t, w.Controller.Resume(w.T.Context()))
		w.Pass(10 * minute)
		w.expectCall("the store does not know")
		w.expectRan("g", "v1 v2")
		require.ErrorIs(t, members.Restart(w.T.Context(), w.Controller, "g"), provisioning.ErrInvalidConfig)
		require.NoError(t, members.ConfirmProgram(w.T.Context(), w.Controller, "g"))
		w.Pass(minute)
		w.expectRan("g", "v1 v2 v1")
	})
}

func TestWorkersWaitForTheirHeadAndShareItsTrial(t *testing.T) {
	verify.Slow(t)
	withPrograms(t, func(w *world) {
		w.Add("head", 1, "")
		w.Add("g", 2, "", "head")
		w.setProgram("head", "v1", "check")
		w.setProgram("g", "v1", "check")
		w.Settle(3)
		w.setProgram("head", "crash", "check")
		w.deploy("v2", "check", 5*minute)
		w.expectRan("g", "v1", "v1")

		w.Do(func() {
			w.Exit = func(m *machine) (int, bool) { return 1, m.Is("g") && w.In("head").Command() == "locked" }
		})
		w.setProgram("head", "locked", "check")
		w.deploy("v1", "check", 45*minute)
		w.expectCall("a group that it needs has changed")
		assert.Len(t, w.Machines, 3)
	})
}

func TestAHaltTakesAnImageBackWithItsProgram(t *testing.T) {
	verify.Slow(t)
	for _, replaces := range []bool{false, true} {
		withPrograms(t, func(w *world) {
			w.Add("g", 1, "")
			w.setProgram("g", "v1", "check").ReplacesMachines = replaces
			w.Settle(1)
			if w.setProgram("g", "crash", "check").ReplacesMachines = replaces; !replaces {
				w.Config.Shape.Group("g").Shape.Image = "v2"
			}
			w.Restart()
			w.Pass(25 * minute)
			require.NotZero(t, w.Controller.Driver().StatusOf("g").Halted)
			w.Take(w.In("g"))
			w.Pass(25 * minute)
			w.expectRan("g", "v1", "crash", "crash", "crash", "v1")
		})
	}
}

func TestAQuorumKeepsItsOldBoot(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.Script.TakesPrograms = false
		w.Add("g", 1, members.Quorum)
		w.Settle(1)
		w.deploy("program", "check", minute)
		require.Empty(t, members.Concerns(w.Controller, "g"))
		w.deploy("v2", "check", minute)
		w.expectCall("Reboot that machine once")
		w.Do(func() { w.Script.TakesPrograms = true })
		w.Pass(minute)
		w.expectRan("g", "boot v2")
	})
}

func TestAProgramThatOutlivesItsSettingCallsAPerson(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.Add("g", 1, members.Quorum)
		w.Settle(1)
		backup := w.BackUp()
		w.deploy("v2", "check", minute)
		w.Config.Store, w.Groups[0].Program = backup, nil
		w.Restart()
		w.Pass(minute)
		w.expectCall("in place of the command of its boot")
		verdict := new(assess.Observer).Look(w.Controller, assess.IntentOf(w.Controller)).Groups["g"]
		assert.Equal(t, condition.Blocked, verdict.State)
		assert.EqualValues(t, "StrayProgram", verdict.Reason)

		w.deploy("program", "check", minute)
		require.NoError(t, members.ConfirmProgram(w.T.Context(), w.Controller, "g"))
		w.Pass(2 * minute)
		w.Groups[0].Program = nil
		w.Restart()
		w.Pass(minute)
		w.expectRan("g", "boot v2 program")
		assert.Empty(t, members.Concerns(w.Controller, "g"), "it runs the command of its boot again")
	})
}

func TestFilesAreOnlyForTheirGroupAndGoWithIt(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.Add("other", 1, "")
		w.Add("g", 1, "")
		w.setProgram("other", "v1", "check")
		for _, text := range []string{"first", "second"} {
			w.setProgram("g", "v1", "check").Files = fstest.MapFS{"file": {Data: []byte(text)}}
			w.Settle(2)
			require.Len(t, w.Controller.Memos("members//archives/"), 1)
			w.Do(func() {
				m := w.In("g")
				for _, query := range []string{"program=" + m.Hooks.Digest, "files=" + m.Hooks.Files} {
					assert.NotEmpty(t, w.Post(m, "/home/members?"+query, ""))
					assert.Empty(t, w.Post(w.In("other"), "/home/members?"+query, ""))
				}
			})
			w.Stop()
		}
		w.Groups, w.Config.Shape.Groups = w.Groups[:1], w.Config.Shape.Groups[:1]
		w.Start()
		w.Pass(11 * minute)
		assert.Empty(t, append(w.Controller.Memos("members//archives/"), w.Controller.Memos("members//programs/g/")...))
	})
}

func TestAProgramThatCannotRunIsRefused(t *testing.T) {
	for want, spoil := range map[string]func(*members.Group){
		"has no command":  func(g *members.Group) { g.Program.Command = nil },
		"NUL byte":        func(g *members.Group) { g.Program.Setup = []string{"a\x00"} },
		"not UTF-8":       func(g *members.Group) { g.Program.Env["A"] = "\xff" },
		"64 KiB":          func(g *members.Group) { g.Program.Env["A"] = strings.Repeat("a", 64<<10) },
		"underscores":     func(g *members.Group) { g.Program.Env["A;B"] = "" },
		"sets itself":     func(g *members.Group) { g.Program.Env["SWACTOR_INDEX"] = "" },
		"needs a program": func(g *members.Group) { g.Program, g.Task = nil, &members.Task{MaxDuration: -1, KeepFor: hour} },
	} {
		g := members.Group{ID: "g", Program: &members.Program{Commands: members.Commands{Command: []string{"a"}}, Env: map[string]string{}}}
		spoil(&g)
		_, err := members.New(g)
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(t, err, want)
	}
}

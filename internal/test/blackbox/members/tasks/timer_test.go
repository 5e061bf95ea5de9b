// This file tests the timers with which machines end their own bill (M21).

package tasks

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// withTimers plays a story with a task of two machines that need a sidecar. Their commands run for ever.
func withTimers(t *testing.T, kind members.Membership, task members.Task, story func(*world)) {
	withPrograms(t, func(w *world) {
		w.StartsTimers = true
		w.addSidecar()
		w.addTask(2, kind, task, "head")
		w.setProgram("g", "v1", "check")
		story(w)
	})
}

func TestOnlyATaskWithADeadlineAndItsSidecarsGetTimers(t *testing.T) {
	type needs = []provisioning.NodeGroupID
	limited := &members.Task{MaxDuration: hour}
	play(t, func(w *world) {
		w.StartsTimers = true
		for _, g := range []members.Group{
			{ID: "timed-task", Task: limited, Needs: needs{"timed-sidecar", "head", "shared", "patient"}},
			{ID: "timed-gang", Task: limited, Membership: members.Gang, Needs: needs{"timed-sidecar"}},
			{ID: "timed-sidecar", Sidecar: true, Needs: needs{"timed-inner"}},
			{ID: "timed-inner", Sidecar: true},
			{ID: "head"},
			{ID: "service", Needs: needs{"shared"}},
			{ID: "shared", Sidecar: true, Needs: needs{"shared-inner"}},
			{ID: "shared-inner", Sidecar: true},
			{ID: "endless", Task: &members.Task{MaxDuration: -1}, Needs: needs{"patient"}},
			{ID: "patient", Sidecar: true},
			{ID: "quorum", Membership: members.Quorum},
			{ID: "gang", Membership: members.Gang},
			{ID: "unscripted", Task: limited},
		} {
			w.Add(g.ID, 1, "")
			w.Groups[len(w.Groups)-1] = g
		}
		agent := provisioning.BootSpec{StartSwactorCommand: "agent"}
		w.Config.Shape.Group("unscripted").Boot = agent
		w.AddSpec("unkept", 1, agent)
		w.Start()
		w.Pass(10 * minute)
		require.Len(t, w.Machines, len(w.Config.Shape.Groups))
		for _, m := range w.Machines {
			assert.Equal(t, m.Is("timed-"), !m.EndsAt.IsZero(), m.Key.Node)
		}
	})
}

func TestWithoutTheServiceTheBillEndsAndTheResultIsUnknown(t *testing.T) {
	verify.Slow(t)
	for name, later := range map[string]time.Duration{"the same limit": 10 * minute, "a longer one": 9 * hour, "none": -1} {
		for _, kind := range []members.Membership{"", members.Gang} {
			t.Run(name+" "+string(kind), func(t *testing.T) {
				withTimers(t, kind, members.Task{MaxDuration: 10 * minute, MaxRestarts: 3}, func(w *world) {
					w.Settle(3)
					w.Stop()
					w.Pass(66 * minute)
					require.Len(t, w.Live(""), 3)
					w.Pass(2 * minute)
					require.Empty(t, w.Live(""))

					w.task().MaxDuration = later
					w.Start()
					w.Pass(2 * minute)
					assert.Contains(t, w.result().Failure, "result unknown")
					w.expect(1, 3, 3)
					w.retry()
					w.Pass(8 * minute)
					assert.Equal(t, 3, w.Working())
				})
			})
		}
	}
}

// At Compute Engine, a machine that has powered off is still listed.
func TestMachinesThatHavePoweredOffGetNoSuccessors(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.Settle(3)
		w.Stop()
		for _, m := range w.Machines {
			w.Do(func() { m.Off = true })
			require.Equal(t, 1, w.Cloud.Kill(m.Key.Node))
		}
		w.Pass(2 * hour)
		w.Start()
		w.Pass(2 * minute)
		assert.Contains(t, w.result().Failure, "result unknown")
		w.expect(1, 3, 3)
	})
}

func TestNothingIsRentedAfterTheDeadline(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.AnswerCreates(fakebackend.OutOfCapacity())
		w.Start()
		w.Pass(minute)
		w.Stop()
		w.AnswerCreates(fakebackend.OK())
		w.Pass(20 * minute)
		w.Start()
		w.Pass(2 * minute)
		w.expect(124, 0, 0)
	})
}

func TestTheMachinesOfTheLastRunDoNotGetTheTimeOfTheNext(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.Settle(3)
		old := w.In("g-0")
		end := old.EndsAt
		require.NoError(t, w.Controller.PauseAll(w.T.Context()))
		w.Config.Shape.Group("g").Shape.Image, w.task().MaxDuration = "v2", 12*hour
		w.task().Version = "next"
		w.Restart()
		w.Pass(2 * minute)
		require.Equal(t, "next", w.result().Version)
		require.Zero(t, old.TermAt)
		assert.WithinDuration(t, end, old.EndsAt, minute)
	})
}

func TestASuccessorThatIsNeverAnsweredEndsWithTheOthers(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: hour}, func(w *world) {
		w.Settle(3)
		_, err := w.Controller.Replace("g-1", "")
		require.NoError(t, err)
		w.Pass(minute)
		require.False(t, w.In("g-1").Started)
		w.Do(func() { assert.WithinDuration(t, w.In("g-0").EndsAt, w.In("g-1").EndsAt, 5*second) })
	})
}

func TestAnswersPutTheTimersOffUntilTheOutputsHaveArrived(t *testing.T) {
	verify.Slow(t)
	blocked := filepath.Join(t.TempDir(), "results")
	require.NoError(t, os.WriteFile(blocked, nil, 0o600))
	withTimers(t, "", members.Task{MaxDuration: 10 * minute, Outputs: blocked}, func(w *world) {
		w.Settle(3)
		w.Pass(80 * minute)
		require.Positive(t, w.In("g-0").Failures)
		w.CutFor(2 * minute)
		require.NoError(t, os.Remove(blocked))
		w.Pass(3 * minute)
		w.expect(124, 3, 3)
		files, err := filepath.Glob(filepath.Join(blocked, "g/latest/*/*"))
		require.NoError(t, err)
		assert.Len(t, files, 2)
	})
}

func TestANewLimitReachesTheTimers(t *testing.T) {
	for _, limit := range []time.Duration{3 * hour, -1} {
		withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
			w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= 80*minute }
			w.Settle(3)
			w.task().MaxDuration = limit
			w.Restart()
			w.Pass(minute)
			w.Stop()
			w.Pass(90 * minute)
			w.Start()
			w.Pass(3 * minute)
			w.expect(0, 3, 3)
		})
	}
}

func TestKeptMachinesEndThemselvesAndTheResultStays(t *testing.T) {
	for _, hasTimers := range []bool{true, false} {
		task := members.Task{MaxDuration: 9 * hour, KeepFor: 20 * minute, Outputs: t.TempDir()}
		withTimers(t, members.Gang, task, func(w *world) {
			if !hasTimers {
				w.StartsTimers = false
			}
			w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= minute }
			w.Start()
			for range 100 { // the service leaves as soon as it may
				if w.Pass(5 * second); w.result().EndsItself {
					break
				}
			}
			r := w.result()
			require.NotZero(t, r.IdleUntil)
			if require.Equal(t, hasTimers, r.EndsItself); !hasTimers {
				return
			}
			w.Stop()
			w.Pass(25 * minute)
			for _, m := range w.Machines {
				assert.WithinRange(t, m.GoneAt, r.IdleUntil, r.IdleUntil.Add(minute), m.Key.Node)
			}
			w.Start()
			w.Pass(2 * minute)
			w.expect(0, 3, 3)
		})
	}
}

// Four lost machines would fail the new run if they counted as its own.
func TestTheNextRunAfterKeptMachinesHaveEnded(t *testing.T) {
	verify.Slow(t)
	for name, again := range map[string]func(*world){
		"an edit": func(w *world) { w.setProgram("g", "v2", "check"); w.Start() },
		"a retry": func(w *world) { w.Start(); w.retry() },
	} {
		for _, kind := range []members.Membership{"", members.Gang} {
			t.Run(name+" "+string(kind), func(t *testing.T) {
				withTimers(t, kind, members.Task{MaxDuration: hour, KeepFor: 10 * minute, Outputs: t.TempDir()}, func(w *world) {
					w.taskGroup().Count = 4
					w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= minute }
					w.Start()
					w.Pass(8 * minute)
					w.Stop()
					w.Pass(15 * minute)
					require.Empty(t, w.Live(""))
					again(w)
					w.Pass(8 * minute)
					assert.Equal(t, [3]int{4, 10, 10}, [3]int{w.result().Done, len(w.Machines), w.starts()}, "done, machines, starts")
				})
			})
		}
	}
}

// The backup has the timers of the shorter limit, and the machines cannot report at first.
func TestAnOldStoreDoesNotTakeSilenceForEndedTimers(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.Settle(3)
		backup := w.BackUp()
		w.task().MaxDuration = 9 * hour
		w.Restart()
		w.Pass(minute)
		w.Stop()
		w.Pass(2 * hour)
		w.Config.Store = backup
		w.Start()
		w.CutFor(3 * minute)
		w.Pass(5 * minute)
		assert.False(t, w.result().Over)
		assert.Equal(t, [2]int{3, 3}, [2]int{w.Working(), w.starts()})
	})
}

func TestAGroupThatStopsBeingATaskGetsMachinesWithoutTimers(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: hour}, func(w *world) {
		w.Settle(3)
		old, head := w.Live("g"), w.In("head")
		w.taskGroup().Task, w.taskGroup().Count = nil, 0
		w.Restart()
		w.Pass(10 * minute)
		assert.Zero(t, kept(old))
		w.Stop()
		w.Pass(2 * hour)
		assert.Equal(t, 3, w.Working())
		assert.Same(t, head, w.In("head"))
	})
}

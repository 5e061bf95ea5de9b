// This file tests what limits the tries of a task, and which successes count (M14).

package tasks

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func playEachKindWithNewScript(t *testing.T, story func(*world, members.Membership)) {
	forEachKind(t, func(t *testing.T, kind members.Membership) { withNewScript(t, func(w *world) { story(w, kind) }) })
}

func (w *world) passUntil(limit time.Duration, holds func() bool) {
	w.T.Helper()
	for end := time.Now().Add(limit); !holds(); w.Pass(5 * second) {
		require.True(w.T, time.Now().Before(end), "not within %v: %+v", limit, w.result())
	}
}

func (w *world) resultWithin(limit time.Duration) members.Result {
	w.T.Helper()
	w.passUntil(limit, func() bool { return w.result().Ended })
	return w.result()
}

// overloadHead lets the head run out of memory that long after each start of the job, which then exits too.
func (w *world) overloadHead(after time.Duration) {
	w.Exit = func(m *machine) (int, bool) {
		if m.Is("head") {
			return 137, slices.ContainsFunc(w.Live("g"), func(g *machine) bool { return g.Running && g.Age() > after && g.StartedAt.After(m.StartedAt) })
		}
		heads := w.Live("head")
		return 3, len(heads) == 0 || heads[0].NoticedAt.After(m.StartedAt)
	}
}

func TestAJobThatCrashesItsHeadUsesUpItsRestarts(t *testing.T) {
	verify.Slow(t)
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{MaxRestarts: 3}, "head")
		w.overloadHead(16 * minute)
		w.Start()
		assert.Zero(w.T, w.resultWithin(100*minute).Excused)
		assert.Equal(w.T, [2]int{3, 4}, [2]int{w.result().Status, w.Machines[slices.IndexFunc(w.Machines, isOfTask)].Starts}, "status and starts")
	})
}

func isOfTask(m *machine) bool { return m.Is("g") }

func TestAHeadThatLeavesOrRebootsExcusesOneTry(t *testing.T) {
	verify.Slow(t)
	reboot := func(w *world, head *machine) {
		w.Do(func() { head.Cut, head.Running, head.Health = true, false, "" })
		w.Pass(4 * minute) // which is longer than a verdict waits for a head that reports
		w.Do(func() { head.Cut, head.BootID = false, "second" })
	}
	for name, lose := range map[string]func(*world, *machine){
		"taken":                        (*world).Take,
		"rebooted":                     reboot,
		"rebooted without the service": func(w *world, head *machine) { w.Stop(); reboot(w, head); w.Start() },
	} {
		t.Run(name, func(t *testing.T) {
			playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
				w.addSidecar()
				w.addTask(1, kind, members.Task{}, "head")
				w.Settle(2)
				w.Exit = func(m *machine) (int, bool) { return 3, m.Is("g") && m.Age() > minute }
				lose(w, w.In("head"))
				r := w.resultWithin(30 * minute)
				assert.Equal(w.T, [3]int{1, 1, 3}, [3]int{r.Excused, r.Failures, r.Status}, "excused, failed and status")
			})
		})
	}
}

func TestASidecarThatNeverComesUpFailsItsTask(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{MaxRestarts: 3}, "head")
		w.Exit = func(m *machine) (int, bool) { return 127, m.Is("head") }
		w.Start()
		w.Pass(4 * minute)
		w.Restart()
		assert.Contains(w.T, w.resultWithin(20*minute).Failure, "no machine of its sidecar head has come up")
		tried := slices.DeleteFunc(slices.Clone(w.Machines), func(m *machine) bool { return !m.Started })
		assert.Len(w.T, tried, 3, "the controller may rent one more before the result is stored")
	})
}

func TestABadProgramOfASidecarFailsItsTask(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.addSidecar()
		w.addTask(1, "", members.Task{}, "head")
		w.setProgram("head", "crash", "check")
		w.setProgram("g", "v1", "check")
		w.Start()
		assert.Contains(t, w.resultWithin(10*minute).Failure, "the program of its sidecar head does not work")
		assert.Len(t, w.Machines, 2)

		w.setProgram("head", "v2", "check")
		w.Restart()
		w.retry()
		w.passUntil(10*minute, func() bool { return w.Working() == 2 })
	})
}

func TestALongJobOutlastsAnOutage(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		worked, outage time.Duration
		status         int
	}{{40 * minute, 3 * minute, 0}, {hour, 14 * minute, 0}, {2 * hour, 17 * minute, 1}} {
		t.Run(c.outage.String(), func(t *testing.T) {
			playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{MaxRestarts: 3})
				w.Start()
				w.Pass(c.worked)
				down := time.Now()
				w.Exit = func(m *machine) (int, bool) {
					if time.Since(down) < c.outage {
						return 1, true
					}
					return 0, true
				}
				w.Pass(minute)
				w.Restart()
				assert.Equal(w.T, c.status, w.resultWithin(25*minute).Status)
			})
		})
	}
}

func TestABugAtTheStartFailsWithoutPauses(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addTask(1, kind, members.Task{MaxRestarts: 3})
		w.Exit = exitAtOnce(7)
		w.Start()
		w.resultWithin(bootTime + 2*minute)
		w.expect(7, 1, 4)
	})
}

func TestARankThatLeavesHasItsDrainTimeoutOrTheTimeOfThoseThatStay(t *testing.T) {
	for _, c := range []struct {
		general, drain, want time.Duration
	}{{0, 0, 2 * minute}, {0, 7 * minute, 7 * minute}, {9 * minute, 0, 9 * minute}, {9 * minute, 7 * minute, 7 * minute}} {
		withNewScript(t, func(w *world) {
			w.addTask(2, members.Gang, members.Task{})
			w.Config.Retry.DrainTimeout = c.general
			w.Config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"g": {DrainTimeout: c.drain}}
			w.Settle(2)
			leaver := w.In("g-1")
			leaver.IgnoresTerm = true
			require.NoError(t, w.Controller.Retire(w.T.Context(), leaver.Key, "maintenance"))
			w.Pass(c.want + minute)
			assert.WithinDuration(t, leaver.TermAt.Add(c.want), leaver.GoneAt, 30*second)
		})
	}
}

func TestSharesOfAnotherCountAreNotDone(t *testing.T) {
	for _, hasFailed := range []bool{false, true} {
		play(t, func(w *world) {
			w.addTask(4, "", members.Task{Version: "input-7"})
			w.Exit = func(m *machine) (int, bool) {
				if m.Is("g-0") || m.Is("g-1") {
					return 0, true
				}
				return 3, hasFailed
			}
			w.Start()
			w.Pass(5 * minute)
			require.Equal(t, 2, w.result().Done)
			w.Exit = func(m *machine) (int, bool) { return 0, m.Age() < minute }
			w.taskGroup().Count = 2
			w.Restart()
			if w.Pass(minute); hasFailed {
				w.expect(3, 4, 4)
				w.retry()
			}
			w.Pass(5 * minute)
			w.expect(0, 6, 6)
		})
	}
}

// The cut ends when the machine has to leave for its silence, but before it gets SIGTERM.
func TestASuccessBehindANetworkCutCounts(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.addTask(1, "", members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Age() >= 6*minute }
		w.Settle(1)
		m := w.In("g-0")
		m.Cut = true
		w.passUntil(20*minute, func() bool { return members.List(w.Controller, "g")[0].State == members.Leaving })
		w.Pass(10 * second)
		w.reconnect(m)
		w.Pass(5 * minute)
		w.expect(0, 2, 1) // the second machine is a witness
	})
}

// reconnect lets the script report before phonehome does.
func (w *world) reconnect(m *machine) {
	w.Do(func() {
		m.Cut = false
		w.StepMember(m)
	})
}

func TestOnlyAnExitBeforeADrainIsASuccess(t *testing.T) {
	for exitsAfter, starts := range map[time.Duration]int{10 * second: 1, 30 * second: 2} {
		withNewScript(t, func(w *world) {
			w.addTask(1, "", members.Task{})
			w.Settle(1)
			m, cutAt := w.In("g-0"), time.Now()
			m.Cut = true
			w.Exit = func(*machine) (int, bool) { return 0, time.Since(cutAt) >= exitsAfter }
			w.Pass(20 * second)
			require.NoError(t, w.Controller.Retire(w.T.Context(), m.Key, "maintenance"))
			w.Pass(20 * second)
			w.reconnect(m)
			w.Pass(5 * minute)
			w.expect(0, starts, starts)
		})
	}
}

func TestASuccessBeforeTheDeadlineCountsAfterIt(t *testing.T) {
	for name, c := range map[string]struct {
		downtime, cut time.Duration
		status        int
	}{"a cut": {0, 6 * minute, 0}, "a downtime and a cut": {hour, 2 * minute, 0}, "no report": {0, 12 * minute, 124}} {
		t.Run(name, func(t *testing.T) {
			playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{MaxDuration: 8 * minute})
				w.Exit = func(m *machine) (int, bool) { return 0, m.Age() >= 4*minute }
				w.Settle(2)
				m := w.In("g-1")
				if m.Cut = true; c.downtime > 0 {
					w.Stop()
					w.Pass(c.downtime)
					w.Start()
				}
				w.Pass(c.cut)
				m.Cut = false
				w.Pass(minute)
				machines := 2
				if kind != members.Gang && c.downtime == 0 { // the other share has ended, so nobody reports, and a witness is rented
					machines++
				}
				w.expect(c.status, machines, 2)
			})
		})
	}
}

// The manual advises a DrainTimeout in the Retry of the controller, which is above the longest job.
func TestAGangKeepsTheTimeForItsCheckpoint(t *testing.T) {
	for name, end := range map[string]func(*world){
		"a teardown":  func(w *world) { go w.Controller.Teardown(w.T.Context()) },
		"a new image": func(w *world) { w.Config.Shape.Group("g").Shape.Image = "v2"; w.Restart() },
	} {
		t.Run(name, func(t *testing.T) {
			withNewScript(t, func(w *world) {
				w.Add("g", 2, members.Gang)
				w.Config.Retry.DrainTimeout = 2 * hour
				w.Settle(2)
				ranks := w.Live("g")
				w.Each("g", func(m *machine) { m.IgnoresTerm = true }) // it writes its checkpoint
				end(w)
				w.Pass(10 * minute)
				for _, m := range ranks {
					assert.NotZero(t, m.TermAt)
					assert.True(t, m.Running, "%v is killed", m.Key.Node)
					assert.Zero(t, m.GoneAt)
				}
			})
		})
	}
}

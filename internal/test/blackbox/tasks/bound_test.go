// This file tests what limits the tries of a task, and which successes count (M14).

package tasks

import (
	"fmt"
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
	w.t.Helper()
	for end := time.Now().Add(limit); !holds(); w.pass(5 * second) {
		require.True(w.t, time.Now().Before(end), "not within %v: %+v", limit, w.result())
	}
}

func (w *world) resultWithin(limit time.Duration) members.Result {
	w.t.Helper()
	w.passUntil(limit, func() bool { return w.result().Ended })
	return w.result()
}

// overloadHead lets the head run out of memory that long after each start of the job, which then exits too.
func (w *world) overloadHead(after time.Duration) {
	w.exit = func(m *machine) (int, bool) {
		if m.is("head") {
			return 137, slices.ContainsFunc(w.live("g"), func(g *machine) bool { return g.running && g.age() > after && g.startedAt.After(m.startedAt) })
		}
		heads := w.live("head")
		return 3, len(heads) == 0 || heads[0].exitAt.After(m.startedAt)
	}
}

func TestAJobThatCrashesItsHeadUsesUpItsRestarts(t *testing.T) {
	verify.Slow(t)
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{MaxRestarts: 3}, "head")
		w.useEdition(3)
		w.overloadHead(16 * minute)
		w.start()
		assert.Zero(w.t, w.resultWithin(100*minute).Excused)
		assert.Equal(w.t, [2]int{3, 4}, [2]int{w.result().Status, w.machines[slices.IndexFunc(w.machines, isOfTask)].starts}, "status and starts")
	})
}

func isOfTask(m *machine) bool { return m.is("g") }

func TestAnEarlierEditionShowsItsExcusedTries(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(1, kind, members.Task{}, "head")
		w.overloadHead(4 * minute)
		w.start()
		w.passUntil(15*minute, func() bool { return w.result().Excused == 2 })
		w.pass(5 * second)
		w.restart()
		w.pass(3 * minute)
		assert.Equal(w.t, [3]int{2, 0, 3}, [3]int{w.result().Excused, w.result().Failures, w.in("g").starts}, "excused, failed and started")
	})
}

func TestAHeadThatLeavesOrRebootsExcusesOneTry(t *testing.T) {
	verify.Slow(t)
	reboot := func(w *world, head *machine) {
		w.do(func() { head.cut, head.running, head.health = true, false, "" })
		w.pass(4 * minute) // which is longer than a verdict waits for a head that reports
		w.do(func() { head.cut, head.bootID = false, "second" })
	}
	for name, lose := range map[string]func(*world, *machine){
		"taken":                        (*world).take,
		"rebooted":                     reboot,
		"rebooted without the service": func(w *world, head *machine) { w.stop(); reboot(w, head); w.start() },
	} {
		t.Run(name, func(t *testing.T) {
			playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
				w.addSidecar()
				w.addTask(1, kind, members.Task{}, "head")
				w.useEdition(3)
				w.settle(2)
				w.exit = func(m *machine) (int, bool) { return 3, m.is("g") && m.age() > minute }
				lose(w, w.in("head"))
				r := w.resultWithin(30 * minute)
				assert.Equal(w.t, [3]int{1, 1, 3}, [3]int{r.Excused, r.Failures, r.Status}, "excused, failed and status")
			})
		})
	}
}

func TestASidecarThatNeverComesUpFailsItsTask(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{MaxRestarts: 3}, "head")
		w.useEdition(3)
		w.exit = func(m *machine) (int, bool) { return 127, m.is("head") }
		w.start()
		w.pass(4 * minute)
		w.restart()
		assert.Contains(w.t, w.resultWithin(20*minute).Failure, "no machine of its sidecar head has come up")
		tried := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !m.started })
		assert.Len(w.t, tried, 3, "the controller may rent one more before the result is stored")
	})
}

func TestABadProgramOfASidecarFailsItsTask(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.addSidecar()
		w.addTask(1, "", members.Task{}, "head")
		w.setProgram("head", "crash", "check")
		w.setProgram("g", "v1", "check")
		w.start()
		assert.Contains(t, w.resultWithin(10*minute).Failure, "the program of its sidecar head does not work")
		assert.Len(t, w.machines, 2)

		w.setProgram("head", "v2", "check")
		w.restart()
		w.retry()
		w.passUntil(10*minute, func() bool { return w.working() == 2 })
	})
}

func TestALongJobOutlastsAnOutage(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		edition        int
		worked, outage time.Duration
		status         int
	}{{2, 40 * minute, 3 * minute, 1}, {3, 40 * minute, 3 * minute, 0}, {3, hour, 14 * minute, 0}, {3, 2 * hour, 17 * minute, 1}} {
		t.Run(fmt.Sprint(c.edition, c.outage), func(t *testing.T) {
			playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{MaxRestarts: 3})
				w.useEdition(c.edition)
				w.start()
				w.pass(c.worked)
				down := time.Now()
				w.exit = func(m *machine) (int, bool) {
					if time.Since(down) < c.outage {
						return 1, true
					}
					return 0, true
				}
				w.pass(minute)
				w.restart()
				assert.Equal(w.t, c.status, w.resultWithin(25*minute).Status)
			})
		})
	}
}

func TestABugAtTheStartFailsWithoutPauses(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addTask(1, kind, members.Task{MaxRestarts: 3})
		w.useEdition(3)
		w.exit = exitAtOnce(7)
		w.start()
		w.resultWithin(bootTime + 2*minute)
		w.expect(7, 1, 4)
	})
}

func TestARankThatLeavesHasTheTimeOfThoseThatStay(t *testing.T) {
	for _, c := range []struct {
		edition     int
		drain, want time.Duration
	}{{2, 0, hour}, {3, 0, 2 * minute}, {3, 7 * minute, 7 * minute}} {
		withNewScript(t, func(w *world) {
			w.addTask(2, members.Gang, members.Task{})
			w.useEdition(c.edition)
			w.config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"g": {DrainTimeout: c.drain}}
			w.settle(2)
			leaver := w.in("g-1")
			leaver.ignoresTerm = true
			require.NoError(t, w.c.Retire(w.t.Context(), leaver.key, "maintenance"))
			w.pass(c.want + minute)
			assert.WithinDuration(t, leaver.termAt.Add(c.want), leaver.goneAt, 30*second)
		})
	}
}

func TestSharesOfAnotherCountAreNotDone(t *testing.T) {
	for _, hasFailed := range []bool{false, true} {
		play(t, func(w *world) {
			w.addTask(4, "", members.Task{Version: "input-7"})
			w.exit = func(m *machine) (int, bool) {
				if m.is("g-0") || m.is("g-1") {
					return 0, true
				}
				return 3, hasFailed
			}
			w.start()
			w.pass(5 * minute)
			require.Equal(t, 2, w.result().Done)
			w.exit = func(m *machine) (int, bool) { return 0, m.age() < minute }
			w.taskGroup().Count = 2
			w.restart()
			if w.pass(minute); hasFailed {
				w.expect(3, 4, 4)
				w.retry()
			}
			w.pass(5 * minute)
			w.expect(0, 6, 6)
		})
	}
}

// The cut ends when the machine has to leave for its silence, but before it gets SIGTERM.
func TestASuccessBehindANetworkCutCounts(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.addTask(1, "", members.Task{})
		w.exit = func(m *machine) (int, bool) { return 0, m.age() >= 6*minute }
		w.settle(1)
		m := w.in("g-0")
		m.cut = true
		w.passUntil(20*minute, func() bool { return members.List(w.c, "g")[0].State == members.Leaving })
		w.pass(10 * second)
		w.reconnect(m)
		w.pass(5 * minute)
		w.expect(0, 1, 1)
	})
}

// reconnect lets the script report before phonehome does.
func (w *world) reconnect(m *machine) {
	w.do(func() {
		m.cut = false
		w.stepMember(m)
	})
}

func TestOnlyAnExitBeforeADrainIsASuccess(t *testing.T) {
	for exitsAfter, starts := range map[time.Duration]int{10 * second: 1, 30 * second: 2} {
		withNewScript(t, func(w *world) {
			w.addTask(1, "", members.Task{})
			w.settle(1)
			m, cutAt := w.in("g-0"), time.Now()
			m.cut = true
			w.exit = func(*machine) (int, bool) { return 0, time.Since(cutAt) >= exitsAfter }
			w.pass(20 * second)
			require.NoError(t, w.c.Retire(w.t.Context(), m.key, "maintenance"))
			w.pass(20 * second)
			w.reconnect(m)
			w.pass(5 * minute)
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
				w.exit = func(m *machine) (int, bool) { return 0, m.age() >= 4*minute }
				w.settle(2)
				m := w.in("g-1")
				if m.cut = true; c.downtime > 0 {
					w.stop()
					w.pass(c.downtime)
					w.start()
				}
				w.pass(c.cut)
				m.cut = false
				w.pass(minute)
				w.expect(c.status, 2, 2)
			})
		})
	}
}

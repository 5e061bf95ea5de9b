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

const never = 1000 * hour

// crash says how the ranks of a gang exit.
type crash struct {
	of     func(*machine) bool
	after  time.Duration // from their start
	status int
	lag    time.Duration // until their peers exit with status 1
}

func (w *world) crashRanks(c crash) {
	w.exit = func(m *machine) (status int, exits bool) {
		exitAt := time.Now().Add(never)
		for _, cause := range w.live("g") {
			at, code := cause.startedAt.Add(c.after), c.status
			if cause != m {
				at, code = at.Add(c.lag), 1
			}
			if cause.round == m.round && c.of(cause) && at.Before(exitAt) {
				exitAt, status = at, code
			}
		}
		if w.script != nil {
			w.script.exitedAt[m] = exitAt
		}
		return status, !exitAt.After(time.Now())
	}
}

func only(bad ...*machine) func(*machine) bool {
	return func(m *machine) bool { return slices.Contains(bad, m) }
}

func everyRank(*machine) bool { return true }

// expectGone checks that the gang works, and has lost just these machines.
func (w *world) expectGone(count int, bad ...*machine) {
	w.t.Helper()
	assert.Equal(w.t, [3]int{count, count + len(bad), 0}, [3]int{w.working(), len(w.machines), kept(bad)}, "working, rented, bad ones kept")
}

// See https://github.com/microsoft/pai/issues/4314.
func TestOneBadRankCostsOneMachine(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		crash
		play func(*testing.T, func(*world))
	}{
		"the peers wait":                        {crash{status: 1, lag: never}, withEachScript},
		"they exit at once with another status": {crash{status: 137, lag: 5 * time.Millisecond}, withEachScript},
		"they exit 80 ms later with its status": {crash{status: 1, lag: 80 * time.Millisecond}, withNewScript},
	} {
		for _, kind := range []string{"gang g-0", "gang g-2", "task g-3"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				c.play(t, func(w *world) {
					if kind[:4] == "task" {
						w.addTask(4, members.Gang, members.Task{MaxRestarts: 3})
					} else {
						w.add("g", 4, members.Gang)
					}
					w.settle(4)
					bad := w.in(kind[5:])
					w.crashRanks(crash{only(bad), 20 * second, c.status, c.lag})
					w.pass(7 * minute)
					w.expectGone(4, bad)
				})
			})
		}
	}
}

func TestTwoBadRanksCostTwoMachines(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.add("g", 4, members.Gang)
		w.settle(4)
		bad := []*machine{w.in("g-1"), w.in("g-2")}
		w.exit = func(m *machine) (int, bool) { // either may be the first
			return 1, only(bad...)(m) && m.age() > time.Duration(1+(m.starts+m.spec.Index)%2)*20*second
		}
		w.pass(20 * minute)
		w.expectGone(4, bad...)
	})
}

// The peers fail their checks for longer than the bad rank has been dead, because they are still loading.
func TestARankThatCrashesWhileAllAreStartingIsFound(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.add("g", 3, members.Gang)
		w.settle(3)
		bad := w.in("g-1")
		w.healthy = func(m *machine) bool { return m.age() > 2*minute }
		w.crashRanks(crash{only(bad), minute, 1, never})
		w.pass(12 * minute)
		w.expectGone(3, bad)
	})
}

func TestABugOnAllRanksCostsNoMachine(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{2, 5} {
		for _, after := range []time.Duration{0, 20 * second, 3 * minute} {
			t.Run(fmt.Sprint(count, " after ", after), func(t *testing.T) {
				withEachScript(t, func(w *world) {
					w.add("g", count, members.Gang)
					w.settle(count)
					lag := never
					if w.script != nil { // the order of reports would single out one machine
						lag = 300 * time.Millisecond
					}
					w.crashRanks(crash{everyRank, after, 7, lag})
					w.pass(5*minute + 6*after)
					assert.Len(w.t, w.machines, count)
					assert.Contains(w.t, fmt.Sprint(w.told), "no machine stands out")
				})
			})
		}
	}
}

func TestABugOfOneRankCostsOneMachineOnce(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.add("g", 3, members.Gang)
		w.settle(3)
		w.crashRanks(crash{func(m *machine) bool { return m.is("g-0") }, 20 * second, 1, never})
		w.pass(20 * minute)
		assert.Len(w.t, w.machines, 4)
		assert.Contains(w.t, fmt.Sprint(w.told), "no machine stands out")
	})
}

func TestAllMachinesGoAfterSixHoursOfFailedRounds(t *testing.T) {
	verify.Slow(t)
	withNewScript(t, func(w *world) {
		w.add("g", 2, members.Gang)
		w.settle(2)
		worn := w.live("g")
		w.crashRanks(crash{only(worn...), 20 * minute, 1, time.Millisecond})
		w.pass(6 * hour)
		require.Equal(w.t, 2, kept(worn))
		w.pass(hour)
		w.expectGone(2, worn...)
	})
}

// With MaxRestarts 0, a single failure would end the task.
func TestThePeersOfARankThatIsPreemptedOrRebootsAreNotBlamed(t *testing.T) {
	verify.Slow(t)
	withNewScript(t, func(w *world) {
		w.addTask(3, members.Gang, members.Task{})
		w.settle(3)
		var lost []*machine
		for _, event := range []string{"reboot", "preemption", "reboot", "preemption"} {
			victim := w.in("g-1")
			round := victim.round
			w.exit = func(m *machine) (int, bool) { return 1, m.round == round }
			if event == "reboot" {
				w.do(func() { victim.running, victim.health, w.script.rebooted[victim] = false, "", round })
			} else {
				lost = append(lost, victim)
				w.take(victim)
			}
			w.pass(15 * minute)
			require.Empty(w.t, w.result().Failure, event)
			w.expectGone(3, lost...)
		}
		assert.Equal(w.t, 4, w.in("g-0").exits)
		assert.Zero(w.t, w.result().Failures)
	})
}

func TestAHangEndsTheRound(t *testing.T) {
	verify.Slow(t)
	for _, lag := range []time.Duration{0, 30 * second, never} { // until the peers fail their checks too
		t.Run(lag.String(), func(t *testing.T) {
			withEachScript(t, func(w *world) {
				w.add("g", 4, members.Gang)
				w.settle(4)
				bad, began := w.in("g-2"), time.Now()
				round := bad.round
				w.healthy = func(m *machine) bool { return m.round != round || m != bad && time.Since(began) < lag }
				w.pass(9 * minute)
				require.Equal(w.t, 4, w.starts(), "its tolerance is not over")
				if w.pass(6 * minute); lag == 0 {
					w.expectGone(4)
				} else {
					w.expectGone(4, bad)
				}
				assert.Equal(w.t, 8, w.starts())
			})
		})
	}
}

func TestAGangThatStartsForLongerThanItsToleranceIsNoHang(t *testing.T) {
	verify.Slow(t)
	withEachScript(t, func(w *world) {
		w.add("g", 4, members.Gang)
		w.settle(4)
		w.healthy = func(m *machine) bool { return m.age() > 15*minute }
		round := w.in("g-0").round
		w.exit = func(m *machine) (int, bool) { return 1, m.is("g-0") && m.round == round }
		w.pass(20 * minute)
		w.expectGone(4)
		assert.Equal(w.t, 8, w.starts())
	})
}

func TestABadImageHalts(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		rank  string
		after time.Duration
		limit time.Duration
	}{
		"at once":     {"g", 0, 3 * minute},
		"all ranks":   {"g", 20 * second, 5 * minute},
		"late":        {"g", 8 * minute, 40 * minute},
		"only rank 0": {"g-0", 20 * second, 8 * minute},
		"it hangs":    {"g", never, 45 * minute},
	} {
		t.Run(name, func(t *testing.T) {
			withEachScript(t, func(w *world) {
				w.add("g", 4, members.Gang)
				w.settle(4)
				isBad := func(m *machine) bool { return m.spec.Shape.Image == "v2" && m.is(c.rank) }
				w.crashRanks(crash{isBad, c.after, 1, never})
				w.healthy = func(m *machine) bool { return c.after != never || !isBad(m) || m.age() < minute }
				require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.Group("g").Shape.Image = "v2" }))
				began := time.Now()
				for w.c.Driver().StatusOf("g").Halted == 0 && time.Since(began) < 2*hour {
					w.pass(10 * second)
				}
				w.t.Log("halted after", time.Since(began), "with", len(w.machines), "machines")
				verify.AtMost(w.t, "minutes until the halt", time.Since(began).Minutes(), c.limit.Minutes())
				w.pass(15 * minute)
				assert.Equal(w.t, 4, w.working())
			})
		})
	}
}

// See https://github.com/pytorch/pytorch/issues/68258.
func TestRanksThatStayHaveTheStopTimeoutForACheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		timeout, checkpoint time.Duration
		sickAfter           time.Duration // from the drain of a peer
		saved, killed       int
		backAfter           time.Duration
	}{
		"it is set":                 {hour, 20 * minute, never, 2, 0, 21 * minute},
		"only DrainTimeout is set":  {0, 200 * second, never, 0, 2, 4 * minute},
		"they were failing":         {hour, never, -minute, 0, 2, 4 * minute},
		"they hang while they stop": {hour, never, minute, 0, 2, 12 * minute},
	} {
		t.Run(name, func(t *testing.T) {
			withNewScript(t, func(w *world) {
				w.add("g", 3, members.Gang)
				w.groups[0].StopTimeout, w.config.Retry.DrainTimeout, w.script.checkpoint = c.timeout, hour, c.checkpoint
				w.settle(3)
				leaver, sickAt := w.in("g-2"), time.Now().Add(minute+c.sickAfter)
				w.healthy = func(m *machine) bool { return m.round != leaver.round || time.Now().Before(sickAt) }
				w.pass(minute)
				require.NoError(w.t, w.c.Retire(w.t.Context(), leaver.key, "notice"))
				w.pass(c.backAfter)
				assert.Equal(w.t, [2]int{c.saved, c.killed}, [2]int{w.script.saved, w.script.killed}, "saved, killed")
				w.expectGone(3, leaver)
			})
		})
	}
}

func TestAGangWhoseRoundsAllFailCallsAPerson(t *testing.T) {
	withNewScript(t, func(w *world) {
		w.add("g", 2, members.Gang)
		w.settle(2)
		full := w.live("g")
		w.crashRanks(crash{only(full...), 0, 1, never})
		w.pass(3 * minute)
		concerns := members.Concerns(w.c, "g")
		require.NotEmpty(w.t, concerns)
		assert.True(w.t, concerns[0].NeedsPerson)
		require.Contains(w.t, concerns[0].Text, "drain its slots")
		for _, m := range full {
			require.NoError(w.t, w.c.Retire(w.t.Context(), m.key, "as advised"))
		}
		w.pass(4 * minute)
		assert.Equal(w.t, 2, w.working())
		assert.Empty(w.t, members.Concerns(w.c, "g"))
	})
}

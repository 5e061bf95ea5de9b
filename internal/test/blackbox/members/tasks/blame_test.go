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
	w.Exit = func(m *machine) (status int, exits bool) {
		exitAt := time.Now().Add(never)
		for _, cause := range w.Live("g") {
			at, code := cause.StartedAt.Add(c.after), c.status
			if cause != m {
				at, code = at.Add(c.lag), 1
			}
			if cause.Round == m.Round && c.of(cause) && at.Before(exitAt) {
				exitAt, status = at, code
			}
		}
		m.ExitedAt = exitAt
		return status, !exitAt.After(time.Now())
	}
}

// checkpoints returns how many were saved, and how many were killed.
func (w *world) checkpoints() (sums [2]int) {
	for _, m := range w.Machines {
		sums[0], sums[1] = sums[0]+m.Saved, sums[1]+m.Killed
	}
	return sums
}

func only(bad ...*machine) func(*machine) bool {
	return func(m *machine) bool { return slices.Contains(bad, m) }
}

func everyRank(*machine) bool { return true }

// expectGone checks that the gang works, and has lost just these machines.
func (w *world) expectGone(count int, bad ...*machine) {
	w.T.Helper()
	assert.Equal(w.T, [3]int{count, count + len(bad), 0}, [3]int{w.Working(), len(w.Machines), kept(bad)}, "working, rented, bad ones kept")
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
						w.Add("g", 4, members.Gang)
					}
					w.Settle(4)
					bad := w.In(kind[5:])
					w.crashRanks(crash{only(bad), 20 * second, c.status, c.lag})
					w.Pass(7 * minute)
					w.expectGone(4, bad)
				})
			})
		}
	}
}

func TestTwoBadRanksCostTwoMachines(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.Add("g", 4, members.Gang)
		w.Settle(4)
		bad := []*machine{w.In("g-1"), w.In("g-2")}
		w.Exit = func(m *machine) (int, bool) { // either may be the first
			return 1, only(bad...)(m) && m.Age() > time.Duration(1+(m.Starts+m.Spec.Index)%2)*20*second
		}
		w.Pass(20 * minute)
		w.expectGone(4, bad...)
	})
}

// The peers fail their checks for longer than the bad rank has been dead, because they are still loading.
func TestARankThatCrashesWhileAllAreStartingIsFound(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.Add("g", 3, members.Gang)
		w.Settle(3)
		bad := w.In("g-1")
		w.Healthy = func(m *machine) bool { return m.Age() > 2*minute }
		w.crashRanks(crash{only(bad), minute, 1, never})
		w.Pass(12 * minute)
		w.expectGone(3, bad)
	})
}

func TestABugOnAllRanksCostsNoMachine(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{2, 5} {
		for _, after := range []time.Duration{0, 20 * second, 3 * minute} {
			t.Run(fmt.Sprint(count, " after ", after), func(t *testing.T) {
				withEachScript(t, func(w *world) {
					w.Add("g", count, members.Gang)
					w.Settle(count)
					lag := never
					if w.Script.TimesExits { // the order of reports would single out one machine
						lag = 300 * time.Millisecond
					}
					w.crashRanks(crash{everyRank, after, 7, lag})
					w.Pass(5*minute + 6*after)
					assert.Len(w.T, w.Machines, count)
					assert.Contains(w.T, fmt.Sprint(w.Told), "no machine stands out")
				})
			})
		}
	}
}

func TestABugOfOneRankCostsOneMachineOnce(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.Add("g", 3, members.Gang)
		w.Settle(3)
		w.crashRanks(crash{func(m *machine) bool { return m.Is("g-0") }, 20 * second, 1, never})
		w.Pass(20 * minute)
		assert.Len(w.T, w.Machines, 4)
		assert.Contains(w.T, fmt.Sprint(w.Told), "no machine stands out")
	})
}

func TestAllMachinesGoAfterSixHoursOfFailedRounds(t *testing.T) {
	verify.Slow(t)
	withNewScript(t, func(w *world) {
		w.Add("g", 2, members.Gang)
		w.Settle(2)
		worn := w.Live("g")
		w.crashRanks(crash{only(worn...), 20 * minute, 1, time.Millisecond})
		w.Pass(6 * hour)
		require.Equal(w.T, 2, kept(worn))
		w.Pass(hour)
		w.expectGone(2, worn...)
	})
}

// With MaxRestarts 0, a single failure would end the task.
func TestThePeersOfARankThatIsPreemptedOrRebootsAreNotBlamed(t *testing.T) {
	verify.Slow(t)
	withNewScript(t, func(w *world) {
		w.addTask(3, members.Gang, members.Task{})
		w.Settle(3)
		var lost []*machine
		for _, event := range []string{"reboot", "preemption", "reboot", "preemption"} {
			victim := w.In("g-1")
			round := victim.Round
			w.Exit = func(m *machine) (int, bool) { return 1, m.Round == round }
			if event == "reboot" {
				w.Do(func() { victim.Running, victim.Health, victim.RebootedIn = false, "", round })
			} else {
				lost = append(lost, victim)
				w.Take(victim)
			}
			w.Pass(15 * minute)
			require.Empty(w.T, w.result().Failure, event)
			w.expectGone(3, lost...)
		}
		assert.Equal(w.T, 4, w.In("g-0").Exits)
		assert.Zero(w.T, w.result().Failures)
	})
}

func TestAHangEndsTheRound(t *testing.T) {
	verify.Slow(t)
	for _, lag := range []time.Duration{0, 30 * second, never} { // until the peers fail their checks too
		t.Run(lag.String(), func(t *testing.T) {
			withEachScript(t, func(w *world) {
				w.Add("g", 4, members.Gang)
				w.Settle(4)
				bad, began := w.In("g-2"), time.Now()
				round := bad.Round
				w.Healthy = func(m *machine) bool { return m.Round != round || m != bad && time.Since(began) < lag }
				w.Pass(9 * minute)
				require.Equal(w.T, 4, w.starts(), "its tolerance is not over")
				if w.Pass(6 * minute); lag == 0 {
					w.expectGone(4)
				} else {
					w.expectGone(4, bad)
				}
				assert.Equal(w.T, 8, w.starts())
			})
		})
	}
}

func TestAGangThatStartsForLongerThanItsToleranceIsNoHang(t *testing.T) {
	verify.Slow(t)
	withEachScript(t, func(w *world) {
		w.Add("g", 4, members.Gang)
		w.Settle(4)
		w.Healthy = func(m *machine) bool { return m.Age() > 15*minute }
		round := w.In("g-0").Round
		w.Exit = func(m *machine) (int, bool) { return 1, m.Is("g-0") && m.Round == round }
		w.Pass(20 * minute)
		w.expectGone(4)
		assert.Equal(w.T, 8, w.starts())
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
				w.Add("g", 4, members.Gang)
				w.Settle(4)
				isBad := func(m *machine) bool { return m.Spec.Shape.Image == "v2" && m.Is(c.rank) }
				w.crashRanks(crash{isBad, c.after, 1, never})
				w.Healthy = func(m *machine) bool { return c.after != never || !isBad(m) || m.Age() < minute }
				require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) { s.Group("g").Shape.Image = "v2" }))
				began := time.Now()
				for w.Controller.Driver().StatusOf("g").Halted == 0 && time.Since(began) < 2*hour {
					w.Pass(10 * second)
				}
				w.T.Log("halted after", time.Since(began), "with", len(w.Machines), "machines")
				verify.AtMost(w.T, "minutes until the halt", time.Since(began).Minutes(), c.limit.Minutes())
				w.Pass(15 * minute)
				assert.Equal(w.T, 4, w.Working())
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
				w.Add("g", 3, members.Gang)
				w.Groups[0].StopTimeout, w.Config.Retry.DrainTimeout, w.Script.Checkpoint = c.timeout, hour, c.checkpoint
				w.Settle(3)
				leaver, sickAt := w.In("g-2"), time.Now().Add(minute+c.sickAfter)
				w.Healthy = func(m *machine) bool { return m.Round != leaver.Round || time.Now().Before(sickAt) }
				w.Pass(minute)
				require.NoError(w.T, w.Controller.Retire(w.T.Context(), leaver.Key, "notice"))
				w.Pass(c.backAfter)
				assert.Equal(w.T, [2]int{c.saved, c.killed}, w.checkpoints(), "saved, killed")
				w.expectGone(3, leaver)
			})
		})
	}
}

func TestAGangWhoseRoundsAllFailCallsAPerson(t *testing.T) {
	withNewScript(t, func(w *world) {
		w.Add("g", 2, members.Gang)
		w.Settle(2)
		full := w.Live("g")
		w.crashRanks(crash{only(full...), 0, 1, never})
		w.Pass(3 * minute)
		concerns := members.Concerns(w.Controller, "g")
		require.NotEmpty(w.T, concerns)
		assert.True(w.T, concerns[0].NeedsPerson)
		require.Contains(w.T, concerns[0].Text, "drain its slots")
		for _, m := range full {
			require.NoError(w.T, w.Controller.Retire(w.T.Context(), m.Key, "as advised"))
		}
		w.Pass(4 * minute)
		assert.Equal(w.T, 2, w.Working())
		assert.Empty(w.T, members.Concerns(w.Controller, "g"))
	})
}

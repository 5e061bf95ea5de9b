// This file has the stories of M14 about what ends a task, and what runs it again.

package tasks

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// forEachKind runs a test for a gang, and for shares.
func forEachKind(t *testing.T, test func(*testing.T, members.Membership)) {
	t.Run("gang", func(t *testing.T) { test(t, members.Gang) })
	t.Run("shares", func(t *testing.T) { test(t, "") })
}

func playEachKind(t *testing.T, story func(*world, members.Membership)) {
	forEachKind(t, func(t *testing.T, kind members.Membership) {
		withNewScript(t, func(w *world) { story(w, kind) })
	})
}

func exitAtOnce(status int) func(*machine) (int, bool) {
	return func(m *machine) (int, bool) { return status, m.is("g") }
}

// taskGroup returns the group g, which the stories add last.
func (w *world) taskGroup() *members.Group { return &w.groups[len(w.groups)-1] }
func (w *world) task() *members.Task       { return w.taskGroup().Task }

func (w *world) addSidecar() {
	w.add("head", 1, "")
	w.groups[len(w.groups)-1].Sidecar = true
}

func (w *world) retry() { require.NoError(w.t, members.Retry(w.t.Context(), w.c, "g")) }

// powerCycle reboots a machine that has the present script. A command that is done stays so.
func (w *world) powerCycle(m *machine) {
	w.do(func() {
		if m.running || m.status != 0 {
			m.running, m.health, m.exits, m.status, w.script.rebooted[m] = false, "", 0, 0, m.round
		}
	})
}

func TestARankThatIsDoneDoesNotStopTheOthers(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		written := 0
		w.exit = func(m *machine) (int, bool) {
			if m.is("g-0") && m.age() >= 15*minute {
				written++
				return 0, true
			}
			return 0, m.is("g-1") && m.age() >= 12*minute
		}
		w.start()
		w.pass(16 * minute)
		assert.Empty(w.t, members.Concerns(w.c, "g"), "a rank that is done is no concern")
		w.pass(10 * minute)
		assert.Equal(w.t, 1, written, "models written")
		w.expect(0, 2, 2)
		assert.Empty(w.t, members.Concerns(w.c, "g"))
		assert.Empty(w.t, w.told)
	})
}

func TestAFailedTaskCallsForAPerson(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(1, kind, members.Task{})
		w.exit = exitAtOnce(7)
		w.start()
		w.pass(4 * minute)
		w.expect(7, 1, 1)
		const failure = "g-0 has exited with status 7, and no restart is left (of 0)"
		assert.Equal(w.t, []members.Concern{{Text: "The task g has failed: " + failure + ". Correct it, or retry it", NeedsPerson: true}}, members.Concerns(w.c, "g"))
		assert.Contains(w.t, fmt.Sprint(w.told), failure)
	})
}

func TestAFailureThatWaitsForAnExcuseIsNotSilent(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.add("head", 1, "")
		w.addTask(1, kind, members.Task{}, "head")
		w.settle(2)
		w.exit = func(m *machine) (int, bool) { return 5, m.is("g") }
		w.pass(minute)
		assert.Contains(w.t, members.Concerns(w.c, "g"), members.Concern{Text: "g-0 has exited with status 5. That counts against the task g after 2m0s, " +
			"unless a needed group turns out to be the cause"})
		w.pass(4 * minute)
		assert.Equal(w.t, 5, w.result().Status)
	})
}

func TestNothingOutsideItsVersionDisturbsATask(t *testing.T) {
	verify.Slow(t)
	changes := map[string]func(*provisioning.NodeGroupSpec){
		"zone and price": func(s *provisioning.NodeGroupSpec) { s.Shape.Zone, s.Shape.MaxPricePerHour = "b", new(2.0) },
		"health": func(s *provisioning.NodeGroupSpec) {
			s.Boot, s.Health.ToleranceSeconds = members.Boot(members.Commands{Command: []string{"program"}, Health: []string{"other"}}), 900
		},
		"a newer image for the same reference": func(s *provisioning.NodeGroupSpec) { s.Shape.Image = "v2" },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{})
				if name == "a newer image for the same reference" {
					w.task().Version = "as written"
				}
				w.settle(2)
				change(w.config.Shape.Group("g"))
				w.restart()
				w.pass(5 * minute)
				assert.Equal(w.t, [3]int{2, 2, 2}, [3]int{w.working(), len(w.machines), w.starts()})
				explanation, _ := w.c.Explain("g-0")
				assert.Contains(w.t, explanation.String(), "only new machines")

				w.exit = exitAtOnce(0)
				w.pass(minute)
				w.config.Shape.Group("g").Shape.InstanceType = "large"
				w.restart()
				w.pass(minute)
				w.expect(0, 2, 2)
				w.retry()
				w.pass(4 * minute)
				w.expect(0, 4, 4)
				assert.Equal(w.t, "large", w.machines[3].spec.Shape.InstanceType)
			})
		})
	}
}

// The successor of a preempted share gets the new zone, which the provider refuses. The halt brings back the same job.
func TestAHaltOfAChangeOutsideTheVersionDoesNotFailTheTask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, "", members.Task{})
		w.create = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Spec.Shape.Zone != "" {
				return fakebackend.InvalidSpec()
			}
			return fakebackend.OK()
		}
		w.settle(2)
		require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.Group("g").Shape.Zone = "typo" }))
		w.take(w.in("g-0"))
		w.pass(15 * minute)
		require.NotZero(w.t, w.c.Driver().StatusOf("g").Halted)
		w.exit = exitAtOnce(0)
		w.pass(minute)
		w.expect(0, 3, 3)
	})
}

func TestANewVersionEndsTheRunAndGetsNewMachines(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.exit = func(m *machine) (int, bool) { return 0, m.spec.Boot.Env["A"] != "" }
		w.settle(2)
		for run := 1; run <= 2; run++ {
			require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) {
				s.Group("g").Boot.Env = map[string]string{"A": fmt.Sprint(run)}
			}))
			assert.False(w.t, w.result().Ended, "that would be the result of the last version")
			w.pass(5 * minute)
			w.expect(0, 2+2*run, 2+2*run)
		}
	})
}

func TestARetryWaitsForTheMachinesOfTheLastRun(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{Leader: true})
		w.settle(2)
		first := w.live("")
		w.cloud.Script("g-1", provisioning.DestroyLease, fakebackend.Slow(100*second))
		w.exit = func(m *machine) (int, bool) { return 0, m.is("g-0") }
		w.pass(30 * second)
		require.Equal(w.t, 1, w.cloud.LiveKey(first[0].key)+w.cloud.LiveKey(first[1].key))
		w.retry()
		w.retry()
		w.pass(30 * second)
		assert.Len(w.t, w.machines, 2)
		assert.Contains(w.t, fmt.Sprint(members.Concerns(w.c, "g")), "once the machines of its last run are gone")
		w.pass(5 * minute)
		w.expect(0, 4, 4)
	})
}

func TestAResultOutlastsItsGroup(t *testing.T) {
	absences := map[string]func(*world){
		"a count of 0": func(w *world) { w.taskGroup().Count, w.config.Shape.Group("g").Count = 0, 0 },
		"a removal":    func(w *world) { w.groups, w.config.Shape.Groups = nil, []provisioning.NodeGroupSpec{} },
		"no task":      func(w *world) { *w.taskGroup(), w.config.Shape.Group("g").Count = members.Group{ID: "g"}, 0 },
	}
	for name, leave := range absences {
		t.Run(name, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{})
				w.exit = exitAtOnce(0)
				w.start()
				w.pass(3 * minute)
				leave(w)
				w.restart()
				w.pass(minute)
				w.groups, w.config.Shape.Groups = nil, nil
				w.addTask(2, kind, members.Task{})
				w.restart()
				w.pass(minute)
				w.expect(0, 2, 2)
			})
		})
	}
}

func TestSharesGoOnAfterACountOf0(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, "", members.Task{})
		w.exit = func(m *machine) (int, bool) { return 0, m.is("g-0") || len(w.machines) > 2 }
		w.settle(1)
		for _, count := range []int{0, 2} {
			w.taskGroup().Count, w.config.Shape.Group("g").Count = count, count
			w.restart()
			w.pass(4 * minute)
			assert.Zero(w.t, w.cloud.LiveTotal())
		}
		w.expect(0, 3, 3)
	})
}

func TestAGroupBecomesATaskAndBack(t *testing.T) {
	for image, machines := range map[string]int{"v1": 2, "v2": 4} { // with other work, its machines cannot count
		t.Run(image, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.add("g", 2, kind)
				w.settle(2)
				w.taskGroup().Task, w.config.Shape.Group("g").Shape.Image = &members.Task{}, image
				w.restart()
				w.pass(4 * minute)
				w.exit = exitAtOnce(0)
				w.pass(minute)
				w.expect(0, machines, machines)

				w.taskGroup().Task, w.exit = nil, func(*machine) (int, bool) { return 0, false }
				w.restart()
				w.pass(4 * minute)
				assert.Equal(w.t, 2, w.working())
				assert.Zero(w.t, w.result())
			})
		})
	}
}

func TestATaskEndsDuringAPause(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.settle(2)
		require.NoError(w.t, w.c.PauseAll(w.t.Context()))
		w.exit = exitAtOnce(0)
		w.pass(3 * minute)
		assert.Equal(w.t, [3]any{false, 2, 2}, [3]any{w.result().Ended, w.result().Done, w.cloud.LiveTotal()})
		require.NoError(w.t, w.c.Pause(w.t.Context()))
		w.pass(minute)
		w.expect(0, 2, 2)
	})
}

func TestATeardownIsNoResult(t *testing.T) {
	for _, finishes := range []bool{false, true} {
		play(t, func(w *world) {
			w.addSidecar()
			w.addTask(2, members.Gang, members.Task{}, "head")
			w.settle(3)
			w.exit = func(m *machine) (int, bool) { return 0, finishes && m.is("g") }
			w.pass(minute)
			require.NoError(w.t, w.c.Teardown(w.t.Context()))
			assert.Equal(w.t, [2]any{finishes, 0}, [2]any{w.result().Ended, w.cloud.LiveTotal()})
			w.requireHeadWentLast()
		})
	}
}

func (w *world) requireHeadWentLast() {
	var head, others time.Time
	for _, m := range w.machines {
		if m.is("head") {
			head = m.termAt
		} else if m.termAt.After(others) {
			others = m.termAt
		}
	}
	require.True(w.t, head.After(others), "the head was stopped at %v, and the last of the others at %v", head, others)
}

func TestASidecarStaysForEachGroupThatNeedsIt(t *testing.T) {
	for _, other := range []string{"a task", "no task"} {
		t.Run(other, func(t *testing.T) {
			play(t, func(w *world) {
				w.addSidecar()
				if w.add("other", 1, "", "head"); other == "a task" {
					w.groups[1].Task = &members.Task{}
				}
				w.addTask(1, "", members.Task{}, "head")
				w.exit = exitAtOnce(0)
				w.settle(2)
				assert.True(w.t, w.result().Ended)
				w.config.Shape.Group("other").Count = 0
				w.restart()
				w.pass(minute)
				w.expect(0, 3, 3)
				w.requireHeadWentLast()
			})
		})
	}
}

func TestSharesDoNotStayBilledForAHeadThatNeverWorks(t *testing.T) {
	play(t, func(w *world) {
		w.addSidecar()
		w.addTask(2, "", members.Task{}, "head")
		w.healthy = func(*machine) bool { return false }
		w.exit = exitAtOnce(0)
		w.start()
		w.pass(35 * minute)
		assert.Empty(w.t, w.live("g"))
		assert.Contains(w.t, fmt.Sprint(members.Concerns(w.c, "g")), "waits for head")
		w.healthy = func(*machine) bool { return true }
		w.pass(6 * minute)
		assert.Equal(w.t, [2]any{true, 2}, [2]any{w.result().Ended, w.result().Done})
	})
}

func TestARebootCostsNoRestartAndUndoesNothing(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.exit = func(m *machine) (int, bool) {
			isAbandoned := kind == members.Gang && w.script.rebooted[w.in("g-0")] == m.round
			return 1, isAbandoned
		}
		w.settle(2)
		for range 4 {
			w.powerCycle(w.in("g-0"))
			w.restart()
			w.pass(minute)
			require.Equal(w.t, 2, w.working())
		}
		early, starts := w.in("g-1"), w.starts()
		w.exit = func(m *machine) (int, bool) { return 0, m == early }
		w.pass(10 * second)
		w.powerCycle(early)
		w.restart()
		w.pass(minute)
		w.exit = exitAtOnce(0)
		w.pass(minute)
		w.expect(0, 2, starts)
		assert.Zero(w.t, w.result().Failures)
	})
}

func TestFiveLostTriesInARowFailATask(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		accident func(*world, *machine)
		isSpot   bool
		fails    bool
	}{
		"reboots":                   {(*world).powerCycle, false, true},
		"the machine hangs":         {func(w *world, m *machine) { w.do(func() { m.off = true }) }, true, true},
		"its script is killed":      {(*world).killScript, false, true},
		"a spot machine shuts down": {(*world).killScript, true, false},
		"the provider takes it":     {(*world).take, false, false},
		"an operator retires it":    {func(w *world, m *machine) { require.NoError(w.t, w.c.Retire(w.t.Context(), m.key, "")) }, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(1, kind, members.Task{})
				w.config.Shape.Group("g").Shape.Interruptible = c.isSpot
				w.config.Shape.Group("g").Health.ToleranceSeconds = 180
				w.start()
				for tries := 1; tries <= 5; tries++ {
					w.awaitStart(tries)
					w.restart()
					w.pass(10 * second)
					c.accident(w, w.in("g"))
				}
				if !c.fails {
					w.awaitStart(6)
					return
				}
				w.pass(15 * minute)
				w.expect(1, len(w.machines), 5)
				assert.Contains(w.t, w.result().Failure, "5 tries in a row are lost")
			})
		})
	}
}

func (w *world) killScript(m *machine) { w.do(func() { m.state, m.running = "ended", false }) }

// A job that ends with poweroff never gets to report its success.
// On a spot machine, that passes as a preemption unless it happens within minutes.
func TestOnlySpotMachinesThatHaveLastedMayEndWithoutLimit(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		isSpot bool
		lasts  time.Duration
		tries  int
		fails  bool
	}{{false, 11 * minute, 12, true}, {true, minute, 20, true}, {true, 11 * minute, 20, false}} {
		play(t, func(w *world) {
			w.addTask(1, "", members.Task{})
			w.config.Shape.Group("g").Shape.Interruptible, w.config.Retry.MaxRestartDelay = c.isSpot, minute
			w.start()
			for tries := 1; tries <= c.tries; tries++ {
				w.awaitStart(tries)
				w.pass(c.lasts)
				m := w.in("g")
				w.do(func() { m.off = true })
				w.cloud.Kill(m.key.Node)
			}
			if !c.fails {
				w.awaitStart(c.tries + 1)
				return
			}
			w.pass(10 * minute)
			w.expect(1, len(w.machines), c.tries)
		})
	}
}

// awaitStart returns once the commands have started that often, and the last one has passed a check.
func (w *world) awaitStart(starts int) {
	for began := time.Now(); w.starts() < starts || w.working() == 0; w.pass(5 * second) {
		require.Less(w.t, time.Since(began), hour, "start %d; %+v", starts, w.result())
	}
}

func TestAFirstImageThatNeverBootsFailsTheTask(t *testing.T) {
	for count, machines := range map[int]int{1: 3, 4: 4} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(count, kind, members.Task{})
				w.config.Retry.BootstrapTimeout = 5 * minute
				w.start()
				for began := time.Now(); !w.result().Ended && time.Since(began) < hour; w.pass(minute) {
					w.do(func() {
						for _, m := range w.machines {
							m.off = true
						}
					})
					if time.Since(began)%(10*minute) == 0 {
						w.restart()
					}
				}
				w.expect(1, len(w.machines), 0)
				assert.Contains(w.t, w.result().Failure, "none of its machines has come up")
				assert.GreaterOrEqual(w.t, len(w.machines), machines)
				assert.LessOrEqual(w.t, len(w.machines), machines+count, "a slot may rent again before the keeper has seen its failure")
			})
		})
	}
}

func TestATaskFailsIfItsCommandNeverPassesACheck(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(3, kind, members.Task{})
		w.config.Retry.BootstrapTimeout = 5 * minute
		w.healthy = func(*machine) bool { return false }
		w.start()
		w.pass(15 * minute)
		w.expect(1, len(w.machines), 3)
	})
}

func TestADrainThatHasBegunEarlierEndsSoonAfterTheTask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(1, "", members.Task{MaxDuration: 10 * minute})
		w.settle(1)
		m := w.in("g")
		w.do(func() { m.ignoresTerm = true })
		require.NoError(w.t, w.c.Retire(w.t.Context(), m.key, ""))
		w.pass(5 * minute)
		require.Equal(w.t, 1, w.cloud.LiveTotal())
		w.pass(3 * minute)
		w.expect(124, 1, 1)
	})
}

func TestATaskFailsIfTheProviderAcceptsNoneOfItsSpecs(t *testing.T) {
	for _, zones := range [][]string{nil, {"a", "b"}, {"a", "good"}} {
		t.Run(fmt.Sprint(zones), func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(4, kind, members.Task{})
				for _, zone := range zones {
					c := &w.config.Shape.Group("g").Capacity
					c.Alternatives = append(c.Alternatives, provisioning.Alternative{Name: zone, Shape: provisioning.NodeShape{Zone: zone}})
				}
				w.create = func(c fakebackend.Call) fakebackend.Outcome {
					if c.Spec.Shape.Zone == "good" {
						return fakebackend.OK()
					}
					return fakebackend.InvalidSpec()
				}
				w.exit = exitAtOnce(0)
				w.start()
				if w.pass(15 * minute); len(w.machines) > 0 {
					w.expect(0, 4, 4)
				} else {
					w.expect(1, 0, 0)
					assert.NotContains(w.t, zones, "good")
				}
			})
		})
	}
}

func TestEachOfManySharesGivesItsMachineBackWhenItIsDone(t *testing.T) {
	count := verify.Target(1000, 100)
	play(t, func(w *world) {
		w.addTask(count, "", members.Task{})
		w.exit = func(m *machine) (int, bool) { return 0, m.spec.Index < count/2 || m.age() > 2*minute }
		w.start()
		w.pass(3*minute + 30*second)
		require.Equal(w.t, [2]int{count / 2, count / 2}, [2]int{w.cloud.LiveTotal(), w.working()}, "the higher slots still work")
		w.restart()
		w.pass(2 * minute)
		w.expect(0, count, count)
		verify.Exactly(w.t, "shares that are done", w.result().Done, count)
	})
}

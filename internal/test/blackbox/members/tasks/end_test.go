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
	"github.com/swactor/provisioning/internal/test/memberworld"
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
	return func(m *machine) (int, bool) { return status, m.Is("g") }
}

// taskGroup returns the group g, which the stories add last.
func (w *world) taskGroup() *members.Group { return &w.Groups[len(w.Groups)-1] }
func (w *world) task() *members.Task       { return w.taskGroup().Task }

func (w *world) addSidecar() {
	w.Add("head", 1, "")
	w.Groups[len(w.Groups)-1].Sidecar = true
}

func (w *world) retry() { require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "g")) }

// powerCycle reboots a machine that has the present script. A command that is done stays so.
func (w *world) powerCycle(m *machine) {
	w.Do(func() {
		if m.Running || m.Status != 0 {
			m.Running, m.Health, m.Exits, m.Status, m.RebootedIn = false, "", 0, 0, m.Round
		}
	})
}

func TestARankThatIsDoneDoesNotStopTheOthers(t *testing.T) {
	withEachScript(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		written := 0
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-0") && m.Age() >= 15*minute {
				written++
				return 0, true
			}
			return 0, m.Is("g-1") && m.Age() >= 12*minute
		}
		w.Start()
		w.Pass(16 * minute)
		assert.Empty(w.T, members.Concerns(w.Controller, "g"), "a rank that is done is no concern")
		w.Pass(10 * minute)
		assert.Equal(w.T, 1, written, "models written")
		w.expect(0, 2, 2)
		assert.Empty(w.T, members.Concerns(w.Controller, "g"))
		assert.Empty(w.T, w.Told)
	})
}

func TestAFailedTaskCallsForAPerson(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(1, kind, members.Task{})
		w.Exit = exitAtOnce(7)
		w.Start()
		w.Pass(4 * minute)
		w.expect(7, 1, 1)
		const failure = "g-0 has exited with status 7, and no restart is left"
		assert.Equal(w.T, []members.Concern{{Text: "The task g has failed: " + failure + ". Correct it, or retry it", NeedsPerson: true}}, members.Concerns(w.Controller, "g"))
		assert.Contains(w.T, fmt.Sprint(w.Told), failure)
	})
}

func TestAFailureThatWaitsForAnExcuseIsNotSilent(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.Add("head", 1, "")
		w.addTask(1, kind, members.Task{}, "head")
		w.Settle(2)
		w.Exit = func(m *machine) (int, bool) { return 5, m.Is("g") }
		w.Pass(minute)
		assert.Contains(w.T, members.Concerns(w.Controller, "g"), members.Concern{Text: "g-0 has exited with status 5. That counts against the task g after 2m0s, " +
			"unless a needed group turns out to be the cause"})
		w.Pass(4 * minute)
		assert.Equal(w.T, 5, w.result().Status)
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
				w.Settle(2)
				change(w.Config.Shape.Group("g"))
				w.Restart()
				w.Pass(5 * minute)
				assert.Equal(w.T, [3]int{2, 2, 2}, [3]int{w.Working(), len(w.Machines), w.starts()})
				explanation, _ := w.Controller.Explain("g-0")
				assert.Contains(w.T, explanation.String(), "only new machines")

				w.Exit = exitAtOnce(0)
				w.Pass(minute)
				w.Config.Shape.Group("g").Shape.InstanceType = "large"
				w.Restart()
				w.Pass(minute)
				w.expect(0, 2, 2)
				w.retry()
				w.Pass(4 * minute)
				w.expect(0, 4, 4)
				assert.Equal(w.T, "large", w.Machines[3].Spec.Shape.InstanceType)
			})
		})
	}
}

// The successor of a preempted share gets the new zone, which the provider refuses. The halt brings back the same job.
func TestACorrectedChangeOutsideTheVersionDoesNotFailTheTask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, "", members.Task{})
		w.Create = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Spec.Shape.Zone != "" {
				return fakebackend.InvalidSpec()
			}
			return fakebackend.OK()
		}
		w.Settle(2)
		require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) { s.Group("g").Shape.Zone = "typo" }))
		w.Take(w.In("g-0"))
		w.Pass(15 * minute)
		require.Len(w.T, w.Live("g"), 1, "a task has no fallback")
		require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) { s.Group("g").Shape.Zone = "" }))
		w.Exit = exitAtOnce(0)
		w.Pass(5 * minute)
		w.expect(0, 3, 3)
	})
}

func TestANewVersionEndsTheRunAndGetsNewMachines(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Spec.Boot.Env["A"] != "" }
		w.Settle(2)
		for run := 1; run <= 2; run++ {
			require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) {
				s.Group("g").Boot.Env = map[string]string{"A": fmt.Sprint(run)}
			}))
			assert.False(w.T, w.result().Ended, "that would be the result of the last version")
			w.Pass(5 * minute)
			w.expect(0, 2+2*run, 2+2*run)
		}
	})
}

func TestARetryWaitsForTheMachinesOfTheLastRun(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{Leader: true})
		w.Settle(2)
		first := w.Live("")
		w.Cloud.Script("g-1", provisioning.DestroyLease, fakebackend.Slow(100*second))
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g-0") }
		w.Pass(30 * second)
		require.Equal(w.T, 1, w.Cloud.LiveKey(first[0].Key)+w.Cloud.LiveKey(first[1].Key))
		w.retry()
		w.retry()
		w.Pass(30 * second)
		assert.Len(w.T, w.Machines, 2)
		assert.Contains(w.T, fmt.Sprint(members.Concerns(w.Controller, "g")), "once the machines of its last run are gone")
		w.Pass(5 * minute)
		w.expect(0, 4, 4)
	})
}

func TestAResultOutlastsItsGroup(t *testing.T) {
	absences := map[string]func(*world){
		"a count of 0": func(w *world) { w.taskGroup().Count, w.Config.Shape.Group("g").Count = 0, 0 },
		"a removal":    func(w *world) { w.Groups, w.Config.Shape.Groups = nil, []provisioning.NodeGroupSpec{} },
		"no task":      func(w *world) { *w.taskGroup(), w.Config.Shape.Group("g").Count = members.Group{ID: "g"}, 0 },
	}
	for name, leave := range absences {
		t.Run(name, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{})
				w.Exit = exitAtOnce(0)
				w.Start()
				w.Pass(3 * minute)
				leave(w)
				w.Restart()
				w.Pass(minute)
				w.Groups, w.Config.Shape.Groups = nil, nil
				w.addTask(2, kind, members.Task{})
				w.Restart()
				w.Pass(minute)
				w.expect(0, 2, 2)
			})
		})
	}
}

func TestSharesGoOnAfterACountOf0(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, "", members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g-0") || len(w.Machines) > 2 }
		w.Settle(1)
		for _, count := range []int{0, 2} {
			w.taskGroup().Count, w.Config.Shape.Group("g").Count = count, count
			w.Restart()
			w.Pass(4 * minute)
			assert.Zero(w.T, w.Cloud.LiveTotal())
		}
		w.expect(0, 3, 3)
	})
}

func TestAGroupBecomesATaskAndBack(t *testing.T) {
	for image, machines := range map[string]int{"v1": 2, "v2": 4} { // with other work, its machines cannot count
		t.Run(image, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.Add("g", 2, kind)
				w.Settle(2)
				w.taskGroup().Task, w.Config.Shape.Group("g").Shape.Image = &members.Task{MaxDuration: -1}, image
				w.Restart()
				w.Pass(4 * minute)
				w.Exit = exitAtOnce(0)
				w.Pass(minute)
				w.expect(0, machines, machines)

				w.taskGroup().Task, w.Exit = nil, func(*machine) (int, bool) { return 0, false }
				w.Restart()
				w.Pass(4 * minute)
				assert.Equal(w.T, 2, w.Working())
				assert.Zero(w.T, w.result())
			})
		})
	}
}

func TestATaskEndsDuringAPause(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.Settle(2)
		require.NoError(w.T, w.Controller.PauseAll(w.T.Context()))
		w.Exit = exitAtOnce(0)
		w.Pass(3 * minute)
		assert.Equal(w.T, [3]any{false, 2, 2}, [3]any{w.result().Ended, w.result().Done, w.Cloud.LiveTotal()})
		require.NoError(w.T, w.Controller.Pause(w.T.Context()))
		w.Pass(minute)
		w.expect(0, 2, 2)
	})
}

func TestATeardownIsNoResult(t *testing.T) {
	for _, finishes := range []bool{false, true} {
		play(t, func(w *world) {
			w.addSidecar()
			w.addTask(2, members.Gang, members.Task{}, "head")
			w.Settle(3)
			w.Exit = func(m *machine) (int, bool) { return 0, finishes && m.Is("g") }
			w.Pass(minute)
			require.NoError(w.T, w.Controller.Teardown(w.T.Context()))
			assert.Equal(w.T, [2]any{finishes, 0}, [2]any{w.result().Ended, w.Cloud.LiveTotal()})
			w.requireHeadWentLast()
		})
	}
}

func (w *world) requireHeadWentLast() {
	var head, others time.Time
	for _, m := range w.Machines {
		if m.Is("head") {
			head = m.TermAt
		} else if m.TermAt.After(others) {
			others = m.TermAt
		}
	}
	require.True(w.T, head.After(others), "the head was stopped at %v, and the last of the others at %v", head, others)
}

func TestASidecarStaysForEachGroupThatNeedsIt(t *testing.T) {
	for _, other := range []string{"a task", "no task"} {
		t.Run(other, func(t *testing.T) {
			play(t, func(w *world) {
				w.addSidecar()
				if w.Add("other", 1, "", "head"); other == "a task" {
					w.Groups[1].Task = &members.Task{MaxDuration: -1}
				}
				w.addTask(1, "", members.Task{}, "head")
				w.Exit = exitAtOnce(0)
				w.Settle(2)
				assert.True(w.T, w.result().Ended)
				w.Config.Shape.Group("other").Count = 0
				w.Restart()
				w.Pass(minute)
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
		w.Healthy = func(*machine) bool { return false }
		w.Exit = exitAtOnce(0)
		w.Start()
		w.Pass(35 * minute)
		assert.Empty(w.T, w.Live("g"))
		assert.Contains(w.T, fmt.Sprint(members.Concerns(w.Controller, "g")), "waits for head")
		w.Healthy = func(*machine) bool { return true }
		w.Pass(6 * minute)
		assert.Equal(w.T, [2]any{true, 2}, [2]any{w.result().Ended, w.result().Done})
	})
}

func TestARebootCostsNoRestartAndUndoesNothing(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.Exit = func(m *machine) (int, bool) {
			isAbandoned := kind == members.Gang && w.In("g-0").RebootedIn == m.Round
			return 1, isAbandoned
		}
		w.Settle(2)
		for range 4 {
			w.powerCycle(w.In("g-0"))
			w.Restart()
			w.Pass(minute)
			require.Equal(w.T, 2, w.Working())
		}
		early, starts := w.In("g-1"), w.starts()
		w.Exit = func(m *machine) (int, bool) { return 0, m == early }
		w.Pass(10 * second)
		w.powerCycle(early)
		w.Restart()
		w.Pass(minute)
		w.Exit = exitAtOnce(0)
		w.Pass(minute)
		w.expect(0, 2, starts)
		assert.Zero(w.T, w.result().Failures)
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
		"the machine hangs":         {func(w *world, m *machine) { w.Do(func() { m.Off = true }) }, true, true},
		"its script is killed":      {(*world).killScript, false, true},
		"a spot machine shuts down": {(*world).killScript, true, false},
		"the provider takes it":     {(*world).Take, false, false},
		"an operator retires it":    {func(w *world, m *machine) { require.NoError(w.T, w.Controller.Retire(w.T.Context(), m.Key, "")) }, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(1, kind, members.Task{})
				w.Config.Shape.Group("g").Shape.Interruptible = c.isSpot
				w.Config.Shape.Group("g").Health.ToleranceSeconds = 180
				w.Start()
				for tries := 1; tries <= 5; tries++ {
					w.awaitStart(tries)
					w.Restart()
					w.Pass(10 * second)
					c.accident(w, w.In("g"))
				}
				if !c.fails {
					w.awaitStart(6)
					return
				}
				w.Pass(15 * minute)
				w.expect(1, len(w.Machines), 5)
				assert.Contains(w.T, w.result().Failure, "5 tries in a row are lost")
			})
		})
	}
}

func (w *world) killScript(m *machine) {
	w.Do(func() { m.State, m.Running = memberworld.Ended, false })
}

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
			w.Config.Shape.Group("g").Shape.Interruptible, w.Config.Retry.MaxRestartDelay = c.isSpot, minute
			w.Start()
			for tries := 1; tries <= c.tries; tries++ {
				w.awaitStart(tries)
				w.Pass(c.lasts)
				m := w.In("g")
				w.Do(func() { m.Off = true })
				w.Cloud.Kill(m.Key.Node)
			}
			if !c.fails {
				w.awaitStart(c.tries + 1)
				return
			}
			w.Pass(10 * minute)
			w.expect(1, len(w.Machines), c.tries)
		})
	}
}

// awaitStart returns once the commands have started that often, and the last one has passed a check.
func (w *world) awaitStart(starts int) {
	for began := time.Now(); w.starts() < starts || w.Working() == 0; w.Pass(5 * second) {
		require.Less(w.T, time.Since(began), hour, "start %d; %+v", starts, w.result())
	}
}

func TestAFirstImageThatNeverBootsFailsTheTask(t *testing.T) {
	for count, machines := range map[int]int{1: 3, 4: 4} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(count, kind, members.Task{})
				w.Config.Retry.BootstrapTimeout = 5 * minute
				w.Start()
				for began := time.Now(); !w.result().Ended && time.Since(began) < hour; w.Pass(minute) {
					w.Do(func() {
						for _, m := range w.Machines {
							m.Off = true
						}
					})
					if time.Since(began)%(10*minute) == 0 {
						w.Restart()
					}
				}
				w.expect(1, len(w.Machines), 0)
				assert.Contains(w.T, w.result().Failure, "none of its machines has come up")
				assert.GreaterOrEqual(w.T, len(w.Machines), machines)
				assert.LessOrEqual(w.T, len(w.Machines), machines+count, "a slot may rent again before the keeper has seen its failure")
			})
		})
	}
}

func TestATaskFailsIfItsCommandNeverPassesACheck(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(3, kind, members.Task{})
		w.Config.Retry.BootstrapTimeout = 5 * minute
		w.Healthy = func(*machine) bool { return false }
		w.Start()
		w.Pass(15 * minute)
		w.expect(1, len(w.Machines), 3)
	})
}

func TestADrainThatHasBegunEarlierEndsSoonAfterTheTask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(1, "", members.Task{MaxDuration: 10 * minute})
		w.Settle(1)
		m := w.In("g")
		w.Do(func() { m.IgnoresTerm = true })
		require.NoError(w.T, w.Controller.Retire(w.T.Context(), m.Key, ""))
		w.Pass(5 * minute)
		require.Equal(w.T, 1, w.Cloud.LiveTotal())
		w.Pass(3 * minute)
		w.expect(124, 1, 1)
	})
}

func TestATaskFailsIfTheProviderAcceptsNoneOfItsSpecs(t *testing.T) {
	for _, zones := range [][]string{nil, {"a", "b"}, {"a", "good"}} {
		t.Run(fmt.Sprint(zones), func(t *testing.T) {
			playEachKind(t, func(w *world, kind members.Membership) {
				w.addTask(4, kind, members.Task{})
				for _, zone := range zones {
					c := &w.Config.Shape.Group("g").Capacity
					c.Alternatives = append(c.Alternatives, provisioning.Alternative{Name: zone, Shape: provisioning.NodeShape{Zone: zone}})
				}
				w.Create = func(c fakebackend.Call) fakebackend.Outcome {
					if c.Spec.Shape.Zone == "good" {
						return fakebackend.OK()
					}
					return fakebackend.InvalidSpec()
				}
				w.Exit = exitAtOnce(0)
				w.Start()
				if w.Pass(15 * minute); len(w.Machines) > 0 {
					w.expect(0, 4, 4)
				} else {
					w.expect(1, 0, 0)
					assert.NotContains(w.T, zones, "good")
				}
			})
		})
	}
}

func TestEachOfManySharesGivesItsMachineBackWhenItIsDone(t *testing.T) {
	count := verify.Target(1000, 100)
	play(t, func(w *world) {
		w.addTask(count, "", members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Spec.Index < count/2 || m.Age() > 2*minute }
		w.Start()
		w.Pass(3*minute + 30*second)
		require.Equal(w.T, [2]int{count / 2, count / 2}, [2]int{w.Cloud.LiveTotal(), w.Working()}, "the higher slots still work")
		w.Restart()
		w.Pass(2 * minute)
		w.expect(0, count, count)
		verify.Exactly(w.T, "shares that are done", w.result().Done, count)
	})
}

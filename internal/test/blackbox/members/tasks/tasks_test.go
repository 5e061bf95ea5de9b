package tasks

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func (w *world) addTask(count int, kind members.Membership, task members.Task, needs ...provisioning.NodeGroupID) {
	w.Add("g", count, kind, needs...)
	g := &w.Groups[len(w.Groups)-1]
	task.MaxDuration = cmp.Or(task.MaxDuration, -1) // most stories need no deadline
	g.Count, g.Task = count, &task
}

func (w *world) result() members.Result { return members.ResultOf(w.Controller, "g") }

func (w *world) starts() (n int) {
	for _, m := range w.Machines {
		n += m.Starts
	}
	return n
}

func (w *world) expect(status, machines, starts int) {
	w.T.Helper()
	r := w.result()
	assert.True(w.T, r.Ended, "%+v", r)
	assert.Equal(w.T, [4]int{status, machines, starts, 0}, [4]int{r.Status, len(w.Machines), w.starts(), len(w.Live(""))}, "status, machines, starts, billed")
}

// peerIsGone reports whether another rank of the round has exited or died some time ago.
func (w *world) peerIsGone(m *machine, lag time.Duration) bool {
	return slices.ContainsFunc(w.Machines, func(o *machine) bool {
		at := o.NoticedAt
		if o.Off {
			at = o.GoneAt
		}
		return o != m && o.Round == m.Round && at.After(o.StartedAt) && (o.Off || o.Status != 0) && time.Since(at) >= lag
	})
}

func TestRanksThatAreDoneEarlyWaitAndTheTaskStaysDone(t *testing.T) {
	verify.Slow(t)
	for _, event := range []string{"none", "restarts", "a done rank is lost", "both"} {
		t.Run(event, func(t *testing.T) {
			play(t, func(w *world) {
				w.addTask(3, members.Gang, members.Task{})
				w.Exit = func(m *machine) (int, bool) { return 0, m.Age() >= 40*minute || !m.Is("g-0") && m.Age() >= 5*minute }
				w.Start()
				w.Pass(10 * minute)
				if event == "a done rank is lost" || event == "both" {
					w.AnswerCreates(fakebackend.OutOfCapacity())
					w.Take(w.In("g-1"))
				}
				for range 6 {
					if w.Pass(10 * minute); event == "restarts" || event == "both" {
						w.Restart()
					}
				}
				w.Pass(minute)
				w.expect(0, 3, 3)
			})
		})
	}
}

func TestPreemptionsCostNoRestart(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.addTask(3, members.Gang, members.Task{})
		w.Exit = func(m *machine) (int, bool) {
			if w.peerIsGone(m, 0) {
				return 1, true
			}
			return 0, m.Age() >= 30*minute
		}
		w.Start()
		for i := range 4 {
			w.Pass(25 * minute)
			w.Take(w.In(fmt.Sprint("g-", i%3)))
		}
		w.Pass(hour)
		w.expect(0, 7, 15)
	})
}

func TestAnExitWith0AfterADrainIsNoSuccess(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{Leader: true})
		w.Settle(2)
		leaver := w.In("g-1")
		w.Exit = func(m *machine) (int, bool) { return 0, m.Round == leaver.Round }
		require.NoError(t, w.Controller.Retire(w.T.Context(), leaver.Key, "notice"))
		w.Pass(10 * minute)
		assert.Equal(t, 2, w.Working())
	})
}

func TestAFaultOfTheProgramCostsNoMachine(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{2, 5} {
		for _, after := range []time.Duration{0, 20 * second, 4 * minute} {
			crash := func(m *machine) (int, bool) { return 7, m.Age() > after }
			t.Run(fmt.Sprint("task", count, after), func(t *testing.T) {
				play(t, func(w *world) {
					w.addTask(count, members.Gang, members.Task{MaxRestarts: 3})
					w.Exit = crash
					w.Start()
					w.Pass(hour)
					starts := w.starts() // a round may end before all have begun it
					w.expect(7, count, starts)
					assert.Equal(t, 4, w.result().Failures)
					require.NoError(t, members.Retry(w.T.Context(), w.Controller, "g"))
					w.Exit = func(*machine) (int, bool) { return 0, true }
					w.Pass(10 * minute)
					w.expect(0, 2*count, starts+count)
				})
			})
		}
	}
}

func TestTheLeaderDecidesAndItsSidecarGoes(t *testing.T) {
	play(t, func(w *world) {
		w.Add("head", 1, "")
		w.Groups[0].Sidecar = true
		w.addTask(3, members.Gang, members.Task{Leader: true}, "head")
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g-0") && m.Age() > 5*minute }
		w.Start()
		w.Pass(15 * minute)
		w.Restart()
		w.Pass(5 * minute)
		w.expect(0, 4, 4)
		w.Config.Shape.Group("g").Shape.Image = "v2"
		w.Restart()
		w.Pass(15 * minute)
		w.expect(0, 8, 8)
	})
}

func TestWorkersMayFailOnceTheirLeaderIsDone(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(3, members.Gang, members.Task{Leader: true})
		w.Settle(3)
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-0") {
				return 0, w.peerIsGone(m, 0) // it reports last
			}
			return 1, true
		}
		w.Pass(5 * minute)
		w.expect(0, 3, 3)
	})
}

func TestAJobOfOneMachine(t *testing.T) {
	for _, kind := range []members.Membership{"", members.Gang} {
		play(t, func(w *world) {
			w.addTask(1, kind, members.Task{MaxRestarts: 4})
			w.Exit = func(m *machine) (int, bool) { return 3, m.Age() > minute }
			w.Start()
			for range 20 {
				w.Pass(45 * second)
				w.Restart()
			}
			w.Pass(minute)
			w.expect(3, 1, 5)
		})
	}
}

// The last task has proved its image, so a halt would bring that back, and its command would succeed.
func TestAHaltDoesNotRunTheLastJob(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Age() > 40*minute }
		w.Start()
		w.Pass(hour)
		w.expect(0, 2, 2)
		w.Create = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Spec.Shape.Image == "v2" {
				return fakebackend.InvalidSpec()
			}
			return fakebackend.OK()
		}
		w.Config.Shape.Group("g").Shape.Image = "v2"
		w.Restart()
		w.Pass(2 * hour)
		w.expect(1, len(w.Machines), 2)
		w.AnswerCreates(fakebackend.OK())
		require.NoError(t, members.Retry(w.T.Context(), w.Controller, "g"))
		w.Pass(hour)
		w.expect(0, len(w.Machines), 4)
		assert.Equal(t, "v2", w.Machines[len(w.Machines)-1].Spec.Shape.Image)
	})
}

func TestTheLossOfAHeadCostsNoRestart(t *testing.T) {
	verify.Slow(t)
	for _, kind := range []members.Membership{"", members.Gang} {
		play(t, func(w *world) {
			w.Add("head", 1, "")
			w.addTask(2, kind, members.Task{}, "head")
			w.Settle(3)
			head := w.In("head")
			w.Exit = func(m *machine) (int, bool) {
				if m.Is("g") && m.StartedAt.Before(head.GoneAt) {
					return 1, true
				}
				return 0, m.Is("g") && m.Age() > 10*minute
			}
			w.Take(head)
			w.Pass(hour)
			assert.Equal(t, [2]any{true, ""}, [2]any{w.result().Ended, w.result().Failure})
		})
	}
}

func TestSharesEndAlone(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(4, "", members.Task{MaxRestarts: 1})
		broken := true
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-1") && broken {
				return 9, true
			}
			return 0, m.Age() > time.Duration(m.Spec.Index)*10*minute
		}
		w.Start()
		w.Pass(6 * minute)
		assert.Len(t, w.Live(""), 2)
		w.Take(w.In("g-2"))
		w.Restart()
		w.Pass(hour)
		w.expect(9, 5, 6)
		broken = false
		require.NoError(t, members.Retry(w.T.Context(), w.Controller, "g"))
		w.Pass(hour)
		w.expect(0, 6, 7)
	})
}

func TestTheTimeLimitCoversTheWaitForMachines(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{MaxDuration: hour})
		w.AnswerCreates(fakebackend.Quota())
		w.Start()
		w.Pass(40 * minute)
		w.Restart()
		w.Pass(21 * minute)
		w.expect(124, 0, 0)
	})
}

func TestATaskThatEndsWhileTheServiceIsDownHasSucceeded(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{MaxDuration: hour})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Age() > 20*minute }
		w.Settle(2)
		w.Stop()
		w.Pass(2 * hour)
		w.Start()
		w.Pass(5 * minute)
		w.expect(0, 2, 2)
	})
}

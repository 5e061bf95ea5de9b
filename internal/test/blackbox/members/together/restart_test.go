// This file tests workers that start again, the signal without a survey, and deploys to an empty group.

package together

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestAnOutageOfTheQueueCostsNoMachine(t *testing.T) {
	play(t, func(w *world) {
		w.addQueue(agents.Config{Max: 4, Warm: 4, MaxExits: 1}, false)
		w.Start()
		w.Pass(35 * minute)
		w.deploy("w", "v2")
		w.Pass(15 * minute)
		before := w.Live("w-")
		for _, outage := range []time.Duration{10 * second, 10 * second, 10 * second, 20 * minute} {
			w.setOutage(true)
			w.Pass(outage)
			w.Do(func() { w.lostRuns = 2 })
			w.setOutage(false)
			w.Pass(minute)
			assert.Zero(t, w.lostRuns)
		}
		assert.Equal(t, before, w.Live("w-"))
		assert.False(t, w.halted())
		for _, m := range before {
			assert.Equal(t, 5, m.Starts)
		}
	})
}

func TestAMachineFailsAtMaxExitsInHalfAnHour(t *testing.T) {
	play(t, func(w *world) {
		w.addQueue(agents.Config{Max: 2, Warm: 1, MaxExits: 3}, true)
		w.Start()
		w.Pass(5 * minute)
		worker := w.In("w-")
		for i, pause := range []time.Duration{minute, 31 * minute, minute, minute, minute} {
			require.Equal(w.T, []*machine{worker}, w.Machines, "after %d exits", i)
			require.True(w.T, worker.Running)
			w.Do(func() { worker.Running, worker.crashed, worker.Status = false, true, 1 })
			if i == 3 { // the machine has the count
				w.Restart()
			}
			w.Pass(pause)
		}
		assert.NotZero(t, worker.GoneAt)
	})
}

// Like a kubelet, the worker exits when its head is away, and its job goes on.
func TestAWorkerStartsAgainInItsDrainWhileItHasAJob(t *testing.T) {
	play(t, func(w *world) {
		w.addQueue(agents.Config{Max: 1, MaxExits: 3}, false)
		w.canClose = true
		w.Start()
		j := w.submit(1, 15*minute)
		w.Pass(5 * minute)
		worker := w.In("w-")
		w.tearDown()
		w.Pass(minute)
		w.Do(func() { w.queueIsDown, worker.Running, worker.crashed, worker.Status = true, false, true, 1 })
		w.Pass(minute)
		w.setOutage(false)
		w.Pass(minute)
		assert.Equal(t, 2, worker.Starts)
		w.Pass(12 * minute)
		w.requireDone(j)
		assert.Empty(t, w.Live(""))
	})
}

func TestTheSignalNeedsNoSurvey(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		play(t, func(w *world) {
			w.addQueue(agents.Config{Max: 2, Warm: 1}, false)
			w.Start()
			j := w.submit(1, 10*minute)
			w.Pass(5 * minute)
			if w.Do(func() { w.queueIsDown = true }); restarts { // so no survey has ever said that it cannot close them
				w.Restart()
			}
			w.Pass(minute)
			w.tearDown()
			w.Pass(8 * minute)
			w.requireDone(j)
			assert.Empty(t, w.Live(""))
		})
	}
}

func TestABadImageIsHaltedDespiteRestarts(t *testing.T) {
	verify.Slow(t)
	for _, exits := range []int{0, 1, 3} {
		play(t, func(w *world) {
			w.addQueue(agents.Config{Max: 4, Warm: 4, MaxExits: exits}, false)
			w.Exit = func(m *machine) (int, bool) { return 1, m.Spec.Shape.Image == "bad" }
			w.Start()
			w.Pass(35 * minute)
			before := w.Live("w-")
			w.deploy("w", "bad")
			w.Pass(20 * minute)
			assert.True(t, w.halted())
			assert.GreaterOrEqual(t, kept(before), 3, "old machines that are left")
		})
	}
}

func TestADeployToAnEmptyGroup(t *testing.T) {
	verify.Slow(t)
	for _, pause := range []int{0, 30} {
		for _, image := range []string{"v2", "bad"} {
			play(t, func(w *world) {
				w.addQueue(agents.Config{Max: 8, TryDeploys: true, MaxExits: 1}, true)
				w.Exit = func(m *machine) (int, bool) { return 1, m.Spec.Shape.Image == "bad" }
				w.Start()
				w.submit(1, minute)
				w.Pass(30 * minute)
				require.Empty(w.T, w.Live(""))
				w.deploy("w", image)
				for range pause {
					w.Pass(minute)
				}
				assert.Empty(t, w.Live(""), "the trial has ended")
				w.Do(func() { w.Machines = nil })
				j := w.submit(8, 10*minute)
				w.Pass(25 * minute)
				assert.NotZero(t, j.doneAt)
				assert.Equal(t, image == "bad", w.halted())
				for _, m := range w.Machines {
					assert.True(t, image == "bad" || m.Spec.Shape.Image == image, "a machine has the old image")
				}
			})
		}
	}
}

// A job runs its worker out of memory, and goes back into the queue.
func TestRestartsDoNotHideAJobThatEndsEachWorker(t *testing.T) {
	verify.Slow(t)
	for _, canClose := range []bool{false, true} {
		rented := make(map[int]int)
		for _, exits := range []int{0, 1, 3} {
			play(t, func(w *world) {
				w.addQueue(agents.Config{Max: 4, MaxExits: exits}, true)
				w.canClose = canClose
				w.Start()
				w.submit(1, 30*second).poison = true
				w.Pass(2 * hour)
				rented[exits] = len(w.Machines)
				assert.ErrorContains(t, w.scaler.Stats().Err, "crash in their first job")
				j := w.submit(3, minute)
				w.Pass(10 * minute)
				assert.NotZero(t, j.doneAt, "other jobs are served")
			})
		}
		t.Log(rented)
		assert.LessOrEqual(t, max(rented[1], rented[3]), rented[0], "machines rented")
	}
}

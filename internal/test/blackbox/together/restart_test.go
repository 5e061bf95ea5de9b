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
		w.start()
		w.pass(35 * minute)
		w.deploy("w", "v2")
		w.pass(15 * minute)
		before := w.live("w-")
		for _, outage := range []time.Duration{10 * second, 10 * second, 10 * second, 20 * minute} {
			w.setOutage(true)
			w.pass(outage)
			w.do(func() { w.lostRuns = 2 })
			w.setOutage(false)
			w.pass(minute)
			assert.Zero(t, w.lostRuns)
		}
		assert.Equal(t, before, w.live("w-"))
		assert.False(t, w.halted())
		for _, m := range before {
			assert.Equal(t, 5, m.starts)
		}
	})
}

func TestAMachineFailsAtMaxExitsInHalfAnHour(t *testing.T) {
	play(t, func(w *world) {
		w.addQueue(agents.Config{Max: 2, Warm: 1, MaxExits: 3}, true)
		w.start()
		w.pass(5 * minute)
		worker := w.in("w-")
		for i, pause := range []time.Duration{minute, 31 * minute, minute, minute, minute} {
			require.Equal(w.t, []*machine{worker}, w.machines, "after %d exits", i)
			require.True(w.t, worker.running)
			w.do(func() { worker.running, worker.crashed, worker.status = false, true, 1 })
			if i == 3 { // the machine has the count
				w.restart()
			}
			w.pass(pause)
		}
		assert.NotZero(t, worker.goneAt)
	})
}

// Like a kubelet, the worker exits when its head is away, and its job goes on.
func TestAWorkerStartsAgainInItsDrainWhileItHasAJob(t *testing.T) {
	play(t, func(w *world) {
		w.addQueue(agents.Config{Max: 1, MaxExits: 3}, false)
		w.canClose = true
		w.start()
		j := w.submit(1, 15*minute)
		w.pass(5 * minute)
		worker := w.in("w-")
		w.tearDown()
		w.pass(minute)
		w.do(func() { w.queueIsDown, worker.running, worker.crashed, worker.status = true, false, true, 1 })
		w.pass(minute)
		w.setOutage(false)
		w.pass(minute)
		assert.Equal(t, 2, worker.starts)
		w.pass(12 * minute)
		w.requireDone(j)
		assert.Empty(t, w.live(""))
	})
}

func TestTheSignalNeedsNoSurvey(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		play(t, func(w *world) {
			w.addQueue(agents.Config{Max: 2, Warm: 1}, false)
			w.start()
			j := w.submit(1, 10*minute)
			w.pass(5 * minute)
			if w.do(func() { w.queueIsDown = true }); restarts { // so no survey has ever said that it cannot close them
				w.restart()
			}
			w.pass(minute)
			w.tearDown()
			w.pass(8 * minute)
			w.requireDone(j)
			assert.Empty(t, w.live(""))
		})
	}
}

func TestABadImageIsHaltedDespiteRestarts(t *testing.T) {
	verify.Slow(t)
	for _, exits := range []int{0, 1, 3} {
		play(t, func(w *world) {
			w.addQueue(agents.Config{Max: 4, Warm: 4, MaxExits: exits}, false)
			w.exit = func(m *machine) (int, bool) { return 1, m.spec.Shape.Image == "bad" }
			w.start()
			w.pass(35 * minute)
			before := w.live("w-")
			w.deploy("w", "bad")
			w.pass(20 * minute)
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
				w.exit = func(m *machine) (int, bool) { return 1, m.spec.Shape.Image == "bad" }
				w.start()
				w.submit(1, minute)
				w.pass(30 * minute)
				require.Empty(w.t, w.live(""))
				w.deploy("w", image)
				for range pause {
					w.pass(minute)
				}
				assert.Empty(t, w.live(""), "the trial has ended")
				w.do(func() { w.machines = nil })
				j := w.submit(8, 10*minute)
				w.pass(25 * minute)
				assert.NotZero(t, j.doneAt)
				assert.Equal(t, image == "bad", w.halted())
				for _, m := range w.machines {
					assert.True(t, image == "bad" || m.spec.Shape.Image == image, "a machine has the old image")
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
				w.start()
				w.submit(1, 30*second).poison = true
				w.pass(2 * hour)
				rented[exits] = len(w.machines)
				assert.ErrorContains(t, w.scaler.Stats().Err, "crash in their first job")
				j := w.submit(3, minute)
				w.pass(10 * minute)
				assert.NotZero(t, j.doneAt, "other jobs are served")
			})
		}
		t.Log(rented)
		assert.LessOrEqual(t, max(rented[1], rented[3]), rented[0], "machines rented")
	}
}

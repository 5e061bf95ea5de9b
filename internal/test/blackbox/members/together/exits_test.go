// This file tests workers that keep exiting, although their spec has worked.

package together

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/verify"
)

// restartingSystem makes AutoExits the default, as the system of contrib/command does.
type restartingSystem struct{ system }

func (restartingSystem) CanRestart() bool { return true }

// playWorkers tells a story about five workers that have run for a while, for a queue with a list and for one without.
func playWorkers(t *testing.T, config agents.Config, story func(t *testing.T, w *world, first []*machine)) {
	verify.Slow(t)
	for _, hasList := range []bool{false, true} {
		t.Run(fmt.Sprint("list=", hasList), func(t *testing.T) {
			play(t, func(w *world) {
				w.addQueue(config, hasList)
				w.scaled.System = restartingSystem{system{w}}
				w.canClose = hasList
				w.Start()
				w.submit(5, 2*minute)
				w.Pass(8 * minute)
				require.Len(w.T, w.Live("w-"), 5)
				story(t, w, w.Live("w-"))
			})
		})
	}
}

func (w *world) exitIf(exits func(*machine) bool) {
	w.Do(func() { w.Exit = func(m *machine) (int, bool) { return 1, exits(m) } })
}

func always(*machine) bool { return true }

func never(*machine) bool { return false }

func TestAnOutsideOutageCostsOneWorkerAtMost(t *testing.T) {
	for outage, lost := range map[time.Duration]int{3 * minute: 0, 40 * minute: 1, 150 * minute: 1} {
		t.Run(outage.String(), func(t *testing.T) {
			playWorkers(t, agents.Config{Max: 5, Warm: 5}, func(t *testing.T, w *world, first []*machine) {
				w.exitIf(always)
				j := w.submit(8, minute)
				w.Pass(outage / 3)
				w.Restart()
				w.Pass(outage / 3 * 2)
				assert.ErrorContains(t, w.scaler.Stats().Err, "the agents keep exiting")
				w.exitIf(never)
				w.Pass(20 * minute)
				assert.Equal(t, 5-lost, kept(first))
				assert.NotZero(t, j.doneAt)
				assert.NoError(t, w.scaler.Stats().Err)
			})
		})
	}
}

func TestAShortOutageAfterARolloutCostsNoWorker(t *testing.T) {
	for _, outage := range []time.Duration{minute, 8 * minute} {
		t.Run(outage.String(), func(t *testing.T) {
			playWorkers(t, agents.Config{Max: 5, Warm: 5}, func(t *testing.T, w *world, first []*machine) {
				w.Pass(30 * minute)
				for w.deploy("w", "v2"); kept(first) > 0; {
					w.Pass(minute)
				}
				w.Pass(3 * minute)
				updated := w.Live("w-")
				w.exitIf(always)
				w.Pass(outage)
				w.exitIf(never)
				w.Pass(30 * minute)
				assert.Equal(t, 5, kept(updated))
				assert.False(t, w.halted())
			})
		})
	}
}

func TestWithoutRestartsEachExitCostsItsMachine(t *testing.T) {
	playWorkers(t, agents.Config{Max: 5, Warm: 5, MaxExits: -1}, func(t *testing.T, w *world, first []*machine) {
		w.exitIf(always)
		w.Pass(3 * minute)
		assert.Zero(t, kept(first))
	})
}

func TestABrokenWorkerIsReplaced(t *testing.T) {
	playWorkers(t, agents.Config{Max: 5, Warm: 5}, func(t *testing.T, w *world, first []*machine) {
		w.exitIf(func(m *machine) bool { return m == first[2] })
		w.Pass(14 * minute)
		assert.NotZero(t, first[2].GoneAt)
		assert.Equal(t, 4, kept(first))
	})
}

func TestBrokenWorkersFollowATestThatWorks(t *testing.T) {
	playWorkers(t, agents.Config{Max: 5, Warm: 5}, func(t *testing.T, w *world, first []*machine) {
		w.exitIf(func(m *machine) bool { return slices.Contains(first, m) })
		w.Pass(20 * minute)
		assert.Equal(t, 4, kept(first))
		w.Pass(15 * minute)
		assert.Zero(t, kept(first))
		assert.Len(t, w.Live("w-"), 5)
	})
}

func TestWorkersThatKeepExitingRunUpNoBill(t *testing.T) {
	playWorkers(t, agents.Config{Max: 30}, func(t *testing.T, w *world, _ []*machine) {
		w.exitIf(always)
		w.submit(5, minute)
		w.Pass(8 * minute)
		before := len(w.Live("w-"))
		w.submit(25, minute)
		w.Pass(90 * minute)
		assert.LessOrEqual(t, len(w.Live("w-")), before+1, "the group has grown with its queue")
		w.Do(func() { w.queue = nil })
		w.Pass(20 * minute)
		assert.Empty(t, w.Live("w-"), "no job needs them")
	})
}

// A job runs its worker out of memory, and goes back into the queue.
func TestAJobThatEndsEachWorkerCostsFewMachines(t *testing.T) {
	playWorkers(t, agents.Config{Max: 5}, func(t *testing.T, w *world, _ []*machine) {
		w.submit(1, 30*second).poison = true
		w.Pass(2 * hour)
		assert.LessOrEqual(t, len(w.Machines), 10)
		assert.ErrorContains(t, w.scaler.Stats().Err, "a job that ends its agent")
		j := w.submit(3, minute)
		w.Pass(10 * minute)
		assert.NotZero(t, j.doneAt, "other jobs are served")
	})
}

func TestAutoExitsHaltABadImageAsFastAsThreeExits(t *testing.T) {
	verify.Slow(t)
	took := make(map[int]time.Duration)
	for _, exits := range []int{3, agents.AutoExits} {
		play(t, func(w *world) {
			w.addQueue(agents.Config{Max: 4, Warm: 4, MaxExits: exits}, false)
			w.Exit = func(m *machine) (int, bool) { return 1, m.Spec.Shape.Image == "bad" }
			w.Start()
			w.Pass(35 * minute)
			for w.deploy("w", "bad"); !w.halted(); w.Pass(minute) {
				took[exits] += minute
				require.Less(w.T, took[exits], 20*minute)
			}
		})
	}
	assert.InDelta(t, took[3], took[agents.AutoExits], float64(minute))
}

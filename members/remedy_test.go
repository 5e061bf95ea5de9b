package members

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// playRestarts runs a story with a head, and three workers.
func playRestarts(t *testing.T, tolerance time.Duration, story func(*world)) {
	play(t, func(w *world) {
		w.shape.Group("w").Health.ToleranceSeconds = int(tolerance.Seconds())
		w.settle()
		story(w)
	}, needing("head", 1), needing("w", 3, "head"))
}

// loseSessions lets the workers of some slots fail their checks until they start again. Call the result in each interval.
func (w *world) loseSessions(slots ...provisioning.LogicalNodeID) func() {
	starts := map[*program]int{}
	for _, slot := range slots {
		w.hang(slot)
		starts[w.in(slot)] = w.in(slot).Starts
	}
	return func() {
		for p, before := range starts {
			w.set(func() { p.hung = p.Starts == before })
		}
	}
}

// The head has started again without its sessions, as in https://github.com/ray-project/kuberay/issues/104. If all
// workers fail, that looks like an outage, in which the controller waits for an hour.
func TestAFailingCommandIsRestartedAtTheEndOfTheTolerance(t *testing.T) {
	all := []provisioning.LogicalNodeID{"w-0", "w-1", "w-2"}
	for name, c := range map[string]struct {
		tolerance time.Duration
		slots     []provisioning.LogicalNodeID
		old       bool
	}{
		"one worker":                {3 * minute, all[:1], false},
		"all workers":               {10 * minute, all, false},
		"all, with an older script": {3 * minute, all, true},
	} {
		t.Run(name, func(t *testing.T) {
			playRestarts(t, c.tolerance, func(w *world) {
				for _, slot := range c.slots {
					w.in(slot).isOld = c.old
				}
				took := w.until(hour, func() bool { return w.working() == 4 }, w.loseSessions(c.slots...))
				assert.InDelta(t, c.tolerance, took, float64(20*second))
				w.pass(2 * c.tolerance)
				assert.Equal(t, 4, w.c.Status().Up)
				assert.Equal(t, 4, w.rented)
				assert.Equal(t, 4+len(c.slots), w.starts())
			})
		})
	}
}

func TestAMachineThatARestartDoesNotCureIsReplaced(t *testing.T) {
	for _, reloads := range []bool{false, true} {
		t.Run(fmt.Sprint("reloads=", reloads), func(t *testing.T) {
			playRestarts(t, 10*minute, func(w *world) {
				sick := w.in("w-0")
				w.hang("w-0")
				for range 8 {
					assert.Equal(t, 4, w.rented)
					if w.pass(150 * second); reloads {
						w.restart()
					}
				}
				w.until(3*minute, func() bool { return w.rented == 5 })
				assert.Equal(t, 2, sick.Starts)
			})
		})
	}
}

func TestAnotherRestartTakesHalfAnHourOfHealth(t *testing.T) {
	for healthy, rented := range map[time.Duration]int{25 * minute: 5, 35 * minute: 4} {
		t.Run(healthy.String(), func(t *testing.T) {
			playRestarts(t, 10*minute, func(w *world) {
				w.until(hour, func() bool { return w.working() == 4 }, w.loseSessions("w-0"))
				w.pass(healthy)
				w.pass(15*minute, w.loseSessions("w-0"))
				assert.Equal(t, rented, w.rented)
			})
		})
	}
}

func TestAnOutageThatNoRestartCuresCostsNoMachineForAnHour(t *testing.T) {
	playRestarts(t, 10*minute, func(w *world) {
		w.loseSessions("w-0", "w-1", "w-2")
		w.pass(hour)
		assert.Equal(t, 4, w.rented)
		assert.Equal(t, 7, w.starts())
	})
}

func TestAnImageThatHangsAfterEachStartIsHaltedDespiteRestarts(t *testing.T) {
	for _, lasts := range []time.Duration{2 * minute, 25 * minute} {
		t.Run(lasts.String(), func(t *testing.T) {
			play(t, func(w *world) {
				w.shape.Group("w").Rollout = provisioning.Rollout{Surge: 1, HaltAfter: 1}
				w.settle()
				w.setImage("w", "hangs")
				w.until(90*minute, func() bool { return w.c.Driver().StatusOf("w").Halted > 0 }, func() {
					for _, p := range w.live() {
						w.set(func() { p.hung = p.image == "hangs" && p.drainedAt.IsZero() && time.Since(p.StartedAt) > lasts })
					}
				})
				w.until(10*minute, func() bool { return w.in("w-0").image == "v1" && w.in("w-0").works() })
			}, storyGroup{id: "w", count: 1})
		})
	}
}

func TestTheThirdExitCountsAtOnceIfNothingCouldExcuseIt(t *testing.T) {
	play(t, func(w *world) {
		w.shape.Group("w").Shape.Image = "bad"
		w.start()
		w.until(10*minute, func() bool { return w.count(func(p *program) bool { return p.Exits == machine.MaxExits }) == 1 })
		assert.InDelta(t, 0, w.until(10*minute, func() bool { return w.failures == 1 }), float64(machine.ReportInterval))
	}, storyGroup{id: "w", count: 1})
}

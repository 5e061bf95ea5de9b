// This file has the stories of M14 about machines that fail under a task, by accident or because of its image.

package tasks

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// The first job proves its image. Each accident under the second job halts the rollout, which brings that image back.
func TestATaskThatHasWorkedOutlastsTwoHalts(t *testing.T) {
	verify.Slow(t)
	for halts, status := range map[int]int{2: 0, 3: 1} {
		playEachKind(t, func(w *world, kind members.Membership) {
			w.addTask(3, kind, members.Task{})
			w.exit = func(m *machine) (int, bool) { return 0, m.age() > 40*minute }
			w.start()
			w.pass(45 * minute)
			w.expect(0, 3, 3)

			halted := 0
			w.config.Shape.Group("g").Shape.Image = "v2"
			w.config.OnEvent = func(e provisioning.Event) {
				if e.Kind == provisioning.EventRolloutHalted {
					w.do(func() { halted++ })
				}
			}
			w.restart()
			for i := range halts {
				w.awaitStart(6 + 3*i)
				w.pass(15 * second)
				for _, m := range w.live("g") {
					w.killScript(m)
				}
				w.pass(30 * second)
				w.restart()
				require.Equal(w.t, i+1, halted)
			}
			w.exit = exitAtOnce(0)
			w.pass(10 * minute)
			w.expect(status, len(w.machines), 12)
			for _, m := range w.machines[3:] {
				assert.False(w.t, m.started && m.spec.Shape.Image == "v1", "%v has run the last job", m.key)
			}
		})
	}
}

func TestADrainOfAFrozenMachineIsALostTry(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		w.config.Shape.Group("g").Health.ToleranceSeconds = 180
		w.start()
		for tries := 1; tries <= 5; tries++ {
			w.awaitStart(2 * tries)
			w.pass(15 * second)
			ranks := w.live("g")
			w.do(func() { ranks[0].off, ranks[1].off = true, true })
			w.pass(4 * minute)
			require.Equal(w.t, 2, kept(ranks), "the controller suspects an outage")
			for _, m := range ranks {
				require.NoError(w.t, w.c.Retire(w.t.Context(), m.key, ""))
			}
		}
		w.pass(15 * minute)
		w.expect(1, len(w.machines), 10)
	})
}

// Each machine freezes a minute after its start. That looks like an outage, so one machine is replaced in an hour.
func TestFrozenSharesDoNotEachUseUpTheirTries(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.addTask(3, "", members.Task{})
		w.exit = func(m *machine) (int, bool) {
			m.off = m.age() > minute
			return 0, false
		}
		w.start()
		w.pass(7 * hour)
		w.expect(1, len(w.machines), 7)
		assert.Contains(w.t, w.result().Failure, "5 tries in a row are lost")
	})
}

// The successor of a rank hangs before its first check, so its boot times out. It has nothing to save.
func TestARankThatNeverWorkedDoesNotHoldItsGangForADrain(t *testing.T) {
	withNewScript(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		w.config.Retry.BootstrapTimeout = 5 * minute
		w.healthy = func(m *machine) bool { return m != w.machines[1] }
		w.start()
		w.pass(4 * minute)
		hung := w.machines[1]
		w.do(func() { hung.ignoresTerm = true })
		w.pass(2 * minute)
		require.False(w.t, hung.termAt.IsZero(), "its drain has begun")
		w.pass(8 * minute)
		assert.False(w.t, hung.goneAt.IsZero())
		assert.Equal(w.t, 2, w.working())
	})
}

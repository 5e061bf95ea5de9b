// This file has the stories of M14 about machines that fail under a task, by accident or because of its image.

package tasks

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// The first job proves its image. Accidents under the second job must not halt the rollout, which would bring that image back.
func TestATaskThatHasWorkedOutlastsAccidents(t *testing.T) {
	verify.Slow(t)
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(3, kind, members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Age() > 40*minute }
		w.Start()
		w.Pass(45 * minute)
		w.expect(0, 3, 3)

		w.Config.Shape.Group("g").Shape.Image = "v2"
		w.Config.OnEvent = func(e provisioning.Event) { assert.NotEqual(w.T, provisioning.EventRolloutHalted, e.Kind) }
		w.Restart()
		for i := range 2 {
			w.awaitStart(6 + 3*i)
			w.Pass(15 * second)
			for _, m := range w.Live("g") {
				w.killScript(m)
			}
			w.Pass(30 * second)
			w.Restart()
		}
		w.Exit = exitAtOnce(0)
		w.Pass(10 * minute)
		w.expect(0, len(w.Machines), 12)
		for _, m := range w.Machines[3:] {
			assert.False(w.T, m.Started && m.Spec.Shape.Image == "v1", "%v has run the last job", m.Key)
		}
	})
}

func TestADrainOfAFrozenMachineIsALostTry(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		w.Config.Shape.Group("g").Health.ToleranceSeconds = 180
		w.Start()
		for tries := 1; tries <= 5; tries++ {
			w.awaitStart(2 * tries)
			w.Pass(15 * second)
			ranks := w.Live("g")
			w.Do(func() { ranks[0].Off, ranks[1].Off = true, true })
			w.Pass(4 * minute)
			require.Equal(w.T, 2, kept(ranks), "the controller suspects an outage")
			for _, m := range ranks {
				require.NoError(w.T, w.Controller.Retire(w.T.Context(), m.Key, ""))
			}
		}
		w.Pass(15 * minute)
		w.expect(1, len(w.Machines), 10)
	})
}

// A task that needs a head counts a failure only two minutes later, at a report. If its machine has frozen by then, that
// report never comes, so the try has to count as lost. Four such tries leave the task a fifth.
func TestAMachineThatFreezesBeforeItsVerdictIsALostTry(t *testing.T) {
	for freezes, status := range map[int]int{4: 0, 5: 1} {
		playEachKind(t, func(w *world, kind members.Membership) {
			w.addSidecar()
			w.addTask(2, kind, members.Task{}, "head")
			w.Config.Shape.Group("g").Health.ToleranceSeconds = 180
			w.Exit = func(m *machine) (int, bool) { return 3, m.Is("g-0") && m.Age() > 20*second }
			w.Start()
			hasFailed := func() bool { return len(w.Live("g-0")) == 1 && w.In("g-0").Status == 3 && !w.In("g-0").Off }
			for range freezes {
				for began := time.Now(); !hasFailed(); w.Pass(5 * second) {
					require.Less(w.T, time.Since(began), 2*hour, "%+v", w.result())
				}
				w.Pass(30 * second)
				frozen := w.In("g-0")
				w.Do(func() { frozen.Off = true })
			}
			w.Exit = exitAtOnce(0)
			for began := time.Now(); !w.result().Ended; w.Pass(minute) {
				require.Less(w.T, time.Since(began), 2*hour, "%+v", w.result())
			}
			assert.Equal(w.T, status, w.result().Status, "%+v", w.result())
		})
	}
}

// Each machine freezes a minute after its start. A witness shows that the fault is theirs, so they are replaced. The task
// fails before the three shares have had their five tries each.
func TestFrozenSharesDoNotEachUseUpTheirTries(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.addTask(3, "", members.Task{})
		w.Exit = func(m *machine) (int, bool) {
			m.Off = m.Age() > minute
			return 0, false
		}
		w.Start()
		w.Pass(7 * hour)
		w.expect(1, len(w.Machines), 11)
		assert.Contains(w.T, w.result().Failure, "5 tries in a row are lost")
	})
}

// The successor of a rank hangs before its first check, so its boot times out. It has nothing to save.
func TestARankThatNeverWorkedDoesNotHoldItsGangForADrain(t *testing.T) {
	withNewScript(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		w.Config.Retry.BootstrapTimeout = 5 * minute
		w.Healthy = func(m *machine) bool { return m != w.Machines[1] }
		w.Start()
		w.Pass(4 * minute)
		hung := w.Machines[1]
		w.Do(func() { hung.IgnoresTerm = true })
		w.Pass(2 * minute)
		require.False(w.T, hung.TermAt.IsZero(), "its drain has begun")
		w.Pass(8 * minute)
		assert.False(w.T, hung.GoneAt.IsZero())
		assert.Equal(w.T, 2, w.Working())
	})
}

// This file tests members.Cancel.

package tasks

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func (w *world) cancel() { require.NoError(w.t, members.Cancel(w.t.Context(), w.c, "g")) }

func TestACanceledTaskStaysEndedUntilARetry(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{}, "head")
		w.settle(3)
		for _, group := range []provisioning.NodeGroupID{"head", "none"} {
			require.ErrorIs(w.t, members.Cancel(w.t.Context(), w.c, group), provisioning.ErrInvalidConfig)
		}
		w.cancel()
		w.config.Store = w.backUp() // as after a crash at this moment
		w.restart()
		w.pass(3 * minute)
		w.expect(130, 3, 3)
		assert.True(w.t, w.result().Canceled)
		assert.Empty(w.t, members.Concerns(w.c, "g"))
		assert.Empty(w.t, w.told)

		w.cancel()
		w.retry()
		w.passUntil(5*minute, func() bool { return w.working() == 3 })
		assert.False(w.t, w.result().Canceled)
		w.stop()
		assert.ErrorIs(w.t, members.Cancel(w.t.Context(), w.c, "g"), provisioning.ErrControllerClosed)
	})
}

func TestCancelDeliversTheOutputsAndKeepsNoMachine(t *testing.T) {
	for _, isOver := range []bool{false, true} {
		withJob(t, members.Task{KeepFor: hour}, func(w *world) {
			w.start()
			status := 130
			if w.pass(3 * minute); isOver {
				w.passUntil(5*minute, func() bool { return !w.result().IdleUntil.IsZero() })
				status = 0
			}
			w.cancel()
			w.pass(2 * minute)
			w.expect(status, 2, 2)
			assert.Equal(w.t, 2, w.delivered("latest/*/*"))
		})
	}
}

func TestCancelBeforeTheControllerRunsRentsNothing(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{}, "head")
		w.prepare()
		ctx, cancel := context.WithCancel(w.t.Context())
		cancel()
		require.ErrorIs(w.t, members.Cancel(ctx, w.c, "g"), context.Canceled)
		go w.c.Run(w.t.Context())
		w.pass(minute)
		w.expect(130, 0, 0)
	})
}

func TestCancelEndsARunThatWaitsForTheLastMachines(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{Version: "a"}, "head")
		w.settle(3)
		w.task().Version = "b"
		w.restart()
		w.cancel()
		w.pass(3 * minute)
		w.expect(130, 3, 3)
	})
}

func TestCancelKeepsASuccessThatNobodyHasHeardOf(t *testing.T) {
	for name, c := range map[string]struct {
		exit, want int
		cut        time.Duration
	}{"a success": {0, 0, 10 * second}, "a failure": {7, 130, 10 * second}, "no report": {0, 130, minute}} {
		t.Run(name, func(t *testing.T) {
			playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
				w.addTask(2, kind, members.Task{MaxRestarts: 3})
				w.exit = func(m *machine) (int, bool) { return c.exit, m.age() >= 4*minute }
				w.settle(2)
				m := w.in("g-1")
				w.stop()
				w.pass(10 * minute)
				m.cut = true
				w.start()
				w.cancel()
				w.restart()
				w.pass(c.cut)
				m.cut = false
				w.pass(5 * minute)
				w.expect(c.want, 2, 2)
			})
		})
	}
}

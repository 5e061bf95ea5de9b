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

func (w *world) cancel() { require.NoError(w.T, members.Cancel(w.T.Context(), w.Controller, "g")) }

func TestACanceledTaskStaysEndedUntilARetry(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{}, "head")
		w.Settle(3)
		for _, group := range []provisioning.NodeGroupID{"head", "none"} {
			require.ErrorIs(w.T, members.Cancel(w.T.Context(), w.Controller, group), provisioning.ErrInvalidConfig)
		}
		w.cancel()
		w.Config.Store = w.BackUp() // as after a crash at this moment
		w.Restart()
		w.Pass(3 * minute)
		w.expect(130, 3, 3)
		assert.True(w.T, w.result().Canceled)
		assert.Empty(w.T, members.Concerns(w.Controller, "g"))
		assert.Empty(w.T, w.Told)

		w.cancel()
		w.retry()
		w.passUntil(5*minute, func() bool { return w.Working() == 3 })
		assert.False(w.T, w.result().Canceled)
		w.Stop()
		assert.ErrorIs(w.T, members.Cancel(w.T.Context(), w.Controller, "g"), provisioning.ErrControllerClosed)
	})
}

func TestCancelDeliversTheOutputsAndKeepsNoMachine(t *testing.T) {
	for _, isOver := range []bool{false, true} {
		withJob(t, members.Task{KeepFor: hour}, func(w *world) {
			w.Start()
			status := 130
			if w.Pass(3 * minute); isOver {
				w.passUntil(5*minute, func() bool { return !w.result().IdleUntil.IsZero() })
				status = 0
			}
			w.cancel()
			w.Pass(2 * minute)
			w.expect(status, 2, 2)
			assert.Equal(w.T, 2, w.delivered("latest/*/*"))
		})
	}
}

func TestCancelBeforeTheControllerRunsRentsNothing(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{}, "head")
		require.NoError(w.T, w.Prepare())
		ctx, cancel := context.WithCancel(w.T.Context())
		cancel()
		require.ErrorIs(w.T, members.Cancel(ctx, w.Controller, "g"), context.Canceled)
		go w.Controller.Run(w.T.Context())
		w.Pass(minute)
		w.expect(130, 0, 0)
	})
}

func TestCancelEndsARunThatWaitsForTheLastMachines(t *testing.T) {
	playEachKindWithNewScript(t, func(w *world, kind members.Membership) {
		w.addSidecar()
		w.addTask(2, kind, members.Task{Version: "a"}, "head")
		w.Settle(3)
		w.task().Version = "b"
		w.Restart()
		w.cancel()
		w.Pass(3 * minute)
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
				w.Exit = func(m *machine) (int, bool) { return c.exit, m.Age() >= 4*minute }
				w.Settle(2)
				m := w.In("g-1")
				w.Stop()
				w.Pass(10 * minute)
				m.Cut = true
				w.Start()
				w.cancel()
				w.Restart()
				w.Pass(c.cut)
				m.Cut = false
				w.Pass(5 * minute)
				w.expect(c.want, 2, 2)
			})
		})
	}
}

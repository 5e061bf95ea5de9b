package members

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// throttledDrains keeps drains from reaching the machines while it is on.
type throttledDrains struct {
	*world
	on *atomic.Bool
}

func (b throttledDrains) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	if b.on.Load() {
		return provisioning.ErrThrottled
	}
	return b.world.DrainNode(ctx, req)
}

func TestAMemberWhoseDrainIsDelayedStaysIfAnotherDies(t *testing.T) {
	play(t, func(w *world) {
		var throttled atomic.Bool
		w.adjust = func(c *provisioning.ControllerConfig) { c.Backend = throttledDrains{w, &throttled} }
		w.settle()
		leaver := w.in("q-0")
		throttled.Store(true)
		w.retire("q-0")
		w.pass(2 * minute)
		require.True(w.t, leaver.works(), "the drain has reached it")

		w.cutOff("q-1")
		w.pass(10 * minute)
		require.Equal(w.t, 2, w.working())
		throttled.Store(false)
		least, watch := w.watchLeast()
		w.pass(30*minute, watch)
		assert.Equal(w.t, 2, *least, "one of the last two members was stopped")
	}, quorumOf(3))
}

// A member is let go without a turn while it seems to have no data. If it has caught up before the drain
// reaches it, it is held again, and then silence must not end it.
func TestAMemberThatIsHeldAgainOutlastsACut(t *testing.T) {
	play(t, func(w *world) {
		var throttled atomic.Bool
		w.adjust = func(c *provisioning.ControllerConfig) { c.Backend = throttledDrains{w, &throttled} }
		w.settle()
		throttled.Store(true)
		w.retire("q-0")
		w.pass(2 * minute)
		leaver := func() (found *machine.Machine) {
			w.keeper.mu.Lock()
			defer w.keeper.mu.Unlock()
			for _, m := range w.keeper.tenants["q"].Machines {
				if m.Key.Node == "q-0" && m.Leaves() {
					if m.Departure.IsReleased() {
						m.Departure.Watch() // as if it had been let go without a turn
					}
					found = new(*m)
				}
			}
			return found
		}
		require.True(w.t, leaver().Departure.IsWatched())
		w.cutOff("q-1")
		w.pass(5 * minute)
		require.True(w.t, leaver().Leave.Held)

		w.cutOff("q-0")
		w.pass(5 * minute)
		assert.True(w.t, leaver().Leave.Held, "its disk is gone")
	}, quorumOf(3))
}

func TestAMemberThatGivesItsTurnBackWasUpThroughout(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.retire("q-0")
		time.Sleep(3 * second)
		w.keeper.mu.Lock()
		given := w.keeper.tenants["q"].Memo.Turn
		w.keeper.mu.Unlock()
		require.Equal(w.t, group.Turn{Attempt: w.in("q-0").key.Attempt}, given)

		isUp := func() { assert.Equal(w.t, Up, w.states("q")[0]) }
		isUp()
		w.hang("q-1")
		w.set(func() { w.step(w.programs[List(w.c, "q")[1].Key]) })
		w.pass(minute, isUp)
		assert.True(w.t, w.in("q-0").works())
	}, quorumOf(3))
}

package provisioning

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPauseRestartsTheWaitOfAnOrphan(t *testing.T) {
	w := dtTell(t, Config{Drains: true}, dtGroup("w", 1, "v1"))
	w.drive()
	c, now := &w.d.cluster, nearestInstant(w.now)
	require.True(t, c.condemn(&Machine{Lease: "old", Key: ExternalKey{Run: c.working.run, Node: "w-0", Attempt: 99}}, now))
	n := c.state.at(orphanGroup, 0)
	for _, p := range []pause{noPause, pauseGrowth, noPause} {
		c.applyHolds(p, false)
		c.timeOrphan(n, now)
		require.True(t, n.leaving.awaitsSlot)
		now = now.plus(slotPatience)
	}
	c.timeOrphan(n, now)
	require.False(t, n.leaving.awaitsSlot)
}

// Attempt 5 of w-0 was an orphan. The next attempt of this service is 10.
func TestWhichMachinesAreOfATwin(t *testing.T) {
	for why, row := range map[string]struct {
		node                                                LogicalNodeID
		attempt                                             NodeAttemptID
		dead, otherRun, noStore, lateCreate, teardown, twin bool
	}{
		"rented again":          {node: "w-0", attempt: 6, twin: true},
		"the same attempt":      {node: "w-0", attempt: 5},
		"dead":                  {node: "w-0", attempt: 6, dead: true},
		"of another run":        {node: "w-0", attempt: 6, otherRun: true},
		"without a store":       {node: "w-0", attempt: 6, noStore: true},
		"soon after a create":   {node: "w-0", attempt: 6, lateCreate: true},
		"new in another slot":   {node: "w-1", attempt: 10},
		"new during a Teardown": {node: "w-1", attempt: 10, teardown: true, twin: true},
		"old during a Teardown": {node: "w-1", attempt: 9, teardown: true},
	} {
		w := itReady(t, Config{}, 0)
		c := &w.d.cluster
		c.config.stored, c.working.teardown = !row.noStore, row.teardown
		at := c.twin.quietSince.plus(lateCreateTime)
		if row.lateCreate {
			at--
		}
		c.twin.condemn(ExternalKey{Node: "w-0", Attempt: 5}, at)
		m := Machine{Key: ExternalKey{Run: c.working.run, Node: row.node, Attempt: row.attempt}, Dead: row.dead}
		if row.otherRun {
			m.Key.Run = "another"
		}
		require.Equal(t, row.twin, c.isOfTwin(&m, 10), why)
	}
}

// No allocator hands out the highest number.
func TestImpossibleAttemptIsNoSignOfARestore(t *testing.T) {
	for attempt, paused := range map[NodeAttemptID]bool{math.MaxUint64 - 1: true, math.MaxUint64: false} {
		w := itReady(t, Config{Store: rtStore{}}, 0)
		w.list(time.Minute, Machine{Lease: "stranger", Key: ExternalKey{Run: w.d.working.run, Node: "w-0", Attempt: attempt}})
		require.Equal(t, paused, w.d.halted)
	}
}

func TestForgottenMachineStaysForgottenInLaterLists(t *testing.T) {
	w := itReady(t, Config{}, 0)
	for range 2 {
		w.list(time.Second, Machine{Lease: "old", Key: ExternalKey{Run: w.d.working.run, Node: "w-0", Attempt: 99}})
		require.ErrorIs(t, w.d.forgotten(), ErrForgottenMachines)
	}
}

// An earlier list cannot show that the machine on record exists.
func TestSecondMachineNeedsAListAfterTheLastCreate(t *testing.T) {
	w := itReady(t, Config{}, 1)
	n := w.d.state.at("w", 0)
	n.createsSent = 2
	second := &Machine{Lease: "second", Key: n.key()}
	require.False(t, w.d.isSurplus(second, n.lastCreateAt))
	require.True(t, w.d.isSurplus(second, n.lastCreateAt+1))
}

package status

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestStagesOfSlots(t *testing.T) {
	var slots []provisioning.Explanation
	add := func(group provisioning.NodeGroupID, index int, stage provisioning.Stage, intent provisioning.Intent) {
		slots = append(slots, provisioning.Explanation{Node: provisioning.NewLogicalNodeID(group, index), Group: group, Stage: stage, Intent: intent,
			Ready: stage == provisioning.StageDormant})
	}
	require.Equal(t, []cells{}, cellsOf(nil, stateOf))
	add("a-1", 2, provisioning.StageNew, provisioning.Active)
	for i := range 100 {
		add("b", i, provisioning.StageDormant, provisioning.Active)
	}
	add("b", 100, provisioning.StageDormant, provisioning.Deleting)
	add("b", 110, provisioning.StageDestroyed, provisioning.Active)
	require.Equal(t, []cells{{"a-1", "-2a", "-2c"}, {"b", "h100H-9j", "a100j-9c"}}, cellsOf(slots, stateOf))
}

// What somebody has to act on comes first, then failures, then work in progress.
func TestAttention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{ManualBootstrap: true}, group("w", 5))
		c.errs["w-3"] = provisioning.Rejected(errors.New("sold out " + strings.Repeat("x", 2*maxText)))
		h := Handler(c.Controller)
		stop := c.run()
		time.Sleep(100 * time.Millisecond)
		all := read(t, h).Attention
		require.Len(t, all, 2)
		require.Equal(t, provisioning.LogicalNodeID("w-3"), all[0].Node)
		require.Equal(t, [2]int{1, 1}, [2]int{all[0].Urgency, all[0].Slots})
		require.Contains(t, all[0].Text, "sold out")
		require.Less(t, len(all[0].Text), maxText+10)
		require.Equal(t, provisioning.LogicalNodeID("w-0"), all[1].Node)
		require.Equal(t, [2]int{0, 4}, [2]int{all[1].Urgency, all[1].Slots})
		stop()
		time.Sleep(time.Second)
		require.Equal(t, 2, read(t, h).Attention[0].Urgency)
	})
}

// A cluster that is too large for the page is still counted and explained.
func TestTooManySlotsToDraw(t *testing.T) {
	for count, drawn := range map[int]int{maxCells: 1, maxCells + 1: 0} {
		c := newCluster(t, fakebackend.Config{}, group("w", count))
		require.Len(t, read(t, Handler(c.Controller)).Slots, drawn)
		_, ok := c.Explain(provisioning.NewLogicalNodeID("w", count-1))
		require.True(t, ok)
		c.fake.Close()
	}
}

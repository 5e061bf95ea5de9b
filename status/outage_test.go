package status

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestAGroupWithoutAKeeperIsRedUntilAMachineWorksAgain(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Count = 1 })
		f.fake.Script("w-0", provisioning.CreateLease, slices.Repeat([]fakebackend.Outcome{fakebackend.Error()}, 8)...)
		f.Deliver(provisioning.Observation{Kind: provisioning.AgentFailed, Node: "w-0", Attempt: f.key("w-0").Attempt, Reason: "out of memory"})
		elapse(50 * time.Second)
		require.Equal(t, 1, f.badge().Urgency)
		elapse(15 * time.Second)
		require.Contains(t, f.attention(), "The group w is down")
		for f.Status().Ready == 0 {
			require.Equal(t, 2, f.badge().Urgency)
			elapse(time.Second)
		}
		require.Less(t, f.badge().Urgency, 2)
	})
}

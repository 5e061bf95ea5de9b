package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestACrashLoopNeedsAttentionUntilAMachineLasts(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		crash := func(id provisioning.LogicalNodeID) {
			f.Deliver(provisioning.Observation{Kind: provisioning.AgentFailed, Node: id, Attempt: f.key(id).Attempt, Reason: "out of memory"})
			elapse(3 * time.Minute)
			require.Equal(t, 4, f.Status().Ready)
		}
		crashes := func() int { return get[struct{ CrashLoop int }](f, "/slot.json?id=w-1").CrashLoop }
		crash("w-1")
		require.Equal(t, badge{"converged", 0}, f.badge(), "one failure is no loop")
		crash("w-1")
		require.Equal(t, badge{"needs attention", 1}, f.badge())
		require.Equal(t, "w-1 is in a crash loop: its last 2 machines have failed: out of memory", f.attention())
		require.Equal(t, 2, crashes())

		elapse(provisioning.DefaultStableAfter)
		require.Equal(t, badge{"converged", 0}, f.badge())
		require.Zero(t, crashes())
		crash("w-1")
		require.Zero(t, crashes(), "the count begins anew")
	})
}

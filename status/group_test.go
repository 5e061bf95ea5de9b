package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

func (f *fleet) groups() map[string]groupView {
	return get[struct{ Groups map[string]groupView }](f, "/status.json?fresh").Groups
}

func TestAQuorumShowsItsMajorityAndWhoIsOff(t *testing.T) {
	withQuorums(t, 3, func(t *testing.T, f *fleet, power *powerSwitch) {
		for up, state := range []membership.MajorityState{membership.Lost, membership.Lost, membership.Held, membership.Held} {
			power.off.Clear()
			for i := up; i < 3; i++ {
				power.switchOff(provisioning.NewLogicalNodeID("db", i))
			}
			elapse(5 * time.Minute)
			db := f.groups()["db"]
			require.Equal(t, &membership.Majority{State: state, Up: up, Size: 3, Least: 2}, db.Majority)
			require.Len(t, db.Members, 3)
			for i, m := range db.Members {
				require.NotEmpty(t, m.Address)
				require.Equal(t, i >= up, m.Condition == membership.Off, "%d up: %+v", up, m)
			}
		}
	})
}

func TestALargeGroupHasAMajorityButNoNames(t *testing.T) {
	withQuorums(t, membership.MaxNamed+1, func(t *testing.T, f *fleet, _ *powerSwitch) {
		groups := f.groups()
		require.Equal(t, membership.Held, groups["db"].Majority.State)
		require.Empty(t, groups["db"].Members)
		require.Len(t, groups["a"].Members, 1)
	})
}

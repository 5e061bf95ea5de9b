package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAPreviewSaysWhatAMemberCostsItsQuorum(t *testing.T) {
	withQuorums(t, 3, func(t *testing.T, f *fleet, power *powerSwitch) {
		warning := func(action, id string) string {
			return get[preview](f, "/preview.json?force&action="+action+"&id="+id).Warning
		}
		require.Empty(t, warning("retire", "db-1"))
		require.Contains(t, warning("end-drain", "db-1"), "can lose no other member")
		require.Contains(t, warning("end-drain", "a-0"), "no other copy")

		power.switchOff("db-0")
		elapse(3 * time.Minute)
		require.Empty(t, warning("retire", "db-0"))
		require.Contains(t, warning("end-drain", "db-0"), "keeps its majority")
		require.Contains(t, warning("retire", "db-1"), "cannot spare db-1")
		require.Contains(t, warning("replace", "db-1"), "cannot spare db-1")
		require.Contains(t, warning("end-drain", "db-1"), "loses its majority")

		power.switchOff("db-2")
		elapse(3 * time.Minute)
		require.Contains(t, warning("retire", "db-0"), "cannot spare db-0")
		require.Contains(t, warning("end-drain", "db-0"), "the only copy of its latest data")
	})
}

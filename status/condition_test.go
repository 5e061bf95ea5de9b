package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestAPauseHidesNoGroupThatIsKeptForItsData(t *testing.T) {
	withQuorums(t, 1, func(t *testing.T, f *fleet, _ *powerSwitch) {
		require.NoError(t, f.Pause(t.Context()))
		require.NoError(t, f.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups = s.Groups[:1] }))
		elapse(time.Minute)
		require.Contains(t, f.attention(), "db was removed")
	})
}

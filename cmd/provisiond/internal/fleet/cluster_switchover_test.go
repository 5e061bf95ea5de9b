package fleet

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// These machines run no script, so the old member never hands over, and the switchover lasts.
func TestAFileCannotTurnASwitchoverOffInTheMiddle(t *testing.T) {
	with := func(key, image string) string {
		return strings.Replace(singleDatabase, "shape: {image: a}", "shape: {image: "+image+"}, leaveCommand: [a], "+key, 1)
	}
	withData(t, t.TempDir(), with("switchover: true", "a"), func(s *dataSite) {
		_, err := s.candidate(with("switchover: false", "a"))
		require.NoError(s.t, err, "the only member is in db-0")

		require.NoError(s.t, s.start(with("switchover: true", "b"), 2*time.Minute))
		require.Len(s.t, s.disks(), 2)
		_, err = s.candidate(with("switchover: false", "b"))
		assert.ErrorIs(s.t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(s.t, err, "groups.db.switchover: cannot be turned off while a member is being replaced")
	})
}

package status

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestADrainWithoutATurnIsAnnouncedAndCanBeTakenBack(t *testing.T) {
	withQuorums(t, 3, func(t *testing.T, f *fleet, _ *powerSwitch) {
		require.NotContains(t, get[preview](f, "/preview.json?action=retire&id=db-0").Text, "No turn")
		require.Regexp(t, "^No turn can come for a-0", get[preview](f, "/preview.json?action=retire&id=a-0").Text)
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=a-0"))
		elapse(10 * time.Minute)
		require.Equal(t, 2, f.badge().Urgency)
		require.Contains(t, get[preview](f, "/preview.json?action=retry&id=a").Text, "is taken back")
		require.Equal(t, http.StatusNoContent, f.post("/retry?id=a"))
		elapse(2 * time.Minute)
		require.Equal(t, badge{"converged", 0}, f.badge())
		require.Zero(t, f.fake.Destroyed("a-0"))
	})
}

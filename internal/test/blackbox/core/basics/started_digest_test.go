package basics_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The store keeps a digest of the shape that the last process was started with. If a
// release computes another one, an unchanged configuration file counts as new. It then
// replaces all counts that were set by updates.
func TestDigestOfTheStartedShapeNeverChanges(t *testing.T) {
	store := new(fakebackend.Store)
	_, err := provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{
		{GroupID: "w", Count: 3, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}}}, provisioning.Config{Store: store})
	require.NoError(t, err)
	all := ""
	for record, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		all += string(record.Value)
	}
	require.Contains(t, all, `"started":"/vAIXnTNl33T2htlSPS6teyaUOicr1kQO8sIjkBlfBg="`)
}

package clusters_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

func TestAGroupInJSONNeedsACount(t *testing.T) {
	want := clusters.Spec{Groups: clusters.Groups{"idle": {}, "web": {Machines: provisioning.NodeGroupSpec{Count: 2}}}}
	text, err := json.Marshal(want)
	require.NoError(t, err)
	var got clusters.Spec
	require.NoError(t, json.Unmarshal(text, &got))
	require.Equal(t, want, got)

	for _, group := range []string{`{"machines": {"cuont": 3}}`, `{"mahcines": {"count": 3}}`} {
		err := json.Unmarshal([]byte(`{"groups": {"web": `+group+`}}`), new(clusters.Spec))
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		require.ErrorContains(t, err, "machines.count")
	}
}

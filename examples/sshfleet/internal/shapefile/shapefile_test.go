package shapefile

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// A text that was read differently would replace the nodes of its group.
func TestANumberInATextIsKeptAsWritten(t *testing.T) {
	groups, err := parse("fleet.yaml", []byte(`
groups:
  - groupId: 1
    count: 2
    shape: {image: 1.10, diskGB: 200, providerLabels: {rack: 007, spot: true}}
    boot: {verifyCommands: [true], env: {PORT: 80}, args: [-v, 5]}
    rollout: {maxUnavailable: 10%, minReadySeconds: 1m}
`))
	require.NoError(t, err)
	require.Equal(t, []provisioning.NodeGroupSpec{{
		GroupID: "1", Count: 2,
		Shape:   provisioning.NodeShape{Image: "1.10", DiskGB: 200, ProviderLabels: map[string]string{"rack": "007", "spot": "true"}},
		Boot:    provisioning.BootSpec{VerifyCommands: []string{"true"}, Env: map[string]string{"PORT": "80"}, Args: []string{"-v", "5"}},
		Rollout: provisioning.Rollout{MaxUnavailable: provisioning.Percent(10), MinReadySeconds: 60},
	}}, groups)
}

func TestMistakesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "empty",
		"{}":                                 "groups",
		"groups: []\n---\ngroups: []":        "line 2",
		"groups:\n- groupId: a":              "count",
		"groups:\n- count: 1":                "groupId",
		"groups:\n- groupId: a\n  count: -1": "line 3",
		"groups: []\nrunId: x":               "must not be set",
		"groups: []\ngeneration: 2":          "must not be set",
		"groups:\n- {groupId: a, count: 1, runId: x}": "must not be set",
	} {
		_, err := parse("fleet.yaml", []byte(text))
		require.ErrorContains(t, err, "fleet.yaml: ", text)
		require.ErrorContains(t, err, want, text)
	}
}

package config

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func parseOneGroup(keys string) (*File, error) {
	return Parse([]byte(head+"version: 3\ngroups: {g: {command: a, "+keys+"}}"), "p.yaml")
}

func TestMaxUnreplacedIsANumberOrAPercentage(t *testing.T) {
	for text, want := range map[string]provisioning.Share{"3": 3, "10%": provisioning.Percent(10), "0": provisioning.Percent(100), "0%": provisioning.Percent(100)} {
		f, err := parseOneGroup("count: 5, health: {maxUnreplaced: " + text + "}")
		require.NoError(t, err)
		assert.Equal(t, want, f.Shape().Groups[0].Health.MaxUnreplaced)
	}
	for _, text := range []string{"-1", "101%", "0.1", "some"} {
		_, err := parseOneGroup("count: 5, health: {maxUnreplaced: " + text + "}")
		assert.ErrorContains(t, err, "groups.g.health.maxUnreplaced", text)
	}
}

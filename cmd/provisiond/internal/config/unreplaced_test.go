package config

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func parseOneGroup(keys string) (*File, error) {
	return Parse([]byte(head+"version: 3\ngroups: {g: {command: a, "+keys+"}}"), "p.yaml")
}

func TestMaxUnreplacedIsANumberOrAPercentage(t *testing.T) {
	for text, want := range map[string]provisioning.Share{"3": 3, "10%": provisioning.Percent(10)} {
		f, err := parseOneGroup("count: 5, health: {maxUnreplaced: " + text + "}")
		require.NoError(t, err)
		assert.Equal(t, want, f.Shape().Groups[0].Health.MaxUnreplaced)
	}
	for _, text := range []string{"-1", "101%", "0.1", "some"} {
		_, err := parseOneGroup("count: 5, health: {maxUnreplaced: " + text + "}")
		assert.ErrorContains(t, err, "groups.g.health.maxUnreplaced", text)
	}
}

func TestANoteSuggestsMaxUnreplacedWhereItHelps(t *testing.T) {
	for keys, hasNote := range map[string]bool{
		"count: 3": true,
		"count: 3, health: {toleranceSeconds: 5m}":       true,
		"count: 3, health: {maxUnreplaced: 10%}":         false,
		"count: 3, health: {maxUnreplaced: 0}":           false,
		"count: 2":                                       false,
		"count: 3, membership: gang":                     false,
		"count: 3, membership: quorum, healthCommand: b": false,
		"count: 3, task: {maxDuration: 1h}":              false,
	} {
		f, err := parseOneGroup(keys)
		require.NoError(t, err, keys)
		assert.Equal(t, hasNote, len(f.UnlimitedLossNotes()) > 0, keys)
		assert.NotContains(t, fmt.Sprint(f.Warnings()), "maxUnreplaced", keys)
	}
}

func TestTheExamplesLimitTheirLosses(t *testing.T) {
	paths, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		f, err := Read(path)
		require.NoError(t, err)
		assert.Empty(t, f.UnlimitedLossNotes())
	}
}

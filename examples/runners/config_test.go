package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

const typed = `{
"groups": {
"cpu": {"image": "v1", "max": 4, "jobsPerRunner": 1},
"gpu": {"image": "v2", "max": 0, "jobsPerRunner": 1}
}}`

func readEdited(t *testing.T, old, new string) (Config, error) {
	require.Contains(t, typed, old)
	file := filepath.Join(t.TempDir(), "runners.json")
	require.NoError(t, os.WriteFile(file, []byte(strings.Replace(typed, old, new, 1)), 0o600))
	return readConfig(file)
}

// Start removes each group that the configuration lacks, with its machines.
func TestMistakesInTheFileAreRefusedWithTheirLine(t *testing.T) {
	for _, test := range []struct{ old, new, want string }{
		{`1},`, `1}}},`, "line 3: the text: is not JSON"},
		{"\n}}", "\n}}\n{}", "line 6: the text: is not JSON"},
		{`"gpu"`, `"cpu"`, `line 4: groups.cpu: is repeated`},
		{"\n}}", "\n}, \"Groups\": {}}", `line 5: Groups: is not a known key`},
		{`"max": 4`, `"max": null`, `line 3: groups.cpu.max: is null`},
		{`"max": 4`, `"maxx": 4`, `line 3: groups.cpu.maxx: is not a known key`},
		{`"max": 4`, `"max": "4"`, `line 3: groups.cpu.max: `},
		{`"max": 4`, `"max": 4, "pool": {"maxJobSeconds": 4294967297}`, `line 3: groups.cpu.pool.maxJobSeconds: `},
	} {
		_, err := readEdited(t, test.old, test.new)
		require.ErrorContains(t, err, test.want)
	}
}

func TestAWrongOrMissingValueIsNamed(t *testing.T) {
	for _, test := range []struct{ old, new, want string }{
		{`"max": 4, `, ``, `group "cpu" lacks max`},
		{`"image": "v1", `, ``, `group "cpu" has an empty image`},
		{`, "jobsPerRunner": 1`, ``, `group "cpu" has jobsPerRunner 0, but needs at least 1`},
		{`"max": 4`, `"max": 4, "pool": {}`, `group "cpu" has a pool, so it needs pool.maxJobSeconds, and pool.warm instead of min`},
		{`"v1"`, `""`, `group "cpu" has an empty image`},
		{`"max": 4`, `"min": 30, "max": 4`, `group "cpu" has min 30 and max 4, but needs 0 <= min <= max`},
		{`1},`, `0},`, `group "cpu" has jobsPerRunner 0, but needs at least 1`},
	} {
		_, err := readEdited(t, test.old, test.new)
		require.EqualError(t, err, test.want)
	}
}

func TestOtherSpellingsOfTheFileMeanTheSame(t *testing.T) {
	want := Config{Run: "runners", Store: "runners.db", Groups: map[provisioning.NodeGroupID]Group{
		"cpu": {Image: "v1", Max: 4, JobsPerRunner: 1}, "gpu": {Image: "v2", JobsPerRunner: 1}}}
	for _, test := range []struct{ old, new string }{
		{"{", "\ufeff{"},
		{"\n", "\r\n"},
	} {
		config, err := readEdited(t, test.old, test.new)
		require.NoError(t, err)
		require.Equal(t, want, config, test.new)
	}
}

func TestTheExampleFileIsValid(t *testing.T) {
	config, err := readConfig("runners.json")
	require.NoError(t, err)
	require.Equal(t, Group{Image: "batch-1", Max: 8, JobsPerRunner: 1, Pool: &Pool{Warm: 1, MaxUses: 1, MaxJobSeconds: 3600}}, config.Groups["batch"])
}

// vast.ai has the least room of all providers.
func TestTheAgentFitsIntoTheUserData(t *testing.T) {
	home := phonehome.Config{URL: "https://runners.example.com/home", Secret: make([]byte, 32)}
	request := provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: "runners", Node: "batch-0", Attempt: 1}}
	request.Spec.Boot = provisioning.BootSpec{StartSwactorCommand: "sh -c", Args: []string{agent}}
	script := home.Script(request)
	require.Greater(t, len(script), len(agent))
	require.Less(t, len(script), 4000)
}

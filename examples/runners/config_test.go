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
		{`1},`, `1}}},`, "line 3: invalid character ',' after top-level value"},
		{"\n}}", "\n}}\n{}", "line 6: invalid character '{' after top-level value"},
		{"\n}}", "", "line 4: unexpected end"},
		{`"gpu"`, `"cpu"`, `line 4: "groups" repeats the key "cpu"`},
		{"\n}}", "\n}, \"Groups\": {}}", `line 5: the text repeats the key "Groups"`},
		{`"max": 4, `, ``, `line 3: "cpu" lacks "max"`},
		{`"max": 4`, `"max": null`, `line 3: "cpu" lacks "max"`},
		{`"max": 4`, `"max": 4, "pool": {}`, `line 3: "pool" lacks "maxJobSeconds"`},
		{`"max": 4`, `"maxx": 4`, `line 3: "cpu" has the unknown key "maxx"`},
		{`"max": 4`, `"max": "4"`, `line 3: "max" must be a whole number`},
		{`"v2"`, `2`, `line 4: "image" must be a string`},
		{`"v2"`, "\"v\xe9\"", "line 4: the text must be UTF-8"},
		{typed, "[]", "line 1: the text must be an object"},
		{typed, "\n", "empty"},
	} {
		_, err := readEdited(t, test.old, test.new)
		require.ErrorContains(t, err, test.want)
	}
}

func TestAWrongValueIsNamed(t *testing.T) {
	for _, test := range []struct{ old, new, want string }{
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
		{`"jobsPerRunner"`, `"JobsPerRunner"`},
		{`"max": 4`, `"max": 4, "pool": null`},
		{"{", `{"run": null,`},
	} {
		config, err := readEdited(t, test.old, test.new)
		require.NoError(t, err)
		require.Equal(t, want, config, test.new)
	}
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

package config

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestANoteSuggestsAnOptionOfTheProgram(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "train.py"), []byte(`save(os.environ["SWACTOR_OUTPUTS"])`), 0o600))
	const none, task = `^\[]$`, ", task: {maxDuration: 1h"
	for keys, want := range map[string]string{
		"command: a" + task + ", outputs: r}":                      "name results in the working directory with collect",
		"command: a" + task + ", outputs: r, collect: [r]}":        none,
		"command: python train.py" + task + ", outputs: r}":        none,
		"command: python train.py" + task + "}":                    none,
		"command: a, setup: get $V, env: {V: a, W: b}":             none,
		"command: a, setup: get $V, env: {V: a}" + task + "}":      none,
		"command: a, setup: get $V, env: {V: a}, setupInputs: [V]": none,
		"command: a, setup: get, setupInputs: [V]":                 "neither env nor secretFiles",
	} {
		f, err := Parse([]byte(head+"version: 3\ngroups: {g: {count: 2, files: ., "+keys+"}}"), filepath.Join(dir, "p.yaml"))
		require.NoError(t, err, keys)
		assert.Regexp(t, want, fmt.Sprint(f.Notes()), keys)
		assert.Empty(t, f.Warnings(), keys)
	}
}

func TestAnOptionThatCannotWorkIsRefused(t *testing.T) {
	for keys, want := range map[string]string{
		"setupInputs: [V]":                    "has no setup to repeat",
		"setup: a, setupInputs: [$V]":         "setupInputs[0]: is no name",
		"task: {outputs: r, collect: [../a]}": "collect[0]: is not inside the working directory",
	} {
		_, err := Parse([]byte(head+"version: 3\ngroups: {g: {count: 1, command: a, "+keys+"}}"), "p.yaml")
		assert.ErrorContains(t, err, want)
	}
}

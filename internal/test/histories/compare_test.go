package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// buildWithChange builds the program so that it runs a statement before the first history. By assigning to an
// exported variable, the statement can change what the library does without depending on the library's source text.
func buildWithChange(t *testing.T, program source, statement string) player {
	text := "package main\n\nimport \"github.com/swactor/provisioning\"\n\nfunc init() { " + statement + " }\n"
	changed, err := program.buildWorkingTree(t.TempDir(), overlay(t, filepath.Join(program.dir, "change.go"), text)...)
	require.NoError(t, err)
	return changed
}

// overlay returns the flags with which Go builds as if a file had this text.
func overlay(t *testing.T, file, text string) []string {
	dir := t.TempDir()
	replacement, overlayFile := filepath.Join(dir, "replacement"), filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(replacement, []byte(text), 0o644))
	replacements, err := json.Marshal(map[string]any{"Replace": map[string]string{file: replacement}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(overlayFile, replacements, 0o644))
	return []string{"-overlay", overlayFile}
}

func TestCompare(t *testing.T) {
	verify.Slow(t)
	const count = 30
	program, err := findSource("./play")
	require.NoError(t, err)
	base, err := program.buildWorkingTree(t.TempDir())
	require.NoError(t, err)

	t.Run("a build agrees with itself", func(t *testing.T) {
		for _, n := range []int{2, count} { // the second comparison extends the cached digests of the first
			found, err := compare(base, base, n)
			require.NoError(t, err)
			assert.Nil(t, found)
		}
	})

	t.Run("a change is noticed", func(t *testing.T) {
		// The library can no longer tell a zone that is sold out from an exhausted quota.
		changed := buildWithChange(t, program, "provisioning.ErrCapacity = provisioning.ErrQuota")
		found, err := compare(base, changed, count)
		require.NoError(t, err)
		require.NotNil(t, found)
		line := found.firstLine()
		const quota = `"cause":"quota reached"`
		assert.NotEqual(t, strings.Contains(found.base[line], quota), strings.Contains(found.working[line], quota), found)
	})

	t.Run("a crash is a difference", func(t *testing.T) {
		crashing := buildWithChange(t, program, "panic(provisioning.ErrQuota)")
		found, err := compare(base, crashing, count)
		require.NoError(t, err)
		require.NotNil(t, found)
		assert.Contains(t, found.String(), "+ panic: ")
	})
}

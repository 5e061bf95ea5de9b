//go:build proof

package scenario

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The journal of every scenario can be converted back to a scenario. It ends in
// the same state, which its last lines and the runner check.
func TestFromJournal(t *testing.T) {
	for _, file := range scenarioFiles(t) {
		name := strings.TrimSuffix(filepath.Base(file), ".scn")
		t.Run(name, func(t *testing.T) {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			var journal bytes.Buffer
			require.NoError(t, Run(name, string(source), Options{Journal: &journal}))
			told, err := FromJournal(name, journal.Bytes())
			if name == "late-create-leaves-an-orphan" || name == "teardown-waits-for-an-orphan" {
				require.ErrorContains(t, err, "a machine whose attempt is over", "scenarios have no words for it")
				return
			}
			require.NoError(t, err)

			// It passes, and its own journal gives the same scenario.
			var again bytes.Buffer
			require.NoError(t, Run(name, told, Options{Journal: &again}))
			twice, err := tellJournal(name, again.Bytes())
			require.NoError(t, err)
			require.Equal(t, withoutComments(told), withoutComments(twice))
		})
	}
}

func withoutComments(scenario string) (lines []string) {
	for line := range strings.Lines(scenario) {
		if command, _, _ := strings.Cut(line, "#"); strings.TrimSpace(command) != "" {
			lines = append(lines, strings.TrimSpace(command))
		}
	}
	return lines
}

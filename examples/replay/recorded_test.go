package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTimelineOfReleases(t *testing.T) {
	for commit, status := range map[string]int{"cfb7741": 0, "537c920": 1} {
		text, err := os.ReadFile("../../testdata/journals/" + commit + ".jsonl")
		require.NoError(t, err)
		// No version decides like this.
		journal := string(resealed(strings.ReplaceAll(string(text), "R0 insert", "R0 other")))
		show := func(journal string, args ...string) (int, string, string) {
			name := filepath.Join(t.TempDir(), "journal")
			require.NoError(t, os.WriteFile(name, []byte(journal), 0o644))
			return play(append(args, name)...)
		}
		code, whole, stderr := show(journal)
		require.Equal(t, status, code, stderr)
		require.Contains(t, whole, " 0s  Insert w-0#1 (R0 other)\n")
		require.Contains(t, whole, " 1h10m0s  Update generation 2\n")
		require.Contains(t, whole, "  Expired w-")
		require.Contains(t, whole, "  Refused w-")
		require.Equal(t, strings.Count(journal, `"action":"Dispatch"`), strings.Count(whole, "  Dispatch "))
		require.Equal(t, strings.Count(journal, `{"deliver":`), strings.Count(whole, "  Delivered "))

		_, second, _ := show(journal+journal, "-driver", "2")
		require.Equal(t, whole, second)
		for problem, bad := range map[string]string{
			"cut off":   journal[:len(journal)-5],
			"corrupt":   strings.Replace(journal, `"generation":2`, `"generation":3`, 1),
			"-driver 2": journal + journal,
		} {
			code, stdout, stderr := show(bad, "-slot", "w-1")
			require.Equal(t, 1, code)
			require.Contains(t, stdout, "Dispatch w-1#2")
			require.Contains(t, stderr, problem)
		}
	}
}

package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTheCommandThatInitSuggestsReadsTheNewFile(t *testing.T) {
	examples, err := os.OpenRoot("../..")
	require.NoError(t, err)
	defer examples.Close()
	for _, args := range [][]string{
		{"init"},
		{"init", "task"},
		{"init", "-config", "other.yaml"},
		{"init", "task", "-config", "it's $HOME.yaml"},
		{"init", "-config", "below/provisiond.yaml"},
	} {
		t.Run(strings.Join(args, " "), func(t *testing.T) {
			t.Chdir(t.TempDir())
			require.NoError(t, os.Mkdir("below", 0o755))
			in, err := parseArgs(args)
			require.NoError(t, err)
			var out strings.Builder
			in.out, in.examples = &out, examples.FS()
			require.NoError(t, initFile(t.Context(), in))

			_, line, _ := strings.Cut(strings.TrimSpace(out.String()), " with: ")
			words, _ := shellArgs(line)
			next, err := parseArgs(words)
			require.NoError(t, err)
			assert.Equal(t, in.path, next.path, line)
			assert.Equal(t, len(args) > 2, strings.Contains(line, "-config"), line)
		})
	}
}

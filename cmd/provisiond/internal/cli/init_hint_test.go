package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTheCommandThatInitSuggestsReadsTheNewFile(t *testing.T) {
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
			_, line, _ := strings.Cut(strings.TrimSpace(succeed(t, args...)), " with: ")
			next := read(t, words(t, line)[1:]...)
			require.True(t, next.hasRun, next.stderr)
			assert.Equal(t, read(t, args...).path, next.path, line)
			assert.Equal(t, len(args) > 2, strings.Contains(line, "-config"), line)
		})
	}
}

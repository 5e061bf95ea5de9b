package statedir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestOnlyADirectoryOfTheServiceIsHiddenFromGit(t *testing.T) {
	for name, want := range map[string]bool{MovedStore: true, Logs: true, "provisiond.yaml": false, "run.sh": false, ".git": false} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		HideFromGit(dir)
		assert.Equal(t, want, Exists(filepath.Join(dir, Gitignore)), name)
	}
}

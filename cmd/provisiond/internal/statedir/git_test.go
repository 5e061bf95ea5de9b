package statedir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestANewOrEmptyDirectoryIsHiddenFromGit(t *testing.T) {
	for _, dir := range []string{filepath.Join(t.TempDir(), "new", "state"), t.TempDir()} {
		require.NoError(t, Create(dir))
		require.NoError(t, Create(dir), "the next start keeps the file")
		text, err := os.ReadFile(filepath.Join(dir, Gitignore))
		require.NoError(t, err)
		assert.Equal(t, "*\n", string(text))
	}
}

func TestADirectoryWithFilesIsNotHiddenFromGit(t *testing.T) {
	for _, name := range []string{Store, Identity, "provisiond.yaml", ".git", ".gitkeep"} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		require.NoError(t, Create(dir))
		assert.NoFileExists(t, filepath.Join(dir, Gitignore), name)
	}
}

package statedir

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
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

func TestTheOwnPatternsCoverEveryNameOfThePackage(t *testing.T) {
	source, err := os.ReadFile("statedir.go")
	require.NoError(t, err)
	names := regexp.MustCompile(`(?m)^\t\w+ += "(.+?)"`).FindAllStringSubmatch(string(source), -1)
	require.Greater(t, len(names), 10)
	for _, name := range names {
		assert.True(t, slices.ContainsFunc(ownPatterns, func(pattern string) bool {
			matches, err := filepath.Match(strings.TrimSuffix(pattern, "/"), name[1])
			return err == nil && matches
		}), "git would take %s after a restore", name[1])
	}
}

func TestAGitignoreThatIsThereStays(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, Gitignore), nil, 0o600))
	require.NoError(t, Create(dir))
	text, err := os.ReadFile(filepath.Join(dir, Gitignore))
	require.NoError(t, err)
	assert.Empty(t, text)
}

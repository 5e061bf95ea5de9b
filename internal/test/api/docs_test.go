package api

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// These pages send the reader to tests by name, so a test that is renamed or deleted must not
// stay in them.
func TestDocsNameTestsThatExist(t *testing.T) {
	root := os.DirFS("../../..")
	declared := make(map[string]bool)
	declaration := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	require.NoError(t, fs.WalkDir(root, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(root, path)
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			declared[string(match[1])] = true
		}
		return err
	}))

	for _, page := range []string{"docs/promises.md", "docs/CONTRIBUTING.md"} {
		text, err := fs.ReadFile(root, page)
		require.NoError(t, err)
		named := regexp.MustCompile("`(Test\\w+)`").FindAllStringSubmatch(string(text), -1)
		require.NotEmpty(t, named, page)
		for _, match := range named {
			require.True(t, declared[match[1]], "%s names %s, which does not exist", page, match[1])
		}
	}
}

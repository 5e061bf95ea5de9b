// This file keeps the rules and indexes in the pages for contributors true of the code.

package api

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func textOfFile(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(root, name))
	require.NoError(t, err)
	return string(text)
}

func TestContributingListsEachDirectoryOfTests(t *testing.T) {
	page := textOfFile(t, "docs/CONTRIBUTING.md")
	entries, err := os.ReadDir(filepath.Join(root, "internal/test"))
	require.NoError(t, err)
	for _, entry := range entries {
		if entry.IsDir() {
			assert.True(t, strings.Contains(page, "`"+entry.Name()+"/`"), "docs/CONTRIBUTING.md lacks internal/test/%s", entry.Name())
		}
	}
}

// A comment cites a rule in parentheses, as in "(B3)". The reader has to find it through docs/architecture.md.
func TestTheIndexHasEachCitedRule(t *testing.T) {
	_, index, found := strings.Cut(textOfFile(t, "docs/architecture.md"), "\n## Numbered rules\n")
	require.True(t, found)
	indexed := make(map[string]bool)
	for _, span := range regexp.MustCompile(`\b([A-Z])(\d+) to [A-Z](\d+)\b`).FindAllStringSubmatch(index, -1) {
		first, err := strconv.Atoi(span[2])
		require.NoError(t, err)
		last, err := strconv.Atoi(span[3])
		require.NoError(t, err)
		for number := first; number <= last; number++ {
			indexed[span[1]+strconv.Itoa(number)] = true
		}
	}

	citation, cited := regexp.MustCompile(`//.* \(([A-Z]\d\d?)[),]`), 0
	require.NoError(t, fs.WalkDir(os.DirFS(root), ".", func(path string, _ fs.DirEntry, err error) error {
		if path == "bin" { // It may hold the source of other commits.
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		for _, rule := range citation.FindAllStringSubmatch(textOfFile(t, path), -1) {
			cited++
			assert.True(t, indexed[rule[1]], "%s cites %s, which the index in docs/architecture.md lacks", path, rule[1])
		}
		return nil
	}))
	require.Greater(t, cited, 100)
}

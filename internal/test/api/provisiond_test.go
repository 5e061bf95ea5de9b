package api

import (
	"errors"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The table in docs/architecture.md has the layers of provisiond, the highest first. Each package is in it, says in its
// comment what it is for, and imports only packages of later rows. Package main imports only the first row.
func TestTheLayersOfProvisiond(t *testing.T) {
	const dir = "cmd/provisiond/internal/"
	tree := os.DirFS(root)
	rowOf := rowsOfProvisiond(t, tree)
	inMain, mainErr := fs.Glob(tree, "cmd/provisiond/*.go")
	below, err := fs.Glob(tree, dir+"*/*.go")
	require.NoError(t, errors.Join(mainErr, err))
	documented := make(map[string]bool)
	for _, name := range slices.Concat(inMain, below) {
		if strings.HasSuffix(name, "_test.go") || forTests.MatchString(path.Base(path.Dir(name))) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(root, name), nil, parser.ImportsOnly|parser.ParseComments)
		require.NoError(t, err)
		pkg := file.Name.Name
		if pkg != "main" {
			require.Contains(t, rowOf, pkg, "the table lacks the package of %s", name)
			documented[pkg] = documented[pkg] || file.Doc != nil
		}
		for _, spec := range file.Imports {
			imported, isOwn := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/"+dir)
			if isOwn && pkg == "main" {
				assert.Equal(t, 1, rowOf[imported], "%s imports %s, and may only start the commands", name, imported)
			} else if isOwn {
				assert.Greater(t, rowOf[imported], rowOf[pkg], "%s imports %s, which is in no lower layer", name, imported)
			}
		}
	}
	for _, pkg := range slices.Sorted(maps.Keys(rowOf)) {
		assert.True(t, documented[pkg], "the package %s is gone, or has no comment", pkg)
	}
}

// rowsOfProvisiond returns the row of each package in the table. The first is 1.
func rowsOfProvisiond(t *testing.T, tree fs.FS) map[string]int {
	page, err := fs.ReadFile(tree, "docs/architecture.md")
	require.NoError(t, err)
	table := regexp.MustCompile(`(?s)<!-- provisiond -->(.*)<!-- /provisiond -->`).FindSubmatch(page)
	require.NotNil(t, table)
	rowOf := make(map[string]int)
	for i, row := range regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllSubmatch(table[1], -1) {
		for pkg := range strings.SplitSeq(string(row[1]), "`, `") {
			rowOf[pkg] = i + 1
		}
	}
	return rowOf
}

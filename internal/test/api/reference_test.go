package api

import (
	"go/ast"
	"go/build"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// referenceGroups are the headings in doc.go under which it sorts the exported names.
var referenceGroups = []string{"Run a cluster", "Write a backend", "Own the loop", "Diagnose or extend"}

// The package comment is the entrance of the reference, so it has to link to each exported type and
// function under exactly one of referenceGroups.
func TestThePackageCommentSortsEveryName(t *testing.T) {
	pkg := rootDoc(t)
	headings := headingsOfLinks(pkg.Parser().Parse(pkg.Doc))
	names := typesAndFunctions(pkg)
	require.NotEmpty(t, names)
	for _, name := range names {
		groups := slices.DeleteFunc(slices.Sorted(maps.Keys(headings[name])), func(heading string) bool {
			return !slices.Contains(referenceGroups, heading)
		})
		assert.Len(t, groups, 1, "doc.go has to link to [%s] under one of the headings %q.", name, referenceGroups)
	}
}

// rootDoc returns the documentation of the root package.
func rootDoc(t *testing.T) *doc.Package {
	dir, err := build.ImportDir(root, 0)
	require.NoError(t, err)
	set := token.NewFileSet()
	var files []*ast.File
	for _, name := range dir.GoFiles {
		file, err := parser.ParseFile(set, filepath.Join(root, name), nil, parser.ParseComments)
		require.NoError(t, err)
		files = append(files, file)
	}
	pkg, err := doc.NewFromFiles(set, files, modulePath)
	require.NoError(t, err)
	return pkg
}

// typesAndFunctions returns the names of the exported types and functions, without the methods.
func typesAndFunctions(pkg *doc.Package) (names []string) {
	functions := slices.Clone(pkg.Funcs)
	for _, typ := range pkg.Types {
		names = append(names, typ.Name)
		functions = append(functions, typ.Funcs...)
	}
	for _, function := range functions {
		names = append(names, function.Name)
	}
	return names
}

// headingsOfLinks returns, for each name of its own package that text links to, the headings under
// which it does so. Links to methods do not count.
func headingsOfLinks(text *comment.Doc) map[string]map[string]bool {
	headings := make(map[string]map[string]bool)
	var heading string
	var visit func([]comment.Block)
	visit = func(blocks []comment.Block) {
		for _, block := range blocks {
			switch block := block.(type) {
			case *comment.Heading:
				heading = string(block.Text[0].(comment.Plain))
			case *comment.List:
				for _, item := range block.Items {
					visit(item.Content)
				}
			case *comment.Paragraph:
				for _, span := range block.Text {
					link, ok := span.(*comment.DocLink)
					if !ok || link.ImportPath != "" || link.Recv != "" {
						continue
					}
					if headings[link.Name] == nil {
						headings[link.Name] = make(map[string]bool)
					}
					headings[link.Name][heading] = true
				}
			}
		}
	}
	visit(text.Content)
	return headings
}

package api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// releaseHeading finds the commit of a release in the changelog, as git abbreviates it.
var releaseHeading = regexp.MustCompile(`(?m)^## ([0-9a-f]{7})`)

// The manual describes the present product. Whatever depends on a release is in docs/upgrade.md
// or in the changelog, and the other pages link there.
func TestDocsNameReleasesOnlyWhereUsersUpgrade(t *testing.T) {
	texts := textsForUsers(t, os.DirFS("../../.."))
	headings := releaseHeading.FindAllStringSubmatch(texts["CHANGELOG.md"], -1)
	require.NotEmpty(t, headings)
	for i, heading := range headings {
		release := heading[1]
		if i > 0 {
			assert.True(t, strings.Contains(texts["CHANGELOG.md"], "### To upgrade from "+release), "the changelog does not say how to upgrade from %s", release)
		}
		for name, text := range texts {
			if name != "docs/upgrade.md" && name != "CHANGELOG.md" {
				assert.False(t, strings.Contains(text, release), "%s names the release %s; link to docs/upgrade.md instead", name, release)
			}
		}
	}
}

// textsForUsers returns the Markdown pages, and the comments that go doc shows for the public
// packages, by the names of their files. It leaves out the compatibility check, which is about releases.
func textsForUsers(t *testing.T, tree fs.FS) map[string]string {
	texts := make(map[string]string)
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == "internal/test/compat" || entry.Name() == "testdata" || entry.Name() == ".git") {
			return fs.SkipDir
		}
		isPage := path.Ext(name) == ".md"
		isPublicCode := path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") && !slices.Contains(strings.Split(name, "/"), "internal")
		if !isPage && !isPublicCode {
			return nil
		}
		content, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		if isPage {
			texts[name] = string(content)
		} else {
			texts[name] = exportedComments(t, name, content)
		}
		return nil
	}))
	return texts
}

// exportedComments returns the package comment of a file, and the comments of its exported names.
func exportedComments(t *testing.T, name string, source []byte) string {
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ParseComments|parser.SkipObjectResolution)
	require.NoError(t, err)
	var text strings.Builder
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			return node.Name.IsExported()
		case *ast.GenDecl:
			return slices.ContainsFunc(node.Specs, declaresExportedName)
		case ast.Spec:
			return declaresExportedName(node)
		case *ast.Field:
			return len(node.Names) == 0 || slices.ContainsFunc(node.Names, (*ast.Ident).IsExported)
		case *ast.CommentGroup:
			text.WriteString(node.Text())
		}
		return true
	})
	return text.String()
}

func declaresExportedName(spec ast.Spec) bool {
	switch spec := spec.(type) {
	case *ast.TypeSpec:
		return spec.Name.IsExported()
	case *ast.ValueSpec:
		return slices.ContainsFunc(spec.Names, (*ast.Ident).IsExported)
	}
	return false
}

//go:build chromium

package page

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const root = "../../../.."

// jargon matches the words of the library that an operator should not have to learn.
var jargon = regexp.MustCompile(`(?i)\b(specs?|reap(s|ed|ing)?|controllers?)\b`)

// sentencesIn returns the string literals of a file that have several words. It leaves out struct tags and panics.
func sentencesIn(t *testing.T, path string) (sentences []string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	require.NoError(t, err)
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Field:
			return false
		case *ast.CallExpr:
			name, isName := n.Fun.(*ast.Ident)
			return !isName || name.Name != "panic"
		case *ast.BasicLit:
			if text, err := strconv.Unquote(n.Value); err == nil && strings.Contains(text, " ") {
				sentences = append(sentences, text)
			}
		}
		return true
	})
	return sentences
}

// The page shows each text as it comes, so its own sentences have to do without jargon.
func TestPageHasNoJargon(t *testing.T) {
	sources, err := filepath.Glob(filepath.Join(root, "status", "*.go"))
	require.NoError(t, err)
	var sentences []string
	for _, path := range sources {
		if !strings.HasSuffix(path, "_test.go") {
			sentences = append(sentences, sentencesIn(t, path)...)
		}
	}
	require.Greater(t, len(sentences), 50)
	for _, text := range sentences {
		assert.NotRegexp(t, jargon, text)
	}

	paths, err := filepath.Glob(filepath.Join(root, "status", "page*.js"))
	require.NoError(t, err)
	comments := regexp.MustCompile(`(?m)(^| )// .*|/\*(?s:.*?)\*/`)
	for _, path := range append(paths, filepath.Join(root, "status", "page.html")) {
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		assert.Empty(t, jargon.FindAllString(comments.ReplaceAllString(string(source), ""), -1), path)
	}
}

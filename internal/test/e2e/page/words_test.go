//go:build chromium

package page

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/status"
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

// No sentence of the packages whose texts the page shows has jargon once the page has read it. If this test names a new
// sentence, word that differently, or add its phrase to status/page_words.js.
func TestPageHasNoJargon(t *testing.T) {
	server := httptest.NewServer(status.StandbyHandler(func() provisioning.Status { return provisioning.Status{} }))
	t.Cleanup(server.Close)
	b := browser.Open(t, server.URL)
	plain := func(text string) string { return b.Text(fmt.Sprintf("inPlainWords(%q)", text)) }

	sentences := []string{provisioning.Event{Kind: provisioning.EventReaped, Node: "w-0"}.String(), "w-0: destroyed [R1 reap]"}
	for _, dir := range []string{".", "status", "members", "members/internal/*", "pool", "agents", "phonehome", "internal/scaling/sizing", "internal/scaling/reserve", "internal/supervise/needs", "internal/conditions/assess", "internal/conditions/reasons"} {
		paths, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
		require.NoError(t, err)
		require.NotEmpty(t, paths, dir)
		for _, path := range paths {
			if !strings.HasSuffix(path, "_test.go") && !strings.HasSuffix(path, "audit.go") { // only tests run the audit
				sentences = append(sentences, sentencesIn(t, path)...)
			}
		}
	}
	translated := 0
	for _, text := range sentences {
		if jargon.MatchString(text) {
			assert.NotRegexp(t, jargon, plain(text))
			translated++
		}
	}
	require.Greater(t, translated, 20)

	paths, err := filepath.Glob(filepath.Join(root, "status", "page*.js"))
	require.NoError(t, err)
	comments := regexp.MustCompile(`(?m)(^| )// .*|/\*(?s:.*?)\*/`)
	for _, path := range append(paths, filepath.Join(root, "status", "page.html")) {
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		if filepath.Base(path) != "page_words.js" {
			assert.Empty(t, jargon.FindAllString(comments.ReplaceAllString(string(source), ""), -1), path)
		}
	}

	const usersWords = `The group worker waits for controller, which has no machine up. Its image is "new spec-runner"`
	require.Equal(t, usersWords, plain(usersWords))
}

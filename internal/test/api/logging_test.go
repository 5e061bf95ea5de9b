package api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// A service with many clusters has to know which of them a line is about. So a library takes its logger from the
// controller, with LoggerFromContext or core.Root.Logger. Only a line that no controller has caused may go to slog.Default().
func TestLibrariesUseNoGlobalLogFunction(t *testing.T) {
	require.Empty(t, globalLogFunctions(t, os.DirFS(root)))
}

func TestGlobalLogFunctionsAreFound(t *testing.T) {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte("package p; " + text)} }
	bad := file(`import "log/slog"; func f() { slog.Warn("") }`)
	require.Equal(t, []string{"alias.go: InfoContext", "contrib/bad.go: Warn"}, globalLogFunctions(t, fstest.MapFS{
		"alias.go":       file(`import l "log/slog"; var f = l.InfoContext`),
		"good.go":        file(`import "log/slog"; func f(*slog.Logger) { slog.Default().Warn("", slog.Int("", 1)) }`),
		"contrib/bad.go": bad, "cmd/main.go": bad, "examples/main.go": bad, "bad_test.go": bad,
	}))
}

var globalLogFunction = regexp.MustCompile(`^((Debug|Info|Warn|Error)(Context)?|Log|LogAttrs|With|SetDefault|SetLogLoggerLevel)$`)

func globalLogFunctions(t *testing.T, tree fs.FS) (found []string) {
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		require.NoError(t, err)
		if d.IsDir() && (name == "cmd" || notProduct.MatchString(d.Name())) {
			return fs.SkipDir
		}
		if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(tree, name)
		require.NoError(t, err)
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
		require.NoError(t, err)
		slog := "slog"
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.ImportSpec:
				if n.Path.Value == `"log/slog"` && n.Name != nil {
					slog = n.Name.Name
				}
			case *ast.SelectorExpr:
				if x, is := n.X.(*ast.Ident); is && x.Name == slog && globalLogFunction.MatchString(n.Sel.Name) {
					found = append(found, name+": "+n.Sel.Name)
				}
			}
		}
		return nil
	}))
	return found
}

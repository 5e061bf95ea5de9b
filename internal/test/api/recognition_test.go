package api

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Rewording a message must not change what the product does, and a user's error may have the same words as ours. So code
// asks a typed error or a tag; see package tag.
func TestNoCodeRecognizesOurMessages(t *testing.T) {
	found, err := recognizedMessages(os.DirFS(root))
	require.NoError(t, err)
	for _, place := range slices.Sorted(maps.Keys(found)) {
		if !slices.Contains(mayRecognize, place) {
			t.Errorf("%s recognizes %q; give that message a tag or a type instead", place, found[place])
		}
	}
	for _, place := range mayRecognize {
		assert.Contains(t, found, place, "it recognizes no message any more, so remove it from mayRecognize")
	}
}

// mayRecognize has a file and a function in it.
var mayRecognize = []string{
	// These read what an earlier release has written.
	"state_untagged.go tagOfOldError", "state_untagged.go tagOfOldFailure", "state_untagged.go tagOfOldHold", "state_untagged.go tagOfOldLoss",
	"members/internal/task/missing.go UnmarshalJSON", "contrib/replicas/answer.go sentinelOfOldAnswer",

	// Slurm keeps nothing about a closed node but its reason, so that is a stored name; see FORMATS.md in internal/test/compat.
	"agents/slurm/nodes.go closedBy",

	// These are the constants of an enumeration, which no later process reads.
	"state_fold.go isStaleReason", "pass_input.go fold",

	// These are messages of the standard library.
	"cmd/provisiond/internal/cli/misuse.go explainUsageError", "cmd/provisiond/internal/control/client.go send",
}

// searches matches the functions of package strings that look for their second argument. Those that only trim or replace it
// format a text, and decide nothing.
var searches = regexp.MustCompile(`^(Contains|HasPrefix|HasSuffix|Cut|CutPrefix|CutSuffix|Index|EqualFold)$`)

// recognizedMessages returns the messages that the product searches for or compares with, by file and function. A message is
// the text of a sentinel, or at least three words that are in a constant or in another string of the product.
func recognizedMessages(tree fs.FS) (map[string][]string, error) {
	set := token.NewFileSet()
	files := make(map[string]*ast.File)
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && notProduct.MatchString(d.Name()) {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		if err == nil {
			files[name], err = parser.ParseFile(set, name, source, parser.SkipObjectResolution)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	var literals []string
	constants := make(map[string]string) // by package and name
	for _, file := range files {
		for node := range ast.Preorder(file) {
			if text := textOfLiteral(node); text != "" {
				literals = append(literals, text)
			}
		}
		for _, decl := range file.Decls {
			addConstants(constants, file.Name.Name+".", decl)
		}
	}
	all := strings.Join(literals, "\x00")

	found := make(map[string][]string)
	for name, file := range files {
		local := make(map[string]string) // the constants of one function
		messageOf := func(pattern ast.Expr) string {
			var text string
			switch pattern := pattern.(type) {
			case *ast.CallExpr:
				if sentinel, method := selectedNames(pattern.Fun); method == "Error" && isSentinel.MatchString(sentinel) {
					return sentinel
				}
			case *ast.Ident:
				text = cmp.Or(local[pattern.Name], constants[file.Name.Name+"."+pattern.Name])
			case *ast.SelectorExpr:
				pkg, constant := selectedNames(pattern)
				text = constants[pkg+"."+constant]
			case *ast.BasicLit:
				if words := textOfLiteral(pattern); strings.Count(all, words) > 1 {
					text = words
				}
			}
			if len(strings.Fields(text)) < 3 {
				return ""
			}
			return text
		}
		for _, decl := range file.Decls {
			place := name
			if function, is := decl.(*ast.FuncDecl); is {
				place += " " + function.Name.Name
			}
			clear(local)
			for node := range ast.Preorder(decl) {
				addConstants(local, "", node)
				for _, pattern := range patternsOf(node) {
					if message := messageOf(pattern); message != "" {
						found[place] = append(found[place], message)
					}
				}
			}
		}
	}
	return found, nil
}

// addConstants adds the constants that a node declares. One with a type of its own is the value of an enumeration.
func addConstants(constants map[string]string, prefix string, node ast.Node) {
	decl, is := node.(*ast.GenDecl)
	if !is || decl.Tok != token.CONST {
		return
	}
	for _, spec := range decl.Specs {
		if spec := spec.(*ast.ValueSpec); spec.Type == nil {
			for i, value := range spec.Values {
				constants[prefix+spec.Names[i].Name] = textOfLiteral(value)
			}
		}
	}
}

var isSentinel = regexp.MustCompile(`^([eE]rr[A-Z]\w*|sentinel)$`)

// patternsOf returns what a node searches for or compares.
func patternsOf(node ast.Node) []ast.Expr {
	switch node := node.(type) {
	case *ast.CallExpr:
		if pkg, function := selectedNames(node.Fun); pkg == "strings" && searches.MatchString(function) {
			return node.Args[1:]
		}
	case *ast.BinaryExpr:
		if node.Op == token.EQL || node.Op == token.NEQ {
			return []ast.Expr{node.X, node.Y}
		}
	case *ast.CaseClause:
		return node.List
	}
	return nil
}

// selectedNames returns the last two names of a selector, such as ErrStore and Error for provisioning.ErrStore.Error.
func selectedNames(e ast.Expr) (owner, name string) {
	selector, is := e.(*ast.SelectorExpr)
	if !is {
		return "", ""
	}
	switch x := selector.X.(type) {
	case *ast.Ident:
		owner = x.Name
	case *ast.SelectorExpr:
		owner = x.Sel.Name
	}
	return owner, selector.Sel.Name
}

// textOfLiteral returns "" for a node that is no string.
func textOfLiteral(node ast.Node) string {
	if literal, is := node.(*ast.BasicLit); is && literal.Kind == token.STRING {
		if text, err := strconv.Unquote(literal.Value); err == nil {
			return text
		}
	}
	return ""
}

func TestRecognizedMessagesAreFound(t *testing.T) {
	found, err := recognizedMessages(fstest.MapFS{
		"seam/seam.go": {Data: []byte(`package seam; const NoTurn = "it got no turn"`)},
		"p/p.go": {Data: []byte(`package p
			const dead = "it is dead"
			func fail() string { return "the boot took too long" }
			func imported(s string) bool { return strings.HasSuffix(s, seam.NoTurn) }
			func compared(s string) bool { return s == dead }
			func switched(s string) { switch s { case dead: } }
			func copied(s string) bool { return strings.Contains(s, "took too long") }
			func quoted(s string) bool { return strings.Contains(s, q.ErrStore.Error()) }
			func local(s string) bool { const gap = "it has not delivered"; return s == gap }
			func foreign(s string) bool { return strings.Contains(s, "No space left on device") }
			func trimmed(s string) string { return strings.TrimPrefix(s, dead) }`)},
	})
	require.NoError(t, err)
	require.Equal(t, map[string][]string{
		"p/p.go imported": {"it got no turn"},
		"p/p.go compared": {"it is dead"},
		"p/p.go switched": {"it is dead"},
		"p/p.go copied":   {"took too long"},
		"p/p.go local":    {"it has not delivered"},
		"p/p.go quoted":   {"ErrStore"},
	}, found)
}

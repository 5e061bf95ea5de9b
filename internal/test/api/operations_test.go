package api

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const module = "github.com/swactor/provisioning"

// prints matches the functions of fmt, log and slog that turn any value into text.
var prints = regexp.MustCompile(`^([SF]?[pP]rint|Append|Fatal|Error|Warn|Info|Debug|Log|With|Any)(f|ln|Context)?$`)

// operationsInMessages returns where an OperationKind becomes a text, by file and declaration. No string in the
// source has the name then, so it takes the types to find it: the value is an operand of String, or it is passed to
// a function that takes anything, as those of fmt and slog do.
func operationsInMessages(set *token.FileSet, files []*ast.File) map[string][]string {
	l := loader{set: set, files: make(map[string][]*ast.File), done: make(map[string]*types.Package),
		info: &types.Info{Types: make(map[ast.Expr]types.TypeAndValue)}}
	for _, file := range files {
		name := path.Join(module, path.Dir(set.Position(file.Pos()).Filename))
		l.files[name] = append(l.files[name], file)
	}
	for _, name := range slices.Sorted(maps.Keys(l.files)) {
		l.check(name)
	}
	found := make(map[string][]string)
	for _, file := range files {
		ast.PreorderStack(file, nil, func(n ast.Node, around []ast.Node) bool {
			for _, e := range l.printed(n) {
				if t := l.info.TypeOf(e); t != nil && strings.TrimLeft(t.String(), "*[]") == module+".OperationKind" && !isForProgrammers(around) {
					at := set.Position(e.Pos())
					place := at.Filename + " " + declarationOf(around)
					found[place] = append(found[place], fmt.Sprintf("line %d: the name of the operation %s", at.Line, types.ExprString(e)))
				}
			}
			return true
		})
	}
	return found
}

// loader finds the types in the packages of all modules. It loads nothing from outside the repository, so it
// takes a moment and needs no download.
type loader struct {
	set   *token.FileSet
	files map[string][]*ast.File // by import path
	done  map[string]*types.Package
	info  *types.Info
}

func (l *loader) Import(name string) (*types.Package, error) {
	if l.files[name] == nil && l.done[name] == nil {
		return nil, errors.New("not in the repository")
	}
	return l.check(name), nil
}

func (l *loader) check(name string) *types.Package {
	if l.done[name] == nil {
		// Each import from outside is an error. The checker goes on, and finds the types that do not depend on it.
		config := types.Config{Importer: l, Error: func(error) {}}
		l.done[name], _ = config.Check(name, l.set, l.files[name], l.info)
	}
	return l.done[name]
}

// printed returns the expressions that a node may turn into text.
func (l *loader) printed(n ast.Node) []ast.Expr {
	switch n := n.(type) {
	case *ast.SelectorExpr:
		if n.Sel.Name == "String" {
			return []ast.Expr{n.X}
		}
	case *ast.CallExpr:
		signature, isOurs := l.info.TypeOf(n.Fun).(*types.Signature)
		if !isOurs && prints.MatchString(lastName(n.Fun)) {
			return n.Args
		}
		if isOurs && signature.Variadic() && signature.Params().At(signature.Params().Len()-1).Type().String() == "[]any" {
			return n.Args
		}
	}
	return nil
}

func TestOperationsInMessagesAreFound(t *testing.T) {
	const api = `package provisioning
		type OperationKind uint8
		type Call struct{ Kind OperationKind }
		func (OperationKind) String() string
		func (OperationKind) Words() string`
	const head = `package q
		import ("fmt"; "log/slog"; "slices"; p "` + module + `")
		func say(string, ...any)
		func f(c p.Call, all []p.OperationKind) { %s }`
	for statement, isFound := range map[string]bool{
		`fmt.Printf("will dispatch %s", c.Kind)`: true,
		`_ = fmt.Errorf("%v are stuck", all)`:    true,
		`_ = c.Kind.String() + ": sold out"`:     true,
		`slog.Warn("it failed", "call", c.Kind)`: true,
		`kind := c.Kind; say("%v failed", kind)`: true,
		`fmt.Printf("will %s", c.Kind.Words())`:  false,
		`_ = slices.Contains(all, c.Kind)`:       false,
		`panic(fmt.Sprint("unknown: ", c.Kind))`: false,
	} {
		source := fmt.Sprintf(head, statement)
		found, err := goNamesInMessages(fstest.MapFS{"api.go": {Data: []byte(api)}, "q/q.go": {Data: []byte(source)}})
		require.NoError(t, err)
		assert.Equal(t, isFound, len(found) > 0, statement)
	}
}

package api

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// componentHolders are the types of the root package whose fields are components.
var componentHolders = []string{"cluster", "ClusterDriver", "Controller"}

// groupComponents are the components of which each group has its own.
var groupComponents = []string{"brake", "groupCapacity", "rolloutState", "rolloutTracker"}

// notComponents are the types of fields of componentHolders that are data, with the reason.
var notComponents = map[string]string{
	"ClusterState": "it is the model that all components work on",
	"Config":       "it is a value, which is copied and completed before a driver uses it",
	"Desired":      "it is an input, which is built in several steps and then only read",
}

// A reader should be able to learn how a component's state changes from its methods alone. So only
// the component's methods, those of its parts and its constructor may write its fields.
//
// The test follows local pointers, as in p := &c.gate.permits. It misses a write through a copy of
// a map or slice, or through a pointer to a field that was passed to another function.
func TestComponentsOwnTheirState(t *testing.T) {
	verify.Slow(t)
	t.Chdir(root)
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	set := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		if !strings.HasSuffix(name, "_test.go") {
			file, err := parser.ParseFile(set, name, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			files = append(files, file)
		}
	}
	owners := newOwnership(t, set, files, componentHolders, groupComponents)
	for name := range notComponents {
		require.Contains(t, owners.components, name, "remove it from notComponents")
		delete(owners.components, name)
	}
	require.Subset(t, slices.Collect(maps.Keys(owners.components)), []string{"cluster", "gate", "journal", "listSchedule"})
	for _, write := range owners.foreignWrites(files) {
		t.Errorf("%v: %s; give the component a method for that", set.Position(write.pos), write.what)
	}
}

// ownership knows the components of a package.
type ownership struct {
	info *types.Info

	// components has the parts of each component, which include the component itself.
	components map[string][]*types.TypeName

	// pointees has the expression x for each variable that was declared as p := &x.
	pointees map[types.Object]ast.Expr
}

// newOwnership type-checks a package. Its components are the structs that the holders have in
// their fields, directly or behind pointers and slices, and the types that others names. A struct
// whose fields are all exported is a mere record, and no component.
func newOwnership(t *testing.T, set *token.FileSet, files []*ast.File, holders, others []string) *ownership {
	o := &ownership{components: make(map[string][]*types.TypeName), info: &types.Info{
		Types:      make(map[ast.Expr]types.TypeAndValue),
		Defs:       make(map[*ast.Ident]types.Object),
		Uses:       make(map[*ast.Ident]types.Object),
		Selections: make(map[*ast.SelectorExpr]*types.Selection),
	}}
	config := types.Config{Importer: importer.ForCompiler(set, "gc", exportData)}
	pkg, err := config.Check(modulePath, set, files, o.info)
	require.NoError(t, err)
	lookup := func(name string) types.Type {
		object := pkg.Scope().Lookup(name)
		require.NotNil(t, object, name)
		return object.Type()
	}
	add := func(typ types.Type) {
		name := structName(typ)
		if name == nil || !strings.HasPrefix(name.Pkg().Path(), modulePath) {
			return
		}
		for field := range name.Type().Underlying().(*types.Struct).Fields() {
			if !field.Exported() {
				o.components[name.Name()] = partsOf(name.Type())
				return
			}
		}
	}
	for _, name := range holders {
		for field := range lookup(name).Underlying().(*types.Struct).Fields() {
			if slice, ok := field.Type().(*types.Slice); ok {
				add(slice.Elem())
			} else {
				add(field.Type())
			}
		}
	}
	for _, name := range others {
		add(lookup(name))
	}
	return o
}

// structName returns the name of the struct that typ is or points to, or nil.
func structName(typ types.Type) *types.TypeName {
	if pointer, ok := types.Unalias(typ).(*types.Pointer); ok {
		typ = pointer.Elem()
	}
	if named, ok := types.Unalias(typ).(*types.Named); ok {
		if _, ok := named.Underlying().(*types.Struct); ok {
			return named.Obj()
		}
	}
	return nil
}

// partsOf returns the named structs that a value of typ contains, including typ itself.
func partsOf(typ types.Type) (parts []*types.TypeName) {
	switch shape := typ.Underlying().(type) {
	case *types.Array:
		return partsOf(shape.Elem())
	case *types.Struct:
		if name := structName(typ); name != nil {
			parts = append(parts, name)
		}
		for field := range shape.Fields() {
			parts = append(parts, partsOf(field.Type())...)
		}
	}
	return parts
}

type foreignWrite struct {
	pos  token.Pos
	what string
}

// foreignWrites returns the places where a function writes to a component that it does not belong to.
func (o *ownership) foreignWrites(files []*ast.File) (found []foreignWrite) {
	o.pointees = make(map[types.Object]ast.Expr)
	for _, file := range files {
		for _, declaration := range file.Decls {
			function, _ := declaration.(*ast.FuncDecl)
			for n := range ast.Preorder(declaration) {
				o.recordPointees(n)
				for _, target := range o.targetsOf(n) {
					if name := o.violated(target, function); name != "" {
						found = append(found, foreignWrite{n.Pos(), fmt.Sprintf("%s belongs to %s", types.ExprString(target), name)})
					}
				}
			}
		}
	}
	return found
}

// recordPointees adds to o.pointees if n declares variables.
func (o *ownership) recordPointees(n ast.Node) {
	declaration, ok := n.(*ast.AssignStmt)
	if !ok || declaration.Tok != token.DEFINE {
		return
	}
	for i, value := range declaration.Rhs {
		if address, ok := value.(*ast.UnaryExpr); ok && address.Op == token.AND {
			o.pointees[o.info.ObjectOf(declaration.Lhs[i].(*ast.Ident))] = address.X
		}
	}
}

// violatedBehind is violated for what pointer points to. It returns "" if that is unknown.
func (o *ownership) violatedBehind(pointer ast.Expr, function *ast.FuncDecl) string {
	if variable, ok := pointer.(*ast.Ident); ok {
		return o.violated(o.pointees[o.info.Uses[variable]], function)
	}
	return ""
}

// targetsOf returns the expressions that a statement or a call of a built-in function changes.
func (o *ownership) targetsOf(n ast.Node) []ast.Expr {
	switch n := n.(type) {
	case *ast.AssignStmt:
		return n.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{n.X}
	case *ast.RangeStmt:
		return []ast.Expr{n.Key, n.Value}
	case *ast.CallExpr:
		if o.info.Types[n.Fun].IsBuiltin() && slices.Contains([]string{"clear", "copy", "delete"}, lastName(n.Fun)) {
			return n.Args[:1]
		}
	}
	return nil
}

// violated returns the name of a component that function may not write to although target is in
// it, or "". It walks from the end of the expression to the last pointer in it, so
// c.work.dirty[0].intent is in a node, and not in the work queue.
func (o *ownership) violated(target ast.Expr, function *ast.FuncDecl) string {
	for {
		switch e := ast.Unparen(target).(type) {
		case *ast.IndexExpr:
			target = e.X
		case *ast.SliceExpr:
			target = e.X
		case *ast.StarExpr:
			return cmp.Or(o.unlessOwner(structName(o.info.TypeOf(e.X)), function), o.violatedBehind(e.X, function))
		case *ast.SelectorExpr:
			selection := o.info.Selections[e]
			if selection == nil {
				return ""
			}
			// The path has several steps if the field is promoted from an embedded struct.
			path := []types.Type{selection.Recv()}
			for _, i := range selection.Index()[:len(selection.Index())-1] {
				path = append(path, fieldType(path[len(path)-1], i))
			}
			for _, typ := range slices.Backward(path) {
				if name := o.unlessOwner(structName(typ), function); name != "" {
					return name
				}
				if _, isPointer := typ.Underlying().(*types.Pointer); isPointer {
					return o.violatedBehind(e.X, function)
				}
			}
			target = e.X
		default:
			return ""
		}
	}
}

// fieldType returns the type of field i of the struct that typ is or points to.
func fieldType(typ types.Type, i int) types.Type {
	if pointer, ok := typ.Underlying().(*types.Pointer); ok {
		typ = pointer.Elem()
	}
	return typ.Underlying().(*types.Struct).Field(i).Type()
}

// unlessOwner returns the name of written if that is a component to which function does not belong.
func (o *ownership) unlessOwner(written *types.TypeName, function *ast.FuncDecl) string {
	if written == nil || o.components[written.Name()] == nil {
		return ""
	}
	if function != nil {
		signature := o.info.Defs[function.Name].(*types.Func).Signature()
		receiver, results := signature.Recv(), signature.Results()
		isMethod := receiver != nil && slices.Contains(o.components[written.Name()], structName(receiver.Type()))
		returnsIt := results.Len() > 0 && structName(results.At(0).Type()) == written
		isConstructor := returnsIt && strings.HasPrefix(strings.ToLower(function.Name.Name), "new")
		if isMethod || isConstructor {
			return ""
		}
	}
	return written.Name()
}

func TestForeignWritesAreFound(t *testing.T) {
	const declarations = `package p
		type holder struct { gate gate; log *log; lists []*list }
		type gate struct { permits; n int; queue []*node; seen map[int]bool }
		type permits struct{ used int }
		type log struct{ n int }
		type list struct{ n int }
		type brake struct{ n int }
		type node struct { n int; brake brake }
	`
	for source, want := range map[string]string{
		`func (h *holder) f() { h.gate.n = 1 }`:                             "h.gate.n belongs to gate",
		`func (h *holder) f() { h.gate.n++ }`:                               "h.gate.n belongs to gate",
		`func (h *holder) f() { h.gate.queue = append(h.gate.queue, nil) }`: "h.gate.queue belongs to gate",
		`func (h *holder) f() { h.gate.seen[1] = true }`:                    "h.gate.seen[1] belongs to gate",
		`func (h *holder) f() { delete(h.gate.seen, 1) }`:                   "h.gate.seen belongs to gate",
		`func (h *holder) f() { clear(h.gate.queue[1:]) }`:                  "h.gate.queue[1:] belongs to gate",
		`func (h *holder) f() { h.gate.permits.used += 2 }`:                 "h.gate.permits.used belongs to gate",
		`func (h *holder) f() { h.gate.used = 0 }`:                          "h.gate.used belongs to gate",
		`func (h *holder) f() { for h.log.n = range 3 {} }`:                 "h.log.n belongs to log",
		`func (h *holder) f() { *h.log = log{} }`:                           "*h.log belongs to log",
		`func (h *holder) f() { l := h.lists[0]; func() { l.n-- }() }`:      "l.n belongs to list",
		`func (g *gate) f() { g.queue[0].brake.n = 1 }`:                     "g.queue[0].brake.n belongs to brake",
		`func (h *holder) f() { p := &h.gate.permits; p.used++ }`:           "p.used belongs to gate",
		`func (h *holder) f() { n := &h.gate.n; *n = 1 }`:                   "*n belongs to gate",
		`func f(g *gate) *gate { g.n = 1; return g }`:                       "g.n belongs to gate",
		`func f(g *gate) { g.n = 1 }`:                                       "g.n belongs to gate",
		`var f = func(g *gate) { g.n = 1 }`:                                 "g.n belongs to gate",

		`func (g *gate) f() { g.n++; g.used++ }`:        "",
		`func (p *permits) f(g *gate) { g.n++ }`:        "",
		`func newGate() (g gate) { g.n = 1; return g }`: "",
		`func (h *holder) f() { h.log = &log{n: 1} }`:   "",
		`func (h *holder) f() { h.gate.queue[0].n++ }`:  "",
	} {
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, "p.go", declarations+source, parser.SkipObjectResolution)
		require.NoError(t, err, source)
		files := []*ast.File{file}
		var got []string
		for _, write := range newOwnership(t, set, files, []string{"holder"}, []string{"brake"}).foreignWrites(files) {
			got = append(got, write.what)
		}
		assert.Equal(t, want, strings.Join(got, "; "), source)
	}
}

//go:build linux

// This file compares the exported API with that of the release. It reads testdata/api of both, which the tests in
// internal/test/api keep equal to the code.

package documented

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestExportedNamesStay(t *testing.T) {
	_, release := lastRelease(t)
	was, is := readAPI(t, fstest.MapFS(release)), readAPI(t, os.DirFS(checkout))
	require.Contains(t, was, "provisioning.Controller.Run")
	broken := brokenNames(was, is)

	var excepted []string
	for _, b := range breaks {
		excepted = append(excepted, b.names...)
	}
	for _, name := range broken {
		assert.True(t, slices.Contains(excepted, name), "%s was %q and is %q. Restore it, or list it in breaks_test.go.", name, was[name], is[name])
	}
	for _, name := range excepted {
		assert.True(t, slices.Contains(broken, name), "%s needs no exception, or testdata/api is out of date", name)
	}
}

func TestBrokenNames(t *testing.T) {
	const before = `package p
const ( A Kind = iota; B )
const Limit = 3
func F(a, b int) error
type Config struct { Size int; Name string }
func (c Config) Check() error
type Store interface { Load() }
`
	for _, c := range []struct {
		old, new string
		broken   []string
	}{
		{"a, b int", "x int, y int", nil},
		{"Size int;", "Size int; Added bool;", nil},
		{"; B )", "; B; C )", nil},
		{"a, b int", "a int", []string{"p.F"}},
		{"; B )", "; C; B )", []string{"p.B"}},
		{"= 3", "= 4", []string{"p.Limit"}},
		{"Size int;", "", []string{"p.Config.Size"}},
		{"Size int", "Size uint", []string{"p.Config.Size"}},
		{"Size int", "Size int `json:\"n\"`", []string{"p.Config.Size"}},
		{"c Config", "c *Config", []string{"p.Config.Check"}},
		{"Load()", "Load(); Save()", []string{"p.Store"}},
		{"Config", "Settings", []string{"p.Config"}},
		{"package p", "package q", []string{"p"}},
	} {
		read := func(text string) api { return readAPI(t, fstest.MapFS{"testdata/api/p.txt": {Data: []byte(text)}}) }
		assert.Equal(t, c.broken, brokenNames(read(before), read(strings.ReplaceAll(before, c.old, c.new))), "%s becomes %s", c.old, c.new)
	}
}

// api has what a program can rely on for each name, such as "members", "members.Group" and "members.Group.ID".
type api map[string]string

// brokenNames returns the names that are gone or have changed. A package or a type that is gone stands for its members.
func brokenNames(was, is api) (broken []string) {
	for _, name := range slices.Sorted(maps.Keys(was)) {
		owner := name[:max(0, strings.LastIndex(name, "."))]
		if is[name] != was[name] && (owner == "" || is[owner] != "") {
			broken = append(broken, name)
		}
	}
	return broken
}

func readAPI(t *testing.T, repository fs.FS) api {
	files, err := fs.Glob(repository, "testdata/api/*.txt")
	require.NoError(t, err)
	names := api{}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, readFile(t, repository, name).Data, parser.SkipObjectResolution)
		require.NoError(t, err)
		dropParameterNames(file)
		names[file.Name.Name] = "package"
		for _, declaration := range file.Decls {
			switch declaration := declaration.(type) {
			case *ast.FuncDecl:
				names.addFunc(file.Name.Name, declaration)
			case *ast.GenDecl:
				names.addSpecs(file.Name.Name, declaration)
			}
		}
	}
	return names
}

func dropParameterNames(file *ast.File) {
	for node := range ast.Preorder(file) {
		function, ok := node.(*ast.FuncType)
		if !ok {
			continue
		}
		for _, list := range []*ast.FieldList{function.Params, function.Results} {
			if list == nil {
				continue
			}
			var unnamed []*ast.Field
			for _, field := range list.List {
				unnamed = append(unnamed, slices.Repeat([]*ast.Field{{Type: field.Type}}, max(1, len(field.Names)))...)
			}
			list.List = unnamed
		}
	}
}

func (a api) addFunc(owner string, function *ast.FuncDecl) {
	signature := types.ExprString(function.Type)
	if function.Recv != nil {
		receiver := types.ExprString(function.Recv.List[0].Type)
		typeName, _, _ := strings.Cut(strings.TrimPrefix(receiver, "*"), "[")
		owner, signature = owner+"."+typeName, "("+receiver+") "+signature
	}
	a[owner+"."+function.Name.Name] = signature
}

func (a api) addSpecs(owner string, declaration *ast.GenDecl) {
	var explicit *ast.ValueSpec // A constant without a value repeats the one before it.
	for position, spec := range declaration.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			a.addType(owner+"."+spec.Name.Name, spec)
		case *ast.ValueSpec:
			if spec.Type != nil || spec.Values != nil || explicit == nil {
				explicit = spec
			}
			for i, name := range spec.Names {
				meaning := declaration.Tok.String()
				if explicit.Type != nil {
					meaning += " " + types.ExprString(explicit.Type)
				}
				if i < len(explicit.Values) {
					meaning += " = " + strings.ReplaceAll(types.ExprString(explicit.Values[i]), "iota", fmt.Sprint(position))
				}
				if name.IsExported() {
					a[owner+"."+name.Name] = meaning
				}
			}
		}
	}
}

// addType lets a struct gain fields. An interface cannot gain a method, because programs implement it.
func (a api) addType(name string, spec *ast.TypeSpec) {
	structure, ok := spec.Type.(*ast.StructType)
	if !ok {
		a[name] = "type " + types.ExprString(spec.Type)
		return
	}
	a[name] = "struct"
	for _, field := range structure.Fields.List {
		meaning := types.ExprString(field.Type)
		if field.Names == nil {
			a[name+"."+strings.TrimPrefix(meaning[strings.LastIndex(meaning, ".")+1:], "*")] = "embedded " + meaning
		}
		if field.Tag != nil {
			meaning += " " + field.Tag.Value
		}
		for _, fieldName := range field.Names {
			a[name+"."+fieldName.Name] = meaning
		}
	}
}

// Package api compares the exported API of this repository with testdata/api.
package api

import (
	"flag"
	"go/ast"
	"go/build"
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	root   = "../../.."
	golden = root + "/testdata/api/"
)

var update = flag.Bool("update", false, "write testdata/api")

func TestAPI(t *testing.T) {
	if *update {
		require.NoError(t, os.RemoveAll(golden))
		require.NoError(t, os.Mkdir(golden, 0o777))
	}
	packages := 0
	require.NoError(t, filepath.WalkDir(root, func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		switch d.Name() {
		case "internal", "examples", "testdata", ".git":
			return fs.SkipDir
		}
		p, err := build.ImportDir(dir, 0)
		if err != nil || p.Name == "main" {
			return nil
		}
		packages++
		is, file := declarations(t, p), golden+p.Name+".txt"
		if *update {
			return os.WriteFile(file, []byte(is), 0o666)
		}
		was, _ := os.ReadFile(file)
		require.Equal(t, string(was), is, "The exported API of package %s has changed. If you intended this, run make api.", p.Name)
		return nil
	}))
	files, err := os.ReadDir(golden)
	require.NoError(t, err)
	require.Len(t, files, packages, "A public package is gone. If you intended this, run make api.")
}

// noData are the structs that have no JSON form, because they hold functions or
// connections.
var noData = []string{"Assumptions", "Config", "ControllerConfig", "ExecutorConfig", "JournalBuffer", "ReplayOptions", "ReplayReport"}

// ownJSON are the structs whose MarshalJSON chooses the keys.
var ownJSON = []string{"ClusterState", "Explanation"}

var jsonKey = regexp.MustCompile(`json:"(-|[a-z][a-zA-Z]*)[",]`)

// TestJSONKeys: every field of a struct has a JSON key, in lower camel case.
func TestJSONKeys(t *testing.T) {
	structs := 0
	for _, dir := range []string{root, root + "/metrics"} {
		p, err := build.ImportDir(dir, 0)
		require.NoError(t, err)
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, 0)
			require.NoError(t, err)
			ast.Inspect(file, func(n ast.Node) bool {
				spec, ok := n.(*ast.TypeSpec)
				if !ok {
					return true
				}
				fields, ok := spec.Type.(*ast.StructType)
				if !ok || !spec.Name.IsExported() || slices.Contains(noData, spec.Name.Name) || slices.Contains(ownJSON, spec.Name.Name) {
					return false
				}
				structs++
				for _, f := range fields.Fields.List {
					if len(f.Names) > 0 && f.Names[0].IsExported() {
						require.NotNil(t, f.Tag, "%s.%s", spec.Name, f.Names)
						require.Regexp(t, jsonKey, f.Tag.Value, "%s.%s", spec.Name, f.Names)
					}
				}
				return false
			})
		}
	}
	require.Greater(t, structs, 50)
}

var (
	blankLines = regexp.MustCompile(`\n\s*\n`)
	errorTexts = regexp.MustCompile(`errors\.New\(".*?"\)`)
)

// declarations returns the exported declarations of a package in the order of go doc,
// without comments and error texts.
func declarations(t *testing.T, p *build.Package) string {
	fset, files := token.NewFileSet(), []*ast.File(nil)
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, 0)
		require.NoError(t, err)
		files = append(files, file)
	}
	d, err := doc.NewFromFiles(fset, files, p.Name)
	require.NoError(t, err)

	text := "package " + p.Name + "\n"
	add := func(decl ast.Decl) {
		var b strings.Builder
		require.NoError(t, format.Node(&b, fset, decl))
		text += "\n" + blankLines.ReplaceAllString(b.String(), "\n") + "\n"
	}
	values := func(groups []*doc.Value) {
		for _, group := range groups {
			add(group.Decl)
		}
	}
	funcs := func(list []*doc.Func) {
		for _, f := range list {
			f.Decl.Body = nil
			add(f.Decl)
		}
	}
	values(d.Consts)
	values(d.Vars)
	funcs(d.Funcs)
	for _, typ := range d.Types {
		add(typ.Decl)
		values(typ.Consts)
		values(typ.Vars)
		funcs(typ.Funcs)
		funcs(typ.Methods)
	}
	formatted, err := format.Source([]byte(errorTexts.ReplaceAllString(text, "errors.New(_)")))
	require.NoError(t, err)
	return string(formatted)
}

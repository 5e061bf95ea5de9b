// This file compiles the tests of a package, although private names have changed since they were written.

package main

import (
	"bytes"
	"context"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

// buildTag includes the tests with real scripts.
const buildTag = "scripts"

// omissions is what had to go before the tests of a package compiled.
type omissions struct {
	causes map[string]string // the first errors of the compiler, by file; the later ones only follow from the omissions
	files  map[string]bool
	tests  []string
}

var (
	compileError = regexp.MustCompile(`(?m)^\./([^/:]+_test\.go):(\d+):\d+: .*\n`)
	nowExported  = regexp.MustCompile(`(?m)^\./([^/:]+_test\.go):(\d+):(\d+): .*but does have `)
	testName     = regexp.MustCompile(`^(Test|Example|Fuzz)\w*$`)
)

// compile builds the tests in dir. It leaves out each declaration that does not compile, and so in turn those that
// use it. Leaving out whole files would lose many more tests, because the files share their helpers.
func compile(ctx context.Context, dir, binary string) (omissions, error) {
	o := omissions{causes: map[string]string{}, files: map[string]bool{}}
	if err := renameClashes(dir); err != nil {
		return o, err
	}
	for isFirst := true; ; {
		_, failure := output(ctx, dir, "go", "test", "-c", "-trimpath", "-vet=off", "-ldflags=-w", "-gcflags=-e", "-tags", buildTag, "-o", binary)
		if failure == nil {
			return o, nil
		}
		if changed, err := followExports(dir, failure.Error()); err != nil {
			return o, err
		} else if changed {
			continue
		}
		progress := false
		for _, match := range compileError.FindAllStringSubmatch(failure.Error(), -1) {
			name := match[1]
			line, _ := strconv.Atoi(match[2]) // it has only digits
			gone, err := blankDeclaration(filepath.Join(dir, name), line)
			if err != nil {
				return o, err
			}
			if isFirst {
				o.causes[name] += match[0]
			}
			if f, ok := gone.(*ast.FuncDecl); ok && testName.MatchString(f.Name.Name) {
				o.tests = append(o.tests, f.Name.Name)
			}
			o.files[name] = true
			progress = progress || gone != nil
		}
		if isFirst = false; !progress {
			return o, fmt.Errorf("[build failed] %w", failure)
		}
	}
}

// followExports capitalizes the fields and methods that were exported when their type moved to another package. A bridge
// can give such a type its old name, but not its fields.
func followExports(dir, compilerOutput string) (changed bool, err error) {
	for _, match := range nowExported.FindAllStringSubmatch(compilerOutput, -1) {
		file := filepath.Join(dir, match[1])
		line, _ := strconv.Atoi(match[2]) // both have only digits
		column, _ := strconv.Atoi(match[3])
		source, err := os.ReadFile(file)
		if err != nil {
			return false, err
		}
		initial := &bytes.Split(source, []byte("\n"))[line-1][column-1]
		if *initial < 'a' || *initial > 'z' {
			continue
		}
		*initial -= 'a' - 'A'
		if err := os.WriteFile(file, source, 0o666); err != nil {
			return false, err
		}
		changed = true
	}
	return changed, nil
}

// blankDeclaration overwrites the declaration at a line with spaces, so that the other lines keep their numbers.
// It returns nil if there is none.
func blankDeclaration(path string, line int) (ast.Node, error) {
	source, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	set := token.NewFileSet()
	parsed, err := parser.ParseFile(set, path, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, node := range declarations(parsed) {
		from, to := set.Position(node.Pos()), set.Position(node.End())
		if line < from.Line || line > to.Line {
			continue
		}
		for i := from.Offset; i < to.Offset; i++ {
			if source[i] != '\n' {
				source[i] = ' '
			}
		}
		return node, os.WriteFile(path, source, 0o666)
	}
	return nil, nil
}

// declarations returns the parts of a file that can go one by one. A group of constants stays together because of iota.
func declarations(f *ast.File) (nodes []ast.Node) {
	for _, decl := range f.Decls {
		if group, ok := decl.(*ast.GenDecl); ok && group.Lparen.IsValid() && group.Tok != token.CONST {
			for _, spec := range group.Specs {
				nodes = append(nodes, spec)
			}
		} else {
			nodes = append(nodes, decl)
		}
	}
	return nodes
}

// renameClashes adds an underscore to each helper of the tests whose name the package has since taken, or imports.
func renameClashes(dir string) error {
	tagged := build.Default
	tagged.BuildTags = []string{buildTag}
	pkg, err := tagged.ImportDir(dir, 0)
	if err != nil {
		return err
	}
	code, err := resolve(dir, pkg.GoFiles)
	if err != nil {
		return err
	}
	tests, err := resolve(dir, pkg.TestGoFiles)
	if err != nil {
		return err
	}
	isTaken := func(name string) bool {
		isImported := slices.ContainsFunc(pkg.Imports, func(path string) bool { return filepath.Base(path) == name })
		return isImported || code.scope.Lookup(name) != nil
	}
	for _, f := range tests.files {
		position := tests.set.File(f.Pos())
		source, err := os.ReadFile(position.Name())
		if err != nil {
			return err
		}
		var ends []int
		for node := range ast.Preorder(f) {
			if id, ok := node.(*ast.Ident); ok && isTaken(id.Name) && tests.declares(id) {
				ends = append(ends, position.Offset(id.End()))
			}
		}
		for _, end := range slices.Backward(ends) {
			source = slices.Insert(source, end, '_')
		}
		if err := os.WriteFile(position.Name(), source, 0o666); err != nil {
			return err
		}
	}
	return nil
}

// resolved is some files of a package, with the names that they declare themselves.
type resolved struct {
	set   *token.FileSet
	files []*ast.File
	scope *types.Scope
	info  *types.Info
}

func resolve(dir string, names []string) (resolved, error) {
	r := resolved{set: token.NewFileSet(), info: &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}}
	for _, name := range names {
		f, err := parser.ParseFile(r.set, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return r, err
		}
		r.files = append(r.files, f)
	}
	// The imports and the other files are missing, so errors are certain. The compiler reports the real ones.
	config := types.Config{Error: func(error) {}}
	pkg, _ := config.Check(dir, r.set, r.files, r.info)
	r.scope = pkg.Scope()
	return r, nil
}

// declares reports whether id names a top-level declaration of the files, or a field that embeds one.
func (r resolved) declares(id *ast.Ident) bool {
	declared, meant := r.scope.Lookup(id.Name), r.info.ObjectOf(id)
	if field, ok := meant.(*types.Var); ok && field.Embedded() {
		return declared != nil
	}
	return declared != nil && declared == meant
}

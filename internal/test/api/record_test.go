package api

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Each fact has one owner, and the others ask it. A package that works out for itself what the record of a node
// means gets a case wrong sooner or later, and lists a stopped machine as up, for example. So outside of the tests
// and of the packages in readsRecords:
//
//   - no code selects Record, Retry, Pending or Intent of a ManagedNode
//   - no package names the memos of another
func TestEachFactHasOneReader(t *testing.T) {
	found := rawReads(t, os.DirFS(root))
	for _, entry := range slices.Sorted(maps.Keys(found)) {
		t.Errorf("%s\n\task internal/core/lifecycle, or the owner of the memos: %s", entry, strings.Join(found[entry], ", "))
	}
}

var (
	// readsRecords has the directories of the packages to which the rule does not apply: the root, the reading of a node, and
	// those that only show the record to a person. The quickstart also checks it against the provider. sshlink is in a
	// module that may import nothing internal. It takes only what a look-up needs, and asks the provider whether the machine runs.
	// dbaas is there to be copied, so the same holds for it. It takes only the age of a machine. Module kube may import nothing
	// internal either, and takes only the mark of a machine with data, to name it in a message.
	readsRecords = []string{".", "internal/core/lifecycle", "status", "examples/quickstart", "examples/sshfleet/internal/driving", "contrib/sshboot/sshlink", "examples/dbaas", "contrib/kube"}
	rawFields    = []string{"Record", "Retry", "Pending", "Intent"}
	// memoOwners has the first word of the keys of memos, with the directories in or below which their owner is.
	memoOwners = map[string][]string{
		"agents": {"agents", "internal/scaling/registration"}, "members": {"members", "internal/format/archive", "internal/supervise/program"}, "pool": {"pool"}, "provisiond": {"cmd/provisiond"},
		"reserve": {"internal/scaling/reserve"},
	}
	// memoKey matches the beginning of a key, such as "agents/" or "agents-quiet/".
	memoKey = regexp.MustCompile(`^([a-z]+)(-[a-z]+)*/`)
	// forTests matches a directory such as internal/test or providertest, and hidden ones.
	forTests = regexp.MustCompile(`^(\..+|testdata|\w*test)$`)
)

// rawReads returns the positions at which the rule is broken, by entries such as "pool term.look reads a node".
func rawReads(t *testing.T, tree fs.FS) map[string][]string {
	l := loadTree(t, tree)
	node := l.check(module).Scope().Lookup("ManagedNode").Type()
	isRaw := make(map[types.Object]bool)
	for _, name := range rawFields {
		field, _, _ := types.LookupFieldOrMethod(node, false, nil, name)
		require.NotNil(t, field, name)
		isRaw[field] = true
	}
	found := make(map[string][]string)
	for _, files := range l.files {
		dir := path.Dir(l.set.Position(files[0].Pos()).Filename)
		if slices.Contains(readsRecords, dir) {
			continue
		}
		hasMemos := slices.ContainsFunc(files, usesMemos) // elsewhere, "members/" is a key of something else
		for _, file := range files {
			ast.PreorderStack(file, nil, func(n ast.Node, around []ast.Node) bool {
				note := func(offence string) {
					entry := fmt.Sprint(dir, " ", qualifiedDeclarationOf(around), " ", offence)
					found[entry] = append(found[entry], l.set.Position(n.Pos()).String())
				}
				switch n := n.(type) {
				case *ast.SelectorExpr:
					if isRaw[l.info.Uses[n.Sel]] {
						note("reads a node")
					}
				case *ast.BasicLit:
					owners := ownersOfMemo(n)
					isOwner := slices.ContainsFunc(owners, func(owner string) bool { return strings.HasPrefix(dir+"/", owner+"/") })
					if hasMemos && owners != nil && !isOwner {
						note("names the memos of " + owners[0])
					}
				}
				return true
			})
		}
	}
	return found
}

func usesMemos(file *ast.File) bool {
	for n := range ast.Preorder(file) {
		if selector, ok := n.(*ast.SelectorExpr); ok && slices.Contains([]string{"Memos", "SetMemos"}, selector.Sel.Name) {
			return true
		}
	}
	return false
}

// ownersOfMemo returns nil unless the literal begins like the key of a memo.
func ownersOfMemo(literal *ast.BasicLit) []string {
	text, _ := strconv.Unquote(literal.Value) // a number gives no text
	if key := memoKey.FindStringSubmatch(text); key != nil {
		return memoOwners[key[1]]
	}
	return nil
}

// qualifiedDeclarationOf is declarationOf with the type of a method before its name.
func qualifiedDeclarationOf(around []ast.Node) string {
	if function, ok := around[1].(*ast.FuncDecl); ok && function.Recv != nil {
		return strings.TrimPrefix(types.ExprString(function.Recv.List[0].Type), "*") + "." + function.Name.Name
	}
	return declarationOf(around)
}

// loadTree finds the types in all modules, without their tests and whatever their build tags. It also loads the standard
// library, because a node may come out of an iterator or an atomic pointer.
func loadTree(t *testing.T, tree fs.FS) *loader {
	l := &loader{set: token.NewFileSet(), files: make(map[string][]*ast.File), done: make(map[string]*types.Package),
		info: &types.Info{Uses: make(map[*ast.Ident]types.Object)}}
	standard := make(map[string]bool)
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && forTests.MatchString(d.Name()) {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(l.set, name, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			if host, _, _ := strings.Cut(imported, "/"); !strings.Contains(host, ".") {
				standard[imported] = true
			}
		}
		pkg := path.Join(module, path.Dir(name))
		l.files[pkg] = append(l.files[pkg], file)
		return nil
	}))
	maps.Copy(l.done, importStandard(t, l.set, slices.Sorted(maps.Keys(standard))))
	for _, pkg := range slices.Sorted(maps.Keys(l.files)) {
		l.check(pkg)
	}
	return l
}

// importStandard asks the go command once for all packages, where exportData would start it for each.
func importStandard(t *testing.T, set *token.FileSet, names []string) map[string]*types.Package {
	listed, err := exec.Command("go", append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, names...)...).Output()
	require.NoError(t, err)
	files := make(map[string]string)
	for line := range strings.Lines(string(listed)) {
		name, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[name] = file
	}
	compiled := importer.ForCompiler(set, "gc", func(name string) (io.ReadCloser, error) { return os.Open(files[name]) })
	packages := make(map[string]*types.Package)
	for _, name := range names {
		packages[name], err = compiled.Import(name)
		require.NoError(t, err)
	}
	return packages
}

func TestRawReadsAreFound(t *testing.T) {
	const api = `package provisioning
		import "iter"
		type ManagedNode struct{ Attempt, Record, Retry, Pending, Intent int }
		type Controller struct{}
		func (Controller) Nodes() iter.Seq[ManagedNode]
		func (Controller) Memos(string)`
	const tenant = `package pool
		import ("example.com/sdk"; p "` + module + `")
		type wrapped struct{ *p.ManagedNode }
		type other struct{ Record int }
		func (*other) direct(n p.ManagedNode) { _ = n.Intent }
		func embedded(w wrapped) { _ = w.Retry }
		func iterated(c p.Controller) { for n := range c.Nodes() { _ = n.Record } }
		func passedOn(n p.ManagedNode) { sdk.Call(func() { _ = n.Pending }) }
		func foreign(c p.Controller) { c.Memos("agents-quiet/" + "ci") }
		const prefix = "reserve/"
		func harmless(c p.Controller, n p.ManagedNode, o other) { _, _ = n.Attempt, o.Record; sdk.Meter.Record(); c.Memos("pool/") }`
	tree := make(fstest.MapFS)
	for name, source := range map[string]string{
		"api.go": api, "pool/pool.go": tenant, "etcd/etcd.go": `package etcd; const key = "members/"`,
		"pool/pool_test.go": tenant, "pool/pooltest/kit.go": tenant, "status/page.go": tenant,
	} {
		tree[name] = &fstest.MapFile{Data: []byte(source)}
	}
	assert.Equal(t, []string{
		"pool embedded reads a node",
		"pool foreign names the memos of agents",
		"pool iterated reads a node",
		"pool other.direct reads a node",
		"pool passedOn reads a node",
		"pool prefix names the memos of internal/scaling/reserve",
	}, slices.Sorted(maps.Keys(rawReads(t, tree))))
}

// The reading of a node is below all tenants and what they share, so each of them can use it, and it cannot take their side.
func TestLayersOfTenants(t *testing.T) {
	lowestFirst := [][]string{{"internal/core/lifecycle", "internal/scaling/registration"}, {"internal/scaling/reserve"}, {"internal/scaling/sizing"}, {"pool", "agents", "members"}}
	for i, layer := range lowestFirst {
		for _, dir := range layer {
			pkg, err := build.ImportDir(filepath.Join(root, dir), 0)
			require.NoError(t, err)
			for _, higher := range slices.Concat(lowestFirst[i+1:]...) {
				assert.NotContains(t, pkg.Imports, path.Join(module, higher), dir)
			}
		}
	}
}

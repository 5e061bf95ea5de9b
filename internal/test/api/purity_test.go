package api

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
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

	"github.com/stretchr/testify/require"
)

// pureRooms returns the files whose functions depend only on their arguments: those of
// the model, the pass and the kinds of members. That makes it possible to repeat, replay and explain a pass (G1).
func pureRooms(t *testing.T) []string {
	all, err := filepath.Glob("*.go")
	require.NoError(t, err)
	others := regexp.MustCompile(`_test\.go$|^(backend|executor\.go|config|store|event_journal|event_log|driver|controller)`)
	kinds, err := filepath.Glob("members/internal/*/*.go")
	require.NoError(t, err)
	require.NotEmpty(t, kinds)
	return append(slices.DeleteFunc(append(all, kinds...), others.MatchString), "internal/core/fit/fit.go", "internal/format/codec/codec.go", "internal/core/pacer/pacer.go", "internal/core/ration/ration.go",
		"internal/core/units/instant.go", "internal/core/units/money.go", "internal/core/spend/spend.go", "internal/core/availability/availability.go",
		"internal/core/tag/tag.go", "internal/core/slotset/pairs.go", "internal/core/slotset/set.go", "internal/supervise/exits/exits.go",
		"internal/core/hearing/cluster.go", "internal/core/hearing/evidence.go", "internal/core/hearing/outage.go", "internal/core/hearing/witness.go",
		"internal/conditions/wording/wording.go",
		"internal/conditions/assess/derive.go", "internal/conditions/assess/goal.go", "internal/conditions/assess/obstacle.go", "internal/conditions/assess/memory.go",
		"internal/conditions/assess/waits.go", "internal/conditions/assess/alarms.go", "internal/conditions/assess/pause.go")
}

// typeImports are the packages that a pure file imports only to name a type.
var typeImports = map[string]string{
	"state_export.go": "io", // the caller's Writer
}

func TestPureRooms(t *testing.T) {
	t.Chdir(root)
	for _, room := range pureRooms(t) {
		t.Run(room, func(t *testing.T) {
			source, err := os.ReadFile(room)
			require.NoError(t, err)
			found, err := impurities(room, source)
			require.NoError(t, err)
			require.Empty(t, slices.DeleteFunc(found, func(fault string) bool {
				return strings.HasSuffix(fault, "imports "+typeImports[room])
			}))
		})
	}
}

// impureImports are the packages that pure files may not import, including those below
// them.
var impureImports = []string{"context", "sync", "os", "io", "net", "log", "math/rand", "crypto/rand", "runtime", "unsafe", "syscall", "testing"}

// impureNames are the names that pure files may not use from other packages.
var impureNames = map[string][]string{
	"time": {"Now", "Since", "Until", "After", "Sleep", "NewTimer", "NewTicker", "Tick", "AfterFunc", "Local", "LoadLocation"},
	"fmt":  {"Print", "Printf", "Println", "Scan", "Scanf", "Scanln"},
}

// impurities lists what a pure file may not do: use a clock, randomness, a context, I/O
// or a log, or start goroutines.
func impurities(name string, source []byte) ([]string, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var found []string
	report := func(node ast.Node, what string) {
		found = append(found, fmt.Sprintf("%v: %s", files.Position(node.Pos()), what))
	}
	imported := make(map[string]string) // local name to path
	for _, spec := range file.Imports {
		target, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return nil, err
		}
		for _, refused := range impureImports {
			if target == refused || strings.HasPrefix(target, refused+"/") {
				report(spec, "imports "+target)
			}
		}
		local := path.Base(target)
		if spec.Name != nil {
			local = spec.Name.Name
		}
		if local == "." {
			report(spec, "imports "+target+" without a name") // its names would look like our own
		}
		imported[local] = target
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.SelectorExpr: // also without a call, because a clock may be passed on
			if local, ok := n.X.(*ast.Ident); ok && slices.Contains(impureNames[imported[local.Name]], n.Sel.Name) {
				report(n, "uses "+imported[local.Name]+"."+n.Sel.Name)
			}
		case *ast.CallExpr:
			if builtin, ok := n.Fun.(*ast.Ident); ok && (builtin.Name == "print" || builtin.Name == "println") {
				report(n, "calls "+builtin.Name)
			}
		case *ast.GoStmt:
			report(n, "starts a goroutine")
		case *ast.SelectStmt:
			report(n, "selects")
		case *ast.ChanType:
			report(n, "has a channel")
		case *ast.SendStmt:
			report(n, "sends")
		case *ast.UnaryExpr:
			if n.Op == token.ARROW {
				report(n, "receives")
			}
		}
		return true
	})
	return found, nil
}

func TestImpuritiesAreFound(t *testing.T) {
	for _, c := range []struct {
		why, source string
		want        []string
	}{
		{"pure", `import ("time"; "fmt"; "maps"); func f(now time.Time) string { return fmt.Sprint(now.Add(time.Second).After(now)) }`, nil},
		{"a method of that name is no clock", `func f(a, b interface{ After(any) bool }) bool { return a.After(b) }`, nil},
		{"words are not deeds", "// go func() { time.Now() }\nconst x = `select {} <-c`", nil},
		{"near names", `import ("iter"; "logic"; "network/x"; "syncs")`, nil},

		{"context", `import "context"`, []string{"imports context"}},
		{"under another name", `import c "context"`, []string{"imports context"}},
		{"blank", `import _ "os"`, []string{"imports os"}},
		{"every one", `import ("sync"; "os"; "io"; "net"; "log"; "log/slog"; "math/rand"; "crypto/rand"; "runtime"; "unsafe")`, []string{
			"imports sync", "imports os", "imports io", "imports net", "imports log", "imports log/slog",
			"imports math/rand", "imports crypto/rand", "imports runtime", "imports unsafe"}},
		{"what lies below", `import ("sync/atomic"; "math/rand/v2"; "io/fs"; "os/exec"; "net/http"; "runtime/debug")`, []string{
			"imports sync/atomic", "imports math/rand/v2", "imports io/fs", "imports os/exec", "imports net/http", "imports runtime/debug"}},
		{"no name", `import . "time"; var x = Now()`, []string{"imports time without a name"}},

		{"clock", `import "time"; var x = time.Now()`, []string{"uses time.Now"}},
		{"clock under another name", `import t "time"; var x = t.Now()`, []string{"uses time.Now"}},
		{"clock handed on", `import "time"; var clock = time.Now`, []string{"uses time.Now"}},
		{"every clock", `import "time"; func f(d time.Duration, t time.Time) {
			time.Since(t); time.Until(t); time.After(d); time.Sleep(d); time.NewTimer(d); time.NewTicker(d); time.Tick(d); time.AfterFunc(d, nil) }`, []string{
			"uses time.Since", "uses time.Until", "uses time.After", "uses time.Sleep", "uses time.NewTimer", "uses time.NewTicker", "uses time.Tick", "uses time.AfterFunc"}},
		{"output", `import "fmt"; func f() { fmt.Println(1); println(2) }`, []string{"uses fmt.Println", "calls println"}},

		{"goroutine", `func f() { go f() }`, []string{"starts a goroutine"}},
		{"deep inside", `var f = func() { for { if true { defer func() { go func() {}() }() } } }`, []string{"starts a goroutine"}},
		{"channel type", `type t struct{ c chan int }`, []string{"has a channel"}},
		{"one-way channel", `func f(c <-chan int) {}`, []string{"has a channel"}},
		{"made", `func f() { _ = make(chan int) }`, []string{"has a channel"}},
		{"sent to", `func f(c T) { c <- 1 }`, []string{"sends"}},
		{"received from", `func f(c T) { <-c }`, []string{"receives"}},
		{"select", `func f() { select {} }`, []string{"selects"}},
	} {
		found, err := impurities("x.go", []byte("package x\n"+c.source))
		require.NoError(t, err, c.why)
		var got []string
		for _, line := range found {
			place, what, _ := strings.Cut(line, ": ")
			require.Regexp(t, `^x\.go:\d+:\d+$`, place)
			got = append(got, what)
		}
		require.Equal(t, c.want, got, c.why)
	}
	_, err := impurities("x.go", []byte("package x; func {"))
	require.Error(t, err, "what cannot be read is not pure")
}

const modulePath = "github.com/swactor/provisioning"

// The public packages of the root module import only the standard library.
func TestOnlyTheStandardLibrary(t *testing.T) {
	t.Chdir(root)
	listed, err := exec.Command("go", "list", "./...").Output()
	require.NoError(t, err)
	var checked []string
	for _, pkg := range strings.Fields(string(listed)) {
		dir := path.Join(".", strings.TrimPrefix(pkg, modulePath))
		if parts := strings.Split(dir, "/"); parts[0] == "examples" || slices.Contains(parts, "internal") {
			continue
		}
		found, err := foreignImports(os.DirFS("."), dir)
		require.NoError(t, err)
		require.Empty(t, found, dir)
		checked = append(checked, dir)
	}
	require.Subset(t, checked, []string{".", "fakebackend/faulty", "pool"})
}

// foreignImports lists the imports of the package in dir that are neither standard nor
// ours, including those of our packages that it imports. It ignores tests and includes
// the files of every platform.
func foreignImports(root fs.FS, dir string) ([]string, error) {
	var found []string
	seen := map[string]bool{dir: true}
	for queue := []string{dir}; len(queue) > 0; queue = queue[1:] {
		sources, err := fs.Glob(root, path.Join(queue[0], "*.go"))
		if err != nil {
			return nil, err
		}
		sources = slices.DeleteFunc(sources, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
		if len(sources) == 0 {
			return nil, fmt.Errorf("%s holds no package", queue[0])
		}
		for _, name := range sources {
			text, err := fs.ReadFile(root, name)
			if err != nil {
				return nil, err
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
			if err != nil {
				return nil, err
			}
			for _, spec := range file.Imports {
				target, err := strconv.Unquote(spec.Path.Value)
				if err != nil {
					return nil, err
				}
				first, _, _ := strings.Cut(target, "/")
				switch ours, inside := strings.CutPrefix(target+"/", modulePath+"/"); {
				case inside:
					if next := path.Clean(ours); !seen[next] {
						seen[next] = true
						queue = append(queue, next)
					}
				case strings.Contains(first, ".") || target == "C": // a standard path has no dot in front
					found = append(found, name+" imports "+target)
				}
			}
		}
	}
	return found, nil
}

func TestForeignImportsAreFound(t *testing.T) {
	file := func(source string) *fstest.MapFile { return &fstest.MapFile{Data: []byte("package x\n" + source)} }
	root := fstest.MapFS{
		"good.go":      file(`import ("fmt"; "go/ast"; "` + modulePath + `/internal/heap")`),
		"good_test.go": file(`import "github.com/stretchr/testify/require"`),
		"bad/bad.go":   file(`import ("C"; "golang.org/x/exp/maps"; "` + modulePath + `"; _ "` + modulePath + `-contrib")`),
		// These files are for another platform, or imported by another package.
		"internal/heap/heap.go":         file(`import "` + modulePath + `/internal/deep"`),
		"internal/deep/deep.go":         file(``),
		"reach/reach.go":                file(`import "` + modulePath + `/internal/reached"`),
		"internal/reached/x_windows.go": file(`import "github.com/x/y"`),
		"lost/lost.go":                  file(`import "` + modulePath + `/nowhere"`),
		"broken/broken.go":              file(`import`),
		"tests/only_test.go":            file(``),
	}
	for dir, want := range map[string][]string{
		".":     nil,
		"bad":   {"bad/bad.go imports C", "bad/bad.go imports golang.org/x/exp/maps", "bad/bad.go imports " + modulePath + "-contrib"},
		"reach": {"internal/reached/x_windows.go imports github.com/x/y"},
	} {
		found, err := foreignImports(root, dir)
		require.NoError(t, err)
		require.Equal(t, want, found, dir)
	}
	for _, dir := range []string{"lost", "broken", "tests", "absent"} {
		_, err := foreignImports(root, dir)
		require.Error(t, err, dir)
	}
}

package api

import (
	"archive/zip"
	"bytes"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// releasedTypes has the name of the latest release, and then a line for each of its types with its hooks.
const releasedTypes = "testdata/released-types.txt"

var (
	// A hook is a method that the standard library or a common encoder looks for at run time.
	hook = regexp.MustCompile(`^((Marshal|Unmarshal|Gob)\w+|Append(Text|Binary)|IsZero|String|GoString|Format|LogValue|` +
		`Error|Is|As|Unwrap|Timeout|Temporary|Scan|Value|WriteTo|ReadFrom)$`)
	notImportable = regexp.MustCompile(`/(internal|examples|cmd)(/|$)`)
)

// apidiff takes a new method for compatible. But a new MarshalJSON changes what programs store, and even drops the
// other fields of a struct that embeds the type. Add a function or a new type instead.
func TestReleasedTypesGetNoNewHooks(t *testing.T) {
	list, err := os.ReadFile("../compat/releases")
	require.NoError(t, err)
	releases := strings.Fields(string(list))
	latest := releases[len(releases)-1]
	if *update {
		recordTypesOf(t, latest)
	}
	text, err := os.ReadFile(releasedTypes)
	require.NoError(t, err)
	recorded, lines, _ := strings.Cut(string(text), "\n")
	require.Equal(t, latest, recorded, "There is a new release, so run make api.")
	assert.Empty(t, newHooks(lines, hooksOf(t, os.DirFS(root))), "These methods change how programs print or encode a released type.")
}

// recordTypesOf reads the git history, so make api cannot accept a new hook.
func recordTypesOf(t *testing.T, release string) {
	archive, err := exec.Command("git", "-C", root, "archive", "--format=zip", "-0", release).Output()
	require.NoError(t, err)
	tree, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	require.NoError(t, err)
	hooks, lines := hooksOf(t, tree), []string{release}
	for _, name := range slices.Sorted(maps.Keys(hooks)) {
		lines = append(lines, strings.Join(append([]string{name}, hooks[name]...), " "))
	}
	require.NoError(t, os.WriteFile(releasedTypes, []byte(strings.Join(lines, "\n")+"\n"), 0o666))
}

// hooksOf returns the hooks of each exported type, including promoted ones. A star marks those that only a pointer has.
func hooksOf(t *testing.T, tree fs.FS) map[string][]string {
	l, hooks := loadTree(t, tree), make(map[string][]string)
	for path := range l.files {
		if notImportable.MatchString(path) {
			continue
		}
		pkg := l.check(path)
		for _, name := range pkg.Scope().Names() {
			if declared, ok := pkg.Scope().Lookup(name).(*types.TypeName); ok && declared.Exported() {
				hooks[pkg.Name()+"."+name] = hooksOfType(declared.Type())
			}
		}
	}
	return hooks
}

func hooksOfType(typ types.Type) (hooks []string) {
	for method := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		switch name := method.Obj().Name(); {
		case !hook.MatchString(name):
		case types.NewMethodSet(typ).Lookup(nil, name) == nil:
			hooks = append(hooks, "*"+name)
		default:
			hooks = append(hooks, name)
		}
	}
	return hooks
}

func newHooks(released string, hooks map[string][]string) (added []string) {
	for line := range strings.Lines(released) {
		words := strings.Fields(line)
		for _, name := range hooks[words[0]] {
			if !slices.Contains(words[1:], name) {
				added = append(added, words[0]+" "+name)
			}
		}
	}
	return added
}

func TestNewHooksAreFound(t *testing.T) {
	const source = `package p
		import "time"
		type (Direct int; Promoted struct{ time.Duration }; Widened int; Kept struct{ Error string }; New int)
		func (*Direct) UnmarshalJSON([]byte) error
		func (Widened) String() string
		func (Kept) String() string
		func (Kept) Describe() string
		func (New) String() string`
	hooks := hooksOf(t, fstest.MapFS{"p.go": {Data: []byte(source)}})
	assert.Equal(t, []string{"p.Direct *UnmarshalJSON", "p.Promoted String", "p.Widened String"},
		newHooks("p.Direct\np.Promoted\np.Widened *String\np.Kept String\n", hooks))
}

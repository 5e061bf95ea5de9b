package api

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// layers match the file names of the root package, lowest first. A file that matches
// no later entry belongs to the model.
var layers = []*regexp.Regexp{
	regexp.MustCompile(``),
	regexp.MustCompile(`^(backend|executor\.go|config|store|event_journal|event_log)`),
	regexp.MustCompile(`^pass`),
	regexp.MustCompile(`^driver`),
	regexp.MustCompile(`^controller`),
}

func layerOf(file string) int {
	layer := len(layers) - 1
	for !layers[layer].MatchString(file) {
		layer--
	}
	return layer
}

// exportData asks the go command for a compiled package. The default importers need
// GOROOT, which a test built with -trimpath does not know.
func exportData(path string) (io.ReadCloser, error) {
	file, err := exec.Command("go", "list", "-export", "-f", "{{.Export}}", path).Output()
	if err != nil {
		return nil, err
	}
	return os.Open(strings.TrimSpace(string(file)))
}

// No file uses a name that a file of a higher layer declares.
func TestLayers(t *testing.T) {
	dir, err := build.ImportDir(root, 0)
	require.NoError(t, err)
	set := token.NewFileSet()
	var files []*ast.File
	for _, name := range dir.GoFiles {
		file, err := parser.ParseFile(set, filepath.Join(root, name), nil, 0)
		require.NoError(t, err)
		files = append(files, file)
	}
	info := &types.Info{Uses: make(map[*ast.Ident]types.Object)}
	config := types.Config{Importer: importer.ForCompiler(set, "gc", exportData)}
	pkg, err := config.Check(dir.Name, set, files, info)
	require.NoError(t, err)
	fileOf := func(pos token.Pos) string { return filepath.Base(set.Position(pos).Filename) }
	for use, object := range info.Uses {
		if object.Pkg() == pkg && layerOf(fileOf(object.Pos())) > layerOf(fileOf(use.Pos())) {
			t.Errorf("%v uses %s of %s, which is in a higher layer", set.Position(use.Pos()), use.Name, fileOf(object.Pos()))
		}
	}
}

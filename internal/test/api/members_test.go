package api

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// lowerRooms says which of the packages below members each of them may import. A new kind needs a line here.
var lowerRooms = map[string][]string{
	"clock":     {},
	"machine":   {"clock"},
	"group":     {"clock", "machine", "permit"},
	"grouptest": {"machine", "group"},
	"permit":    {},
	"quorum":    {"clock", "machine", "permit", "group"},
	"gang":      {"clock", "machine", "group"},
	"task":      {"clock", "machine", "group", "gang"},
}

// effects are the types of the root package through which a pure package could read or change the world.
var effects = []string{"Controller", "ClusterDriver", "Store", "EffectBackend", "Checker", "Follower"}

func TestLayersOfMembers(t *testing.T) {
	t.Chdir(filepath.Join(root, "members/internal"))
	rooms, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Len(t, rooms, len(lowerRooms))
	for room, lower := range lowerRooms {
		pkg, err := build.ImportDir(room, 0)
		require.NoError(t, err)
		for _, imported := range pkg.Imports {
			if strings.HasPrefix(imported, modulePath+"/members") {
				assert.Contains(t, lower, path.Base(imported), "an import of %s", room)
			}
		}
		for _, name := range pkg.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(room, name), nil, 0)
			require.NoError(t, err)
			for node := range ast.Preorder(file) {
				if use, is := node.(*ast.SelectorExpr); is {
					assert.NotContains(t, effects, use.Sel.Name, "a name in %s/%s", room, name)
				}
			}
		}
	}
}

// Package doccheck checks what readers of a fleet program see first: its README
// and its backend.
//
// Deprecated: The examples no longer use it. It remains for programs that import it.
package doccheck

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// ShapeFields checks that README.md names every field of the shape file.
func ShapeFields(t *testing.T) {
	text, err := os.ReadFile("README.md")
	require.NoError(t, err)
	var walk func(reflect.Type, string)
	walk = func(typ reflect.Type, prefix string) {
		for i := range typ.NumField() {
			field := typ.Field(i)
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			switch {
			case prefix+name == "runId": // not allowed in a file
			case field.Type.Kind() == reflect.Struct:
				walk(field.Type, prefix+name+".")
			default:
				require.Contains(t, string(text), "`"+prefix+name+"`")
			}
		}
	}
	walk(reflect.TypeFor[provisioning.NodeGroupSpec](), "")
}

// Backend checks that a backend can be read as a tutorial. Its methods are in its
// backend.go or in sshboot. Each is shorter than 60 lines, and the comments
// name every rule of the contract.
func Backend(t *testing.T) {
	const tooLong = 60
	fset := token.NewFileSet()
	lines := make(map[string]int)
	comments := ""
	const sshboot = "../../../../contrib/sshboot/"
	for _, name := range []string{sshboot + "backend.go", sshboot + "endpoint.go", sshboot + "permit.go", "backend.go"} {
		file, err := parser.ParseFile(fset, name, nil, parser.ParseComments)
		require.NoError(t, err)
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil {
				lines[f.Name.Name] = fset.Position(f.End()).Line - fset.Position(f.Pos()).Line + 1
			}
		}
		for _, c := range file.Comments {
			comments += c.Text()
		}
	}
	contract := reflect.TypeFor[provisioning.EffectBackend]()
	require.Equal(t, 6, contract.NumMethod())
	for method := range contract.Methods() {
		require.Contains(t, lines, method.Name)
		require.Less(t, lines[method.Name], tooLong, method.Name)
	}
	for rule := 1; rule <= 13; rule++ {
		require.Regexp(t, fmt.Sprintf(`\bB%d\b`, rule), comments)
	}
}

package config

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExamples(t *testing.T) {
	paths, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		f, err := Read(path)
		require.NoError(t, err)
		if len(f.Groups) == 1 {
			require.LessOrEqual(t, bytes.Count(f.Text, []byte("\n")), 20, path)
		}
	}
}

func reference(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/provisiond-file.md")
	require.NoError(t, err)
	return string(text)
}

// The first example of the reference is a whole file. The others replace its groups.
func TestExamplesOfTheReference(t *testing.T) {
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(reference(t), -1)
	require.Greater(t, len(blocks), 1)
	first := blocks[0][1]
	parsed(t, first)
	before, _, _ := strings.Cut(first, "groups:")
	for _, block := range blocks[1:] {
		parsed(t, before+block[1])
	}
	_, err := Parse([]byte(strings.Replace(first, "billedPer", "billedPre", 1)), "provisiond.yaml")
	require.Error(t, err)
	require.Contains(t, reference(t), "\n"+err.Error()+"\n")
}

func TestReferenceHasEveryKey(t *testing.T) {
	text := reference(t)
	var walk func(reflect.Type)
	walk = func(keys reflect.Type) {
		if kind := keys.Kind(); kind == reflect.Pointer || kind == reflect.Map {
			walk(keys.Elem())
		}
		if keys.Kind() != reflect.Struct || keys.PkgPath() == "github.com/swactor/provisioning" {
			return
		}
		for field := range keys.Fields() {
			if key := field.Tag.Get("json"); key != "" {
				require.True(t, regexp.MustCompile("[`.]"+key+"[`.]").MatchString(text), key)
			}
			walk(field.Type)
		}
	}
	walk(reflect.TypeFor[fileKeys]())
	walk(reflect.TypeFor[periodKeys]())
}

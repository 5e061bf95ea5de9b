package config

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// settingLine matches a line that is not a comment.
var settingLine = regexp.MustCompile(`(?m)^ *[^ #\n]`)

func TestExamples(t *testing.T) {
	paths, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		f, err := Read(path)
		require.NoError(t, err)
		require.Equal(t, newestVersion, f.version, path)
		require.True(t, f.RequireSetup, path)
		if len(f.Groups) == 1 {
			require.LessOrEqual(t, len(settingLine.FindAll(f.Text, -1)), 20, path)
		}
	}
}

func manualPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/" + name)
	require.NoError(t, err)
	return string(text)
}

// yamlBlocks returns the examples of a page, without the indentation that they have in a list.
func yamlBlocks(page string) (blocks []string) {
	for _, found := range regexp.MustCompile("(?s)( *)```yaml\n(.*?) *```").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, regexp.MustCompile("(?m)^"+found[1]).ReplaceAllString(found[2], ""))
	}
	return blocks
}

func TestTheExampleOfSwitchoverIsAWholeFile(t *testing.T) {
	blocks := yamlBlocks(manualPage(t, "switchover.md"))
	require.Len(t, blocks, 1)
	require.True(t, parsed(t, blocks[0]).Group("db").HasSwitchover())
}

// An example is a whole file, or replaces the groups of the last whole file on its page.
func TestExamplesOfTheManual(t *testing.T) {
	for _, name := range []string{"reference.md", "slurm.md", "ci.md", "members.md", "tasks.md"} {
		blocks, before := yamlBlocks(manualPage(t, name)), ""
		require.Greater(t, len(blocks), 1, name)
		for _, block := range blocks {
			if strings.HasPrefix(block, "groups:") {
				block = before + block
			}
			require.Equal(t, newestVersion, parsed(t, block).version, block)
			before, _, _ = strings.Cut(block, "groups:")
		}
	}
}

// The README says that "init head-and-workers" writes the file that it shows.
func TestExampleOfTheReadme(t *testing.T) {
	example, err := os.ReadFile("../../examples/head-and-workers.yaml")
	require.NoError(t, err)
	comments := regexp.MustCompile(`(?m)^ *#.*\n| +#.*`)
	shown := yamlBlocks(manualPage(t, "../README.md"))[0]
	require.Equal(t, comments.ReplaceAllString(string(example), ""), comments.ReplaceAllString(shown, ""))
}

func TestMistakeOfTheManual(t *testing.T) {
	page := manualPage(t, "reference.md")
	_, err := Parse([]byte(strings.Replace(yamlBlocks(page)[0], "billedPer", "billedPre", 1)), "provisiond.yaml")
	require.Error(t, err)
	require.Contains(t, page, "\n"+err.Error()+"\n")
}

func TestReferenceHasEveryKey(t *testing.T) {
	text := manualPage(t, "reference.md")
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

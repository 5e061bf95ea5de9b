package api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	vocabularyFile = "internal/conditions/wording/wording.go"
	commandsFile   = "cmd/provisiond/internal/cli/commands.go"
)

// The author of a Go service has none of provisiond's commands and keys. So a message of the library has to get such a name from
// package wording, which knows the function or the field too.
func TestOnlyTheVocabularyNamesProvisiond(t *testing.T) {
	found, err := provisiondInMessages(os.DirFS(root))
	require.NoError(t, err)
	for _, place := range slices.Sorted(maps.Keys(found)) {
		if !slices.Contains(mayNameKeys, place) {
			t.Errorf("%s: use package wording for %q", place, found[place])
		}
	}
	for _, place := range mayNameKeys {
		assert.Contains(t, found, place, "it names no key any more, so remove it from mayNameKeys")
	}
}

// mayNameKeys has a file and a declaration in it.
var mayNameKeys = []string{
	// This text is stored with a node, and becomes a part of the result of a task.
	"phonehome/node.go delay",
	// Only a scaler says this, and a manager has no scalers.
	"agents/nameless.go namelessErr",
}

func TestTheVocabularyNamesWhatExists(t *testing.T) {
	tree := os.DirFS(root)
	var api string
	for _, pkg := range []string{"provisioning", "members", "clusters"} {
		text, err := fs.ReadFile(tree, "testdata/api/"+pkg+".txt")
		require.NoError(t, err)
		api += string(text)
	}
	commands, err := submatchesIn(tree, commandsFile, commandName)
	require.NoError(t, err)
	source, err := fs.ReadFile(tree, vocabularyFile)
	require.NoError(t, err)

	entries := regexp.MustCompile(`(Setting|Action)\{"([\w.]+)[^"]*", "(\w+)\.(\w+)"\}`).FindAllStringSubmatch(string(source), -1)
	require.NotEmpty(t, entries)
	for _, entry := range entries {
		kind, word, owner, name := entry[1], entry[2], entry[3], entry[4]
		declaration := `(?m)^type ` + owner + ` struct \{\n(\t.*\n)*?\t` + name + ` `
		if kind == "Action" {
			assert.Contains(t, commands, word)
			declaration = `(?m)^func (\(\w+ \*` + owner + `\) )?` + name + `\(`
		}
		assert.True(t, regexp.MustCompile(declaration).MatchString(api), "%s.%s is not exported", owner, name)
	}
}

var (
	commandName = regexp.MustCompile(`\bName: +"(\w+)",\n`)
	// settingKey leaves out the keys that are plain words too, such as collect.
	settingKey = regexp.MustCompile(`Setting\{"([a-z.]+[A-Z]\w*)"`)
)

func submatchesIn(tree fs.FS, file string, pattern *regexp.Regexp) (all []string, err error) {
	source, err := fs.ReadFile(tree, file)
	for _, match := range pattern.FindAllStringSubmatch(string(source), -1) {
		all = append(all, match[1])
	}
	return all, err
}

// provisiondInMessages returns the commands and keys of provisiond in the library's strings, by their file and declaration. A
// command counts if it follows the word provisiond or a quotation mark, because "retry the group" is plain English.
func provisiondInMessages(tree fs.FS) (map[string][]string, error) {
	commands, err := submatchesIn(tree, commandsFile, commandName)
	if err != nil {
		return nil, err
	}
	keys, err := submatchesIn(tree, vocabularyFile, settingKey)
	if err != nil {
		return nil, err
	}
	pattern := regexp.MustCompile(`(provisiond |(^|\s)["'` + "`" + `])(` + strings.Join(commands, "|") + `)\b|\b(` + strings.Join(keys, "|") + `)\b`)

	found := make(map[string][]string)
	note := func(place, text string) {
		if name := pattern.FindString(text); name != "" && strings.Contains(text, " ") {
			found[place] = append(found[place], strings.TrimSpace(name))
		}
	}
	err = fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (notProduct.MatchString(d.Name()) || name == "cmd/provisiond") {
			return fs.SkipDir
		}
		texts := textsIn[path.Ext(name)]
		if err != nil || texts == nil && path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || name == vocabularyFile {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		if texts != nil {
			for _, match := range texts.FindAllStringSubmatch(string(source), -1) {
				note(name, match[1]+match[2])
			}
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, 0)
		if err != nil {
			return err
		}
		ast.PreorderStack(file, nil, func(n ast.Node, around []ast.Node) bool {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				if text, _ := strconv.Unquote(literal.Value); !isData(literal, text, around) { // the parser has accepted it
					note(name+" "+declarationOf(around), text)
				}
			}
			return true
		})
		return nil
	})
	return found, err
}

func TestProvisiondInMessagesIsFound(t *testing.T) {
	for message, isFound := range map[string]bool{
		`"go on with \"retry %s\""`:     true,
		"`\"retry ` + group + `\"`":     true,
		`"run provisiond retry"`:        true,
		`"raise bootTimeout now"`:       true,
		`"correct it, or retry it"`:     false,
		`"it cannot collect its files"`: false,
	} {
		source := &fstest.MapFile{Data: []byte("package p\nvar text = " + message)}
		found, err := provisiondInMessages(fstest.MapFS{
			commandsFile:          {Data: []byte("Name: \"retry\",\n")},
			vocabularyFile:        {Data: []byte(`Setting{"bootTimeout", "A.B"}; Setting{"collect", "A.C"}`)},
			"cmd/provisiond/p.go": source,
			"members/p.go":        source,
		})
		require.NoError(t, err)
		assert.Equal(t, isFound, len(found["members/p.go text"]) > 0, message)
		assert.NotContains(t, found, "cmd/provisiond/p.go text")
	}
}

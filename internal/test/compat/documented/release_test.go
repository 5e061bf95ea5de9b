//go:build linux

// This file freezes the docs of a release, and reads them again.

package documented

import (
	"archive/zip"
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

var freeze = flag.String("freeze", "", "replace the frozen docs with those of the release in this `directory`")

// docs holds the files of a release that its users read or copy, by their paths in the repository.
type docs fstest.MapFS

var (
	// shownFile matches the files to freeze, apart from those that omittedFile matches too.
	shownFile = regexp.MustCompile(`^(` + strings.Join([]string{
		`(docs/.*|(contrib/.*)?README)\.md`,
		`(.*/)?example(_\w+)?_test\.go`,
		`service/manual_test\.go`, // which the manual offers for copying
		`status/status\.go`,       // whose comment has the routes of the page
		`examples/.*`,
		`cmd/provisiond/(examples/.*|internal/cli/init\.yaml)`,
		`testdata/api/.*`,
	}, "|") + `)$`)

	omittedFile = regexp.MustCompile(`^(` + strings.Join([]string{
		`docs/(CONTRIBUTING|upgrade)\.md`,          // They are about the repository, and about other releases.
		`contrib/(azure|gce|openstack|vsphere)/.*`, // Their SDKs take minutes to compile, so only their API is compared.
		`(internal|examples/replay)/.*`,            // Users cannot import internal packages, as replay does.
	}, "|") + `)$`)
)

func isFrozen(name string) bool {
	isTestOfExample := strings.HasPrefix(name, "examples/") && path.Dir(name) != "examples/recipes" &&
		(strings.HasSuffix(name, "_test.go") || strings.Contains(name, "/testdata/"))
	return shownFile.MatchString(name) && !omittedFile.MatchString(name) && !isTestOfExample
}

func TestFreeze(t *testing.T) {
	if *freeze == "" {
		t.Skip("needs -freeze")
	}
	release := docs{}
	for _, name := range strings.Fields(mustRun(t, *freeze, "git", "ls-files")) {
		if isFrozen(name) {
			release[name] = readFile(t, os.DirFS(*freeze), name)
		}
	}
	release[commandsFile] = &fstest.MapFile{Data: []byte(commandLines(t, release, buildProvisiond(t, *freeze))), Mode: 0o644}

	var archive bytes.Buffer
	writer := zip.NewWriter(&archive)
	require.NoError(t, writer.AddFS(fstest.MapFS(release)))
	require.NoError(t, writer.Close())

	earlier, err := filepath.Glob("testdata/*.zip")
	require.NoError(t, err)
	for _, file := range earlier {
		require.NoError(t, os.Remove(file))
	}
	commit := mustRun(t, *freeze, "git", "rev-parse", "HEAD")
	require.NoError(t, os.WriteFile("testdata/"+commit[:8]+".zip", archive.Bytes(), 0o644))
}

// lastRelease returns the name and the docs of the frozen release.
func lastRelease(t *testing.T) (string, docs) {
	files, err := filepath.Glob("testdata/*.zip")
	require.NoError(t, err)
	require.Len(t, files, 1)
	archive, err := zip.OpenReader(files[0])
	require.NoError(t, err)
	defer archive.Close()

	release := docs{}
	for _, file := range archive.File {
		if file.Mode().IsRegular() {
			release[file.Name] = readFile(t, archive, file.Name)
		}
	}
	return strings.TrimSuffix(filepath.Base(files[0]), ".zip"), release
}

// readFile drops the time of the file and the effect of the umask, so that freezing is reproducible.
func readFile(t *testing.T, tree fs.FS, name string) *fstest.MapFile {
	data, err := fs.ReadFile(tree, name)
	require.NoError(t, err)
	info, err := fs.Stat(tree, name)
	require.NoError(t, err)
	return &fstest.MapFile{Data: data, Mode: 0o644 | info.Mode()&0o100}
}

func (d docs) text(name string) string { return string(d[name].Data) }

// names returns the sorted paths that match a regular expression.
func (d docs) names(pattern string) []string {
	wanted := regexp.MustCompile(pattern)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d)), func(name string) bool { return !wanted.MatchString(name) })
}

// block is a fenced block of a page.
type block struct {
	page     string
	line     int
	language string
	mark     string // the comment above it, such as "example: ExampleController"
	text     string // without the indentation that it has in a list
}

func (b block) String() string { return fmt.Sprintf("%s:%d", b.page, b.line) }

var fencedBlock = regexp.MustCompile("(?m)(?:<!-- (.*) -->\n)?^( *)```(\\w*)\n((?s:.*?))^ *```$")

// blocks returns the blocks of all pages that are in one of the languages.
func (d docs) blocks(languages ...string) (blocks []block) {
	for _, page := range d.names(`\.md$`) {
		text := d.text(page)
		for _, at := range fencedBlock.FindAllStringIndex(text, -1) {
			match := fencedBlock.FindStringSubmatch(text[at[0]:at[1]])
			if slices.Contains(languages, match[3]) {
				blocks = append(blocks, block{
					page: page, line: 1 + strings.Count(text[:at[0]], "\n"), language: match[3], mark: match[1],
					text: regexp.MustCompile("(?m)^"+match[2]).ReplaceAllString(match[4], ""),
				})
			}
		}
	}
	return blocks
}

package config

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func inUTF16(order binary.AppendByteOrder) func(string) string {
	return func(text string) string {
		var encoded []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"))) {
			encoded = order.AppendUint16(encoded, unit)
		}
		return string(encoded)
	}
}

var waysToSave = map[string]func(string) string{
	"CRLF":                          strings.NewReplacer("\n", "\r\n").Replace,
	"CR":                            strings.NewReplacer("\n", "\r").Replace,
	"byte order mark":               func(text string) string { return "\ufeff" + text },
	"UTF-16LE":                      inUTF16(binary.LittleEndian),
	"UTF-16BE":                      inUTF16(binary.BigEndian),
	"Windows-1252":                  func(text string) string { return "# 5 \x80 f\xfcr alle\n" + text },
	"a mark, and then Windows-1252": func(text string) string { return "\ufeff# f\xfcr alle\n" + text },
	"no final newline":              strings.TrimSpace,
	"final blanks":                  func(text string) string { return text + "\n  \n" },
	"document markers":              func(text string) string { return "---\n" + text + "...\n" },
}

const blockHead = head + "version: 3\ngroups:\n  w:\n    count: 1\n"

func TestAFileReadsTheSameHoweverItIsSaved(t *testing.T) {
	meaning := func(text string) string {
		f, err := Parse([]byte(text), "p.yaml")
		require.NoError(t, err)
		require.Empty(t, f.Notes())
		f.Text = nil
		all, err := json.Marshal(f)
		require.NoError(t, err)
		return string(all)
	}
	paths, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	for _, path := range append(paths, write(t, t.TempDir(), "block.yaml", blockHead+"    command: |\n      train \\\n        --fast\n      upload\n")) {
		text, err := ReadSmall(path)
		require.NoError(t, err)
		want := meaning(string(text))
		for way, save := range waysToSave {
			assert.Equal(t, want, meaning(save(string(text))), "%s with %s", path, way)
		}
	}
}

func TestTheStateOfABrokenFileIsFoundHoweverItIsSaved(t *testing.T) {
	for way, save := range waysToSave {
		state, err := FindState(write(t, t.TempDir(), "p.yaml", save("run: a\nstate: /srv\ngroups: {\n")))
		require.NoError(t, err, way)
		assert.Equal(t, "/srv", state, way)
	}
}

func TestTheEncodingOfAValueIsNotGuessed(t *testing.T) {
	_, err := Parse([]byte("# f\xfcr\n"+blockHead+"    command: [greet, J\xfcrgen]\n"), "p.yaml")
	assert.EqualError(t, err, "p.yaml:9: a character has an unknown encoding; save the file as plain text in UTF-8")
}

func TestAHiddenBlankIsFoundHoweverTheFileIsSaved(t *testing.T) {
	for way, save := range waysToSave {
		_, err := Parse([]byte(save(blockHead+"    command: train\u00a0--fast\n")), "p.yaml")
		assert.Regexp(t, "^p.yaml:[89]: the line has a no-break space", err, way)
	}
}

func TestAValueThatAnEditorWouldTidyStaysAndGetsANote(t *testing.T) {
	for rest, want := range map[string]struct{ key, script, variable string }{
		"    command: |\n      a \n      b\n":                         {key: "command", script: "a \nb"},
		"    command:\n    - sh\n    - -c\n    - |\n      a":          {key: "command", script: "a"},
		"    command: [sh, -c, a]  \n    env:\n      A: |\n        b": {key: "env.A", script: "a", variable: "b"},
	} {
		f := parsed(t, blockHead+rest)
		assert.Equal(t, want.script, f.Groups[0].Program.Command[2])
		assert.Equal(t, want.variable, f.Groups[0].Program.Env["A"])
		assert.Empty(t, f.Warnings())
		require.Len(t, f.Notes(), 1, rest)
		assert.Contains(t, f.Notes()[0].String(), "groups.w."+want.key+": would change if an editor")
	}
}

func TestAShippedScriptWithCRLFGetsAWarning(t *testing.T) {
	dir := t.TempDir()
	f, err := Read(write(t, dir, "p.yaml", blockHead+"    files: .\n    command: ./train.sh\n"))
	require.NoError(t, err)
	write(t, dir, "train.sh", "#!/usr/bin/env bash\ntrain\n")
	assert.Empty(t, f.Warnings())
	write(t, dir, "train.sh", "#!/usr/bin/env bash\r\ntrain\r\n")
	assert.Contains(t, fmt.Sprint(f.Warnings()), "has the line ends of Windows")
	write(t, dir, "train.sh", strings.Repeat("train\r\n", 100))
	assert.Contains(t, fmt.Sprint(f.Warnings()), "has the line ends of Windows", "it needs no #!")
	write(t, dir, "train.sh", "#!/usr/bin/perl -w\r\ntrain\r\n")
	assert.Empty(t, f.Warnings())
}

package config

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func wordsOf(t *testing.T, text string) []string {
	return parsed(t, head+fmt.Sprintf("groups: {g: {count: 1, command: %q}}", text)).Groups[0].Program.Command
}

// Specs have these words, so another result would replace machines.
func TestACommandAsAText(t *testing.T) {
	for _, simple := range []string{"serve", `serve --join "$HOSTS" ${X:-1} >log 2>&1`, `serve 'a; b' "c | d" e\;f`, "serve \\\n  -v # it's loud",
		`serve -j $(nproc) "$(cat "a b")" $((1 + N))`, `"$SWACTOR_FILES/serve" a=b c#d`} {
		assert.Equal(t, []string{"sh", "-ec", "exec " + simple}, wordsOf(t, simple+"\n"))
	}
	for _, script := range []string{"a; b", "a\nb", "a | b", "a && b", "a &", "(a)", "! a", "exec a", "exit 3", ". ./a", "A=b", "A=b cd c", "a `b`",
		"a <<E\nb\nE", "a # it's\nb # it's", `a "$(b '"')"; c "$(d '"')"`, `a '\'; b '\'`, "a \\\\\nb", "a 'open"} {
		assert.Equal(t, []string{"sh", "-ec", script}, wordsOf(t, script))
	}
}

func TestASimpleCommandTakesThePlaceOfItsShell(t *testing.T) {
	words := wordsOf(t, "# a comment\nA='b c' sh -c 'echo $$ $A'")
	cmd := exec.Command(words[0], words[1:]...)
	out, err := cmd.Output()
	require.NoError(t, err)
	assert.Equal(t, fmt.Sprintln(cmd.Process.Pid, "b c"), string(out))
}

// Stores have the digest, so another result would deploy their directories at the next start.
func TestTheDigestOfTheKeysOfAProgram(t *testing.T) {
	digestWith := func(keys string) string {
		return parsed(t, head+"version: 3\ngroups: {g: {count: 1, command: [a], files: app, "+keys+"}}").Groups[0].Program.Keys
	}
	const plain = "293c2afa7e354f6f"
	for _, keys := range []string{"", "shape: {image: b}", "inPlace: false", "env: {https_proxy: b}", "task: {outputs: b, maxDuration: 1h}"} {
		assert.Equal(t, plain, digestWith(keys), keys)
	}
	for _, keys := range []string{"setup: b", "ignore: [b]", "env: {A: b}", "healthCommand: b", "changeCommand: b"} {
		assert.NotEqual(t, plain, digestWith(keys), keys)
	}
}

func TestTheWarningsAboutAProgram(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "work.sh"), nil, 0o700))
	const quorum = "files: ., membership: quorum, healthCommand: ok, "
	for keys, want := range map[string]string{
		"command: sh work.sh":                                       `add "files: ."`,
		"command: sh work.sh, files: .":                             `^\[]$`,
		"command: a, setup: [./work.sh], files: app":                "within the directory that files names",
		"command: a, setup: [cd, $SWACTOR_FILES]":                   "no shell expands",
		"command: a, healthCommand: pgrep -f a":                     "may always pass",
		"command: a, task: {outputs: new/results, maxDuration: 1h}": `^\[]$`,
		"command: a, task: {outputs: work.sh, maxDuration: 1h}":     "cannot be written",
		quorum + "command: ./work.sh":                               `SWACTOR_FILES/work.sh`,
		quorum + `command: sh "$SWACTOR_FILES/work.sh"`:             `^\[]$`,
	} {
		f, err := Parse([]byte(head+"version: 3\ngroups: {g: {count: 1, "+keys+"}}"), filepath.Join(dir, "p.yaml"))
		require.NoError(t, err)
		assert.Regexp(t, want, fmt.Sprint(f.Warnings()), keys)
	}
}

package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func helpFor(t *testing.T, args ...string) string {
	r := read(t, args...)
	require.Zero(t, r.status, r.stderr)
	require.False(t, r.hasRun, "%q", args)
	for line := range strings.SplitSeq(r.stdout, "\n") {
		assert.LessOrEqual(t, len(line), 80, line)
	}
	return r.stdout
}

func TestEachCommandHasItsOwnHelp(t *testing.T) {
	overview := helpFor(t, "-h")
	assert.Equal(t, overview, helpFor(t, "help"))
	assert.Contains(t, overview, "COMMANDS:\n\n   Get started:\n     init ")
	for _, c := range read(t, "help").root.Commands {
		t.Run(c.Name, func(t *testing.T) {
			assert.Regexp(t, `\n +`+c.Name+`  +\w`, overview)
			help := helpFor(t, c.Name, "-h")
			assert.Equal(t, help, helpFor(t, "help", c.Name))
			assert.Equal(t, help, helpFor(t, "--help", c.Name))
			for _, f := range flagsOf(c) {
				assert.Regexp(t, `\n   -`+f.Names()[0]+`\b.*  \w`, help)
			}
			_, section, _ := strings.Cut(help, "Examples:\n")
			examples := regexp.MustCompile(`(?m)^     provisiond ([^#>]+)`).FindAllStringSubmatch(section, -1)
			assert.NotEmpty(t, examples)
			for _, example := range examples {
				r := read(t, words(t, example[1])...)
				assert.Zero(t, r.status, r.stderr)
				assert.Equal(t, c.Name, r.command)
			}
		})
	}
}

func TestTheHelpOfInitListsTheExamples(t *testing.T) {
	assert.Regexp(t, `(?s)NAME is one of:\n.*  etcd\n.*  task\n`, helpFor(t, "help", "init"))
}

func TestAQuestionRunsNoCommand(t *testing.T) {
	for line, want := range map[string]string{
		"teardown -yes -h":       "provisiond teardown - ",
		"-h teardown -yes":       "provisiond teardown - ",
		"teardown -yes -h -nope": "provisiond teardown - ",
		"erase db -yes --help":   "provisiond erase - ",
		"help statsu":            "COMMANDS:",
		"-version teardown -yes": "\nproviders: ",
	} {
		r := read(t, words(t, line)...)
		assert.False(t, r.hasRun, line)
		assert.Zero(t, r.status, line)
		assert.Contains(t, r.stdout, want, line)
	}
}

func TestALineWithoutACommandGetsTheOverview(t *testing.T) {
	r := read(t)
	assert.Equal(t, 2, r.status)
	assert.Empty(t, r.stdout)
	assert.Contains(t, r.stderr, helpFor(t, "help")+"\nprovisiond: a command is missing\n")
}

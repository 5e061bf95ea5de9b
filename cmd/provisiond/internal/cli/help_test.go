package cli

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func helpFor(t *testing.T, args ...string) string {
	in, err := parseArgs(args)
	require.NoError(t, err)
	require.Equal(t, "help", in.command)
	var out strings.Builder
	in.out, in.examples = &out, os.DirFS("../..")
	require.NoError(t, showHelp(t.Context(), in))
	for line := range strings.SplitSeq(out.String(), "\n") {
		assert.LessOrEqual(t, len(line), 80, line)
	}
	return out.String()
}

func TestEachCommandHasItsOwnHelp(t *testing.T) {
	overview := helpFor(t, "-h")
	for _, c := range allCommands() {
		t.Run(c.name, func(t *testing.T) {
			assert.Regexp(t, `\n  `+c.name+`\b.*  \w`, overview)
			help := helpFor(t, c.name, "-h")
			assert.Regexp(t, `^usage: provisiond `+c.name+`\b.*\n\n\w(?s:.*)\nExamples:\n  provisiond `+c.name, help)
			assert.Equal(t, help, helpFor(t, "help", c.name))
			assert.Equal(t, help, helpFor(t, "--help", c.name))
			for _, e := range c.examples {
				line, _, _ := strings.Cut(e.line, ">")
				in, err := parseArgs(strings.Fields(line))
				require.NoError(t, err, e.line)
				assert.Equal(t, c.name, in.command)
			}
			for _, f := range slices.Concat(listFlags(c.flags), listFlags(sharedFlags)) {
				assert.Regexp(t, `\n  -`+f.Name+` .* \w`, help)
				if name := valueName(f); name != "" {
					assert.Contains(t, flagValues, name)
				}
			}
			assert.Equal(t, c.argument != "", c.offers != nil, "an argument has a completer")
		})
	}
}

func TestTheHelpOfInitListsTheExamples(t *testing.T) {
	assert.Regexp(t, `(?s)NAME is one of:\n.*  etcd\n.*  task\n`, helpFor(t, "help", "init"))
}

func TestMistakesGetAShortHint(t *testing.T) {
	for line, want := range map[string]string{
		"statsu":             `there is no command "statsu"; did you mean "status"?`,
		"statsu -json":       `there is no command "statsu"; did you mean "status"?`,
		"STATUS":             `did you mean "status"?`,
		"res":                `did you mean "restart" or "resume"?`,
		"apply":              `did you mean "reload"?`,
		"stop":               `did you mean "pause" or "cancel"?`,
		"restore":            `there is no command "restore"`,
		"status -jsno":       `-jsno; did you mean "-json"?`,
		"run --untildone":    `did you mean "-until-done"?`,
		"logs web --follow":  `did you mean "-f"?`,
		"logs web -n 5":      `not defined: -n`,
		"teardown -y":        `did you mean "-yes"?`,
		"-confg a.yaml plan": `did you mean "-config a.yaml"?`,
		"-confg a plan":      `did you mean "-config"?`,
		"run -f x.yaml":      `-f; did you mean "-config x.yaml"?`,
		"teardown -f x.yml":  `-f; did you mean "-config x.yml"?`,
		"run task.yaml":      `; did you mean "-config task.yaml"?`,
		"ssh web-0":          `for your own ssh, and "provisiond logs" its output`,
		"rollback web":       `undo the edit, then run "provisiond reload GROUP"`,
		"-json status":       `-json; write it after the command`,
		"-rent web check":    `-rent; it goes after the command check`,
		"run -yes":           `-yes; it goes after the command erase or teardown`,
		"wait -timeout 10":   `write a number with a unit, such as 90s, 15m or 2h`,
		"teardown -yes=no":   `write true or false, or leave the value out`,
		"check -rent":        `flag needs an argument: -rent`,
		"logs":               `logs needs one SLOT or GROUP`,
		"plan -\x1b[2J":      `not defined: - [2J`,
	} {
		_, err := parseArgs(strings.Fields(line))
		require.Error(t, err, line)
		var out strings.Builder
		printMisuse(&out, err)
		assert.Contains(t, out.String(), want+"\n", line)
		assert.LessOrEqual(t, strings.Count(out.String(), "\n"), 3, line)
	}
}

func TestEachTypingErrorLeadsToItsCommand(t *testing.T) {
	for _, c := range allCommands() {
		mistakes := slices.Clone(c.synonyms)
		for i := range len(c.name) {
			before, letter, after := c.name[:i], c.name[i:i+1], c.name[i+1:]
			mistakes = append(mistakes, before+after, before+"x"+after, before+letter+letter+after)
			if after != "" {
				mistakes = append(mistakes, before+after[:1]+letter+after[1:])
			}
		}
		for _, typed := range mistakes {
			_, err := parseArgs([]string{typed})
			assert.ErrorContains(t, err, strconv.Quote(c.name), typed)
		}
	}
}

package cli

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMistakesRunNothingAndGetAShortHint(t *testing.T) {
	for line, want := range map[string]string{
		"statsu":                  `there is no command "statsu"; did you mean "status"?`,
		"statsu -json":            `there is no command "statsu"; did you mean "status"?`,
		"STATUS":                  `did you mean "status"?`,
		"tear -yes":               `did you mean "teardown"?`,
		"apply":                   `did you mean "reload"?`,
		"stop":                    `did you mean "pause" or "cancel"?`,
		"delete":                  `there is no command "delete"`,
		"'' teardown":             `there is no command ""`,
		"ssh web-0":               `for your own ssh, and "provisiond logs" its output`,
		"rollback web":            `undo the edit, then run "provisiond reload GROUP"`,
		"status -jsno":            `-jsno; did you mean "-json"?`,
		"run --untildone":         `did you mean "-until-done"?`,
		"logs web --follow":       `did you mean "-f"?`,
		"logs web -n 5":           `not defined: -n`,
		"teardown -y":             `did you mean "-yes"?`,
		"teardown -yes -dry-run":  `not defined: -dry-run`,
		"teardown -yes -version":  `not defined: -version`,
		"-v run":                  `did you mean "-version"?`,
		"-confg a.yaml plan":      `did you mean "-config a.yaml"?`,
		"-confg a plan":           `did you mean "-config"?`,
		"run -f x.yaml":           `-f; did you mean "-config x.yaml"?`,
		"teardown -f x.yml":       `-f; did you mean "-config x.yml"?`,
		"run task.yaml":           `; did you mean "-config task.yaml"?`,
		"run -config a.yaml now":  `run got the extra argument "now"`,
		"-json status":            `-json; it goes after the command status or hosts or plan`,
		"-rent web check":         `-rent; it goes after the command check`,
		"run -yes":                `-yes; it is a flag of erase and teardown`,
		"check -timeout 10":       `missing unit in duration "10"`,
		"teardown -yes=no":        `write true or false, or leave the value out`,
		"teardown -yes=":          `write true or false, or leave the value out`,
		"run -log-level loud":     `write debug, info, warn or error`,
		"run -log-format ''":      `write text, logfmt or json`,
		"check -rent":             `flag needs an argument: -rent`,
		"logs":                    `Required argument "SLOT|GROUP" not set`,
		"erase -yes":              `Required argument "GROUP" not set`,
		"erase -yes a b":          `erase got the extra argument "b"`,
		"teardown -yes web":       `teardown got the extra argument "web"`,
		"teardown -yes false":     `teardown got the extra argument "false"`,
		"teardown -yes help":      `teardown got the extra argument "help"`,
		"teardown -yes ''":        `teardown got the extra argument ""`,
		"teardown -yes -":         `teardown got the extra argument "-"`,
		"teardown -- -yes":        `teardown got the extra argument "-yes"`,
		"drain -- web-0 -force":   `drain got the extra argument "-force"`,
		"teardown ' -yes'":        `" -yes" is not a flag; if it is a name, write "--" before it`,
		"teardown -yes ' --'":     `" --" is not a flag; if it is a name, write "--" before it`,
		"drain web-0 '-force '":   `"-force " is not a flag; if it is a name, write "--" before it`,
		"backup -1":               `"-1" is not a flag; if it is a name, write "--" before it`,
		"reload -=":               `"-=" is not a flag; if it is a name, write "--" before it`,
		"completion":              `completion needs one shell: bash, zsh or fish`,
		"completion pwsh":         `completion needs one shell: bash, zsh or fish`,
		"completion bash zsh":     `completion needs one shell: bash, zsh or fish`,
		"plan '-a\x1b[2J'":        `not defined: -a [2J`,
		"teardown -yes -force -x": `not defined: -x`,
	} {
		r := read(t, words(t, line)...)
		assert.False(t, r.hasRun, line)
		assert.Equal(t, 2, r.status, line)
		assert.Empty(t, r.stdout, line)
		assert.Contains(t, r.stderr, want+"\nRun \"provisiond ", line)
		assert.Equal(t, 2, strings.Count(r.stderr, "\n"), line)
	}
}

func TestTypingErrorsAndSynonymsLeadToTheirCommand(t *testing.T) {
	root := read(t, "help").root
	for name := range synonyms {
		assert.NotNil(t, root.Command(name), name)
	}
	for _, c := range root.Commands {
		mistakes := slices.Clone(synonyms[c.Name])
		for i := 1; i < len(c.Name); i++ { // no suggestion has another first letter
			before, letter, after := c.Name[:i], c.Name[i:i+1], c.Name[i+1:]
			mistakes = append(mistakes, before+after, before+"x"+after, before+letter+letter+after)
			if after != "" && len(c.Name) > 3 { // the library finds no swap in a word of three letters
				mistakes = append(mistakes, before+after[:1]+letter+after[1:])
			}
		}
		for _, typed := range mistakes {
			r := read(t, typed)
			assert.False(t, r.hasRun, typed)
			assert.Contains(t, r.stderr, strconv.Quote(c.Name), typed)
		}
	}
}

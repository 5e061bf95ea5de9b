package config

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// assertHabit expects one warning, or none if want is empty.
func assertHabit(t *testing.T, rest, key, want string) {
	t.Helper()
	f := parsed(t, head+rest)
	assert.Empty(t, f.Notes(), rest)
	if warnings := f.Warnings(); want == "" {
		assert.Empty(t, warnings, rest)
	} else if assert.Len(t, warnings, 1, rest) {
		assert.Contains(t, warnings[0].String(), key+": "+want, rest)
	}
}

func TestAListThatIsMeantForAShellGetsAWarning(t *testing.T) {
	for want, commands := range map[string][]string{
		"has words after the script": {
			`[sh, -ec, train, upload]`,
			`[sh, -c, echo a, b]`,
			`[/bin/bash, -euo, pipefail, -c, train, upload]`,
			`[sudo, bash, --login, -c, -e, python, train.py]`,
			`[sh, -c, train, --fast]`,
			`[sh, -c, '. venv/bin/activate && train', upload]`,
			`[bash, -c, source venv/bin/activate, python train.py]`,
		},
		"begins with a keyword":         {`[CMD, "true"]`, `[CMD-SHELL, "curl localhost || exit 1"]`},
		"looks like a list of commands": {`[pip install torch, python train.py]`, `[./train --fast, ./upload]`},
		"has shell syntax":              {`[train, "&&", upload]`, `[train, "|", tee, log]`, `[train, ">/dev/null"]`, `[train, 2>&1]`, `[~/train]`},
		"": {
			`"train && upload"`,
			`[sh, -c, 'exec train "$@"', sh, --fast]`,
			`[sh, -c, 'train ${0}', fast]`,
			`[sh, -c, 'for x do train $x; done', _, a, b]`,
			`[sh, -c, '. /opt/train', sh, fast]`,
			`[sh, -c, train, sh]`,
			`[sh, -c]`,
			`[cmd, CMD]`,
			`[sh, /opt/train, -c, config, fast]`,
			`[bash, --norc, /opt/train, fast]`,
			`[python, -c, "import train", fast]`,
			`[/opt/My App/run, fast]`,
			`[find, ., -exec, rm, "{}", ";"]`,
			`[ssh, head, train, "&&", upload]`,
			`[load, --delimiter, "|"]`,
		},
	} {
		for _, command := range commands {
			for _, key := range []string{"groups.w.command", "groups.w.healthCommand", "systems.q.command.survey"} {
				assertHabit(t, fmt.Sprintf(withCommand[key], command), key, want)
			}
		}
	}
}

func TestAVariableThatDoesNotArriveGetsAWarning(t *testing.T) {
	const groups = "groups: {my-db: {count: 1, command: db}, w: {count: 1, needs: [my-db], secretFiles: {KEY: key}, env: {SWACTOR_MINE: a, RATE: %s}, command: %s}}"
	for command, want := range map[string]string{
		`[train, $RATE]`:                "has $RATE, which no shell expands",
		`[train, "--key=$(KEY)"]`:       "has $KEY, which no shell expands",
		`[$HOME/train]`:                 "has $HOME, which no shell expands",
		`train $SWACTOR_RANK`:           "has $SWACTOR_RANK, which is not set",
		`"train ${SWACTOR_HOSTS_HEAD}"`: "has $SWACTOR_HOSTS_HEAD, which is not set; add that group to needs",
		`train $SWACTOR_COUNT`:          "has $SWACTOR_COUNT, which is set only in a task",
		`[train, $Latest]`:              "",
		`"train ${SWACTOR_RANK:-0}"`:    "",
		`SWACTOR_X=1; train $SWACTOR_X`: "",

		`train $RATE $SWACTOR_MINE $SWACTOR_INDEX $SWACTOR_HOSTS_MY_DB`: "",
	} {
		assertHabit(t, fmt.Sprintf(groups, "1", command), "groups.w.command", want)
	}
	for want, values := range map[string][]string{
		"has a variable": {"${RATE}", "$OTHER", "${OTHER:-1}", "${{ vars.RATE }}", "$(nproc)", "$HOME/cache", "redis://$SWACTOR_HOSTS_MY_DB:6379"},
		"":               {"5$", "^a$", "${level}:${message}", "$2a$10$abc", "test -e $HOME/busy"},
	} {
		for _, value := range values {
			assertHabit(t, fmt.Sprintf(groups, "'"+value+"'", "train"), "groups.w.env.RATE", want)
		}
	}
}

func TestNoVariableOfTheManualCountsAsUnset(t *testing.T) {
	var manual string
	for _, page := range []string{"reference.md", "boot.md", "members.md", "tasks.md", "programs.md"} {
		manual += manualPage(t, page)
	}
	names := regexp.MustCompile(`SWACTOR_\w+`).FindAllString(manual, -1)
	require.NotEmpty(t, names)
	for _, name := range names {
		assert.Regexp(t, givenVariable.String()+"|^SWACTOR_HOSTS_", name)
	}
}

func TestATryoutMissesNoVariable(t *testing.T) {
	f := parsed(t, head+"version: 3\ngroups: {db: {count: 1, command: db}, w: {task: {maxDuration: 1h}, needs: [db], command: train $SWACTOR_HOSTS_DB $SWACTOR_COUNT}}")
	alone, _ := f.Group("w").Alone()
	f.Groups = []*Group{&alone}
	assert.Empty(t, f.Warnings())
}

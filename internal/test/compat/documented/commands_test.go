//go:build linux

// This file gives provisiond the command lines of the docs.

package documented

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// commandsFile is the one frozen file that the release does not have. Each line has the arguments of a command.
const commandsFile = "commands.txt"

var (
	commandLine  = regexp.MustCompile("(?m)(?:^|[ `\"])provisiond ((?:[\\w/=.-]+ )*[\\w/=.-]+)(?:[`\"]| *$| +[#|&>]|  )")
	commandTable = regexp.MustCompile(`(?s)\| command \| does \|.*?\n\n`)
	quoted       = regexp.MustCompile("`([^`]+)`")
	placeholders = strings.NewReplacer("[", "", "]", "", "GROUP", "web", "SLOT", "web-0", "DIR", "monday", "NAME", "task", "COMMAND", "logs", "SHELL", "bash")
)

// commandLines collects the lines of the pages, of the comments in the examples, of the reference's table and of the
// help. It keeps those that the release accepts, because a sentence may name a command without its argument.
func commandLines(t *testing.T, release docs, provisiond string) string {
	lines := []string{"completion zsh", "erase web -yes", "run -log-level debug -log-format json"} // which are shown in pieces
	for _, name := range release.names(`\.(md|yaml)$`) {
		lines = append(lines, submatches(commandLine, release.text(name))...)
	}
	for _, name := range release.names(`^` + examplesDir + `/[^/]+\.yaml$`) {
		lines = append(lines, "init "+strings.TrimSuffix(path.Base(name), ".yaml"))
	}
	table := commandTable.FindString(release.text("docs/reference.md"))
	require.NotEmpty(t, table)
	for row := range strings.Lines(table) {
		commands, meaning, _ := strings.Cut(row, " | ")
		for _, command := range submatches(quoted, commands) {
			lines = append(lines, command, command+" -config provisiond.yaml")
			for _, word := range submatches(quoted, meaning) {
				if strings.HasPrefix(word, "-") {
					lines = append(lines, command+" "+word)
				}
			}
			help := mustRun(t, ".", provisiond, "help", strings.Fields(command)[0])
			lines = append(lines, submatches(commandLine, help)...)
		}
	}
	for i := range lines {
		lines[i] = placeholders.Replace(lines[i])
	}
	slices.Sort(lines)
	return strings.Join(slices.DeleteFunc(slices.Compact(lines), func(line string) bool {
		isRefused := checkCommand(t, provisiond, line) != nil
		if isRefused {
			t.Log("left out: provisiond", line)
		}
		return isRefused
	}), "\n") + "\n"
}

func commandSubjects(release docs, provisiond string) (subjects []subject) {
	for line := range strings.Lines(release.text(commandsFile)) {
		line = strings.TrimSpace(line)
		subjects = append(subjects, subject{"command/" + line, []string{commandsFile}, func(t *testing.T) error { return checkCommand(t, provisiond, line) }})
	}
	return subjects
}

// usageStatus is the exit status after a mistake in the command line.
const usageStatus = 2

// checkCommand runs a line beside an invalid file, so that it has no effect. A line that provisiond has understood
// either needs no file, or names that one or the state directory beside it when it fails.
func checkCommand(t *testing.T, provisiond, line string) error {
	dir, words := shortTempDir(t), strings.Fields(line)
	isInit := words[0] == "init"
	if !isInit {
		writeFile(t, filepath.Join(dir, "provisiond.yaml"), "{")
	}
	printed, err := runIsolated(t, dir, append([]string{provisiond}, words...)...)
	if !isInit && exitStatus(t, err) != usageStatus && strings.Contains(printed, filepath.Join(dir, "provisiond.")) {
		return nil
	}
	return err
}

var (
	pageRoute = regexp.MustCompile(`(?m)^//\t(\w+\.json\S*|healthz) `)
	rankLine  = regexp.MustCompile(`(?m)^(train-\d \| .*)$`)
)

// sessionSubjects runs two of the release's examples on local machines.
func sessionSubjects(release docs, provisiond string) []subject {
	const fleet, routes = examplesDir + "/head-and-workers.yaml", "status/status.go"
	const task, taskPage = examplesDir + "/task.yaml", "docs/tasks.md"
	return []subject{
		{"session/fleet", []string{fleet, routes}, func(t *testing.T) error {
			shown := submatches(pageRoute, release.text(routes))
			require.NotEmpty(t, shown)
			words := append([]string{absolute(t, "testdata/session.sh"), filepath.Dir(provisiond)}, shown...)
			_, err := runIsolated(t, projectWith(t, release, release.text(fleet)), words...)
			return err
		}},
		{"session/task", []string{task, taskPage}, func(t *testing.T) error {
			dir := projectWith(t, release, release.text(task))
			printed, err := runIsolated(t, dir, provisiond, "run", "-until-done")
			if err != nil {
				return err
			}
			shown := submatches(rankLine, release.text(taskPage))
			require.NotEmpty(t, shown)
			for _, line := range shown {
				if !strings.Contains(printed, line) {
					return fmt.Errorf("the task does not print %q:\n%s", line, printed)
				}
			}
			_, err = os.Stat(filepath.Join(dir, "results/train/latest/0/result.txt"))
			return err
		}},
	}
}

//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// logs returns the standard output of the command once it has a text.
func (s *site) logs(name, text string) (out string) {
	s.t.Helper()
	s.await("the log of "+name+" has "+text, func() bool {
		stdout, err := s.command(s.t.Context(), "logs", name).Output()
		out = string(stdout)
		return err == nil && strings.Contains(out, text)
	})
	return out
}

// followLogs runs "logs -f" until the test ends, and returns a function that reads its output.
func (s *site) followLogs(name string) func() string {
	path := filepath.Join(s.dir, "followed")
	out, err := os.Create(path)
	require.NoError(s.t, err)
	defer out.Close()
	cmd := s.command(s.t.Context(), "logs", name, "-f")
	cmd.Stdout = out
	require.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	return func() string {
		text, err := os.ReadFile(path)
		require.NoError(s.t, err)
		return string(text)
	}
}

func TestLogsShowsEachKindOfGroupToTheOwnerOnly(t *testing.T) {
	s := newSite(t)
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "token"), []byte("a-token-of-the-group\n"), 0o600))
	s.write(`providers: {here: {local: {}}}
systems: {queue: {command: {survey: [echo, "1"]}}}
groups:
  fixed: {count: 2, command: [sh, -c, 'printf "\033[31m%s\033[0m\t%s\nwaiting" $((6 * 7000)) $SWACTOR_NODE; exec sleep 600']}
  member: {count: 1, healthCommand: ["true"], secretFiles: {TOKEN: token}, command: [sh, -c, 'echo "has $TOKEN"; exec sleep 600']}
  queued: {jobs: {max: 1}, secretFiles: {TOKEN: token}, command: [sh, -c, 'echo "has $TOKEN"; exec sleep 600']}
`)
	s.edit("interval: 200ms", "interval: 1s")
	s.start()
	assert.Contains(t, s.logs("fixed-1", "waiting"), "42000\tfixed-1\nwaiting\n")
	assert.Contains(t, s.logs("fixed", "fixed-0 | waiting\n"), "fixed-0 | 42000\tfixed-0\n")
	s.logs("member", "member-0 | has [$TOKEN]\n")
	s.logs("queued", "queued-0 | has [$TOKEN]\n")
	assert.Contains(t, s.refuses("logs", "nobody"), `no slot or group "nobody"; the groups are: fixed, member, queued`)
	assert.Contains(t, s.refuses("logs", "fixed-2", "-f"), "these slots have machines: fixed-0, fixed-1\n")

	password, err := os.ReadFile(filepath.Join(s.dir, "provisiond.state", statedir.Password))
	require.NoError(t, err)
	for _, path := range []string{"/logs.json", "/status.json"} {
		_, body := s.get(path, strings.TrimSpace(string(password)))
		assert.NotContains(t, body, `42000\t`)
	}
	s.kill()
	assert.Contains(t, s.refuses("logs", "fixed"), "does not run")
	assert.NotContains(t, s.log(), "has [$TOKEN]")
	assert.NoDirExists(t, filepath.Join(s.dir, "provisiond.state", statedir.Logs))

	s.start() // this process has not handed the secret out
	s.logs("member", "member-0 | has [$TOKEN]\n")
	s.logs("queued", "queued-0 | has [$TOKEN]\n")
}

func TestLogsHasTheLastWordsOfAMachineThatNobodyRead(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  crash: {count: 1, inPlace: false, command: [sh, -c, '[ "$SWACTOR_ATTEMPT" = 1 ] && printf "no space left" && exit 3; echo fine; exec sleep 600']}`)
	s.start()
	s.await("the machine has failed", func() bool { return strings.Contains(s.log(), "AttemptFailed") })
	assert.Regexp(t, `(?s:no space left.*){3}\n==> crash-0, attempt \d+ <==\n(?s:.*)fine\n`, s.logs("crash-0", "fine"))
}

func TestLogsFollowsAcrossARestartAndToASuccessor(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  w: {count: 1, rollout: {maxUnavailable: 1}, command: [sh, -c, 'for n in 1 2 3; do until [ -e DIR/$n ]; do sleep 0.2; done; echo line $n; done; exec sleep 600']}`)
	s.start()
	s.awaitMachines(1)
	followed := s.followLogs("w-0")
	awaitLines := func(n int) {
		s.await("the lines are printed", func() bool { return strings.Count(followed(), "line ") >= n })
	}
	s.touch("1")
	awaitLines(1)
	s.kill()
	s.touch("2")
	s.start()
	awaitLines(2)
	s.run("reload")
	s.touch("3")
	awaitLines(3)
	s.run("drain", "w-0")
	awaitLines(6)
	var lines []string
	for line := range strings.Lines(followed()) { // curl complains while the service is down
		if strings.HasPrefix(line, "line ") || strings.HasPrefix(line, "==>") {
			lines = append(lines, strings.TrimRight(line, "\n"))
		}
	}
	assert.Equal(t, []string{"line 1", "line 2", "line 3", "==> w-0, attempt 2 <==", "line 1", "line 2", "line 3"}, lines)
}

// The agent of a member outlasts its command, so no end of an agent brings these lines.
func TestLogsHasTheExitOfAMemberWhoseMachineIsDestroyedAtOnce(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  db: {count: 1, healthCommand: ["true"], command: [sh, -c, 'until rm DIR/crash 2>/dev/null; do sleep 0.2; done; echo bad page; exit 3']}`)
	s.start()
	s.awaitHosts("db", 1)
	// A destroy waits for the next report for only an interval and two seconds. The machine keeps the short interval
	// with which it has booted, so a longer one at the service leaves room for a report that is late.
	s.edit("interval: 2s", "interval: 30s")
	s.run("reload")
	s.awaitHosts("db", 1)
	first := s.machineOf("db-0")
	s.touch("crash")
	s.await("the command has exited", func() bool { return strings.Contains(s.log(), "the command of a machine has exited") })
	s.run("drain", "-force", "db-0")
	s.await("the machine is gone", func() bool { return !s.has(first + "/boot") })
	assert.Contains(t, s.run("logs", "db-0"), "bad page\n")
}

// Each share prints more than fits into one part, and ends at once, without a line feed.
func TestLogsHasAllOfATaskAlsoWhileTheServiceIsStopped(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  job: {count: 2, task: {}, command: [sh, -c, 'seq 100000; printf "the end"']}`)
	s.start()
	followed := s.run("logs", "job", "-f") // it ends with the task
	assert.Empty(t, s.machines())
	s.kill()
	var numbers strings.Builder
	for n := 1; n <= 100000; n++ {
		fmt.Fprintln(&numbers, n)
	}
	for _, slot := range []string{"job-0", "job-1"} {
		stored := s.run("logs", slot)
		assert.Equal(t, 1, strings.Count(stored, numbers.String()+"the end"), slot)
		var own strings.Builder
		for line := range strings.Lines(followed) {
			if text, is := strings.CutPrefix(line, slot+" | "); is {
				own.WriteString(text)
			}
		}
		assert.True(t, own.String() == stored, "-f has printed something else for %s", slot)
	}
	files, err := filepath.Glob(filepath.Join(s.dir, "provisiond.state", statedir.Logs, "*"))
	require.NoError(t, err)
	require.Len(t, files, 2)
	info, err := os.Stat(files[0])
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o600), info.Mode())
}

// The command is stopped while the task ends, so its next question finds no service.
func TestLogsFollowsATaskWhoseServiceExitsWithIt(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  job: {count: 1, task: {}, command: [sh, -c, 'echo first; until [ -e DIR/finish ]; do sleep 0.2; done; echo last']}`)
	s.launch("run", "-until-done")
	s.logs("job", "first")
	out, err := os.Create(s.path("followed"))
	require.NoError(t, err)
	defer out.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := s.command(ctx, "logs", "job-0", "-f")
	cmd.Stdout = out
	require.NoError(t, cmd.Start())
	s.await("the first line is printed", func() bool { return slices.Contains(s.lines("followed"), "first") })
	require.NoError(t, cmd.Process.Signal(syscall.SIGSTOP))
	s.touch("finish")
	assert.Zero(t, s.awaitExit())
	require.NoError(t, cmd.Process.Signal(syscall.SIGCONT))
	require.NoError(t, cmd.Wait())
	isOfScripts := func(word string) bool { return word != "first" && word != "last" }
	assert.Equal(t, []string{"first", "last"}, slices.DeleteFunc(s.lines("followed"), isOfScripts))
}

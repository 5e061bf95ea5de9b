//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// writeTask writes a file with the task "train". Its command adds its index to the file "starts", waits for the file
// "finish", prints a line, and exits with the status in the file "status-INDEX", if there is one.
func (s *site) writeTask(keys, otherGroups string) {
	script := fmt.Sprintf(`cd %s; echo $SWACTOR_INDEX >>starts; until [ -e finish ]; do sleep 0.2; done; `+
		`echo "trained $SWACTOR_INDEX of $SWACTOR_COUNT"; exit $(cat status-$SWACTOR_INDEX 2>/dev/null)`, s.dir)
	s.writeGroups(fmt.Sprintf("  train: {%s, command: [sh, -c, %q]}\n%s", keys, script, otherGroups))
}

// starts returns the index of each command of writeTask that has started.
func (s *site) starts() []string { return s.lines("starts") }

func (s *site) awaitStarts(n int) {
	s.t.Helper()
	s.await(fmt.Sprint(n, " commands have started"), func() bool { return len(s.starts()) >= n })
}

func exitStatus(t *testing.T, err error) int {
	if exit, is := errors.AsType[*exec.ExitError](err); is {
		return exit.ExitCode()
	}
	require.NoError(t, err)
	return 0
}

// exits runs a command that has to end with a status.
func (s *site) exits(status int, args ...string) (stdout, stderr string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	var out, log strings.Builder
	cmd := s.command(ctx, args...)
	cmd.Stdout, cmd.Stderr = &out, &log
	got := exitStatus(s.t, cmd.Run())
	require.Equal(s.t, status, got, "%s\n%s", &out, &log)
	return out.String(), log.String()
}

// inBackground starts a command, and returns a function that waits for its status and its output.
func (s *site) inBackground(args ...string) func() (int, string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	s.t.Cleanup(cancel)
	var out strings.Builder
	cmd := s.command(ctx, args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(s.t, cmd.Start())
	return func() (int, string) {
		status := exitStatus(s.t, cmd.Wait())
		return status, out.String()
	}
}

// awaitExit returns the status of the service.
func (s *site) awaitExit() int {
	s.t.Helper()
	pid := s.service.Process.Pid
	s.await("the service has exited", func() bool {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
	return exitStatus(s.t, s.service.Wait())
}

func lines(text string) []string { return strings.Split(strings.TrimSpace(text), "\n") }

// trainedIn returns the lines of the commands in the output of a run. The shell of a machine may add words such as "Terminated".
func trainedIn(t *testing.T, stdout string) []string {
	assert.NotRegexp(t, "INFO|members: |curl: ", stdout)
	return slices.DeleteFunc(lines(stdout), func(line string) bool { return !strings.Contains(line, "trained") })
}

func TestAGangRunsOnceThroughAnInterruptAKillAndARestore(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 2, membership: gang, task: {}", "")
	s.launch("run", "-until-done")
	s.awaitStarts(2)
	require.NoError(t, s.service.Process.Signal(syscall.SIGINT))
	assert.Equal(t, progress.NoResult, s.awaitExit())
	assert.Regexp(t, `interrupted\n2 machines are still billed.*"provisiond teardown"`, s.log())
	s.run("backup", "midway")

	waited := s.inBackground("wait", "train")
	s.launch("run", "-until-done")
	s.await("the service answers", func() bool { _, err := s.try("status"); return err == nil })
	s.kill()
	s.put("finish", "")
	output := []string{"train-0 | trained 0 of 2", "train-1 | trained 1 of 2"}
	stdout, _ := s.exits(0, "run", "-until-done")
	assert.ElementsMatch(t, output, trainedIn(t, stdout))
	assert.Empty(t, s.machines())
	status, said := waited()
	assert.Zero(t, status, said)
	assert.Contains(t, said, "train has succeeded.")

	stdout, stderr := s.exits(0, "run", "-until-done")
	assert.ElementsMatch(t, output, trainedIn(t, stdout))
	assert.Contains(t, stderr, "those of an earlier run; add -retry")
	assert.Regexp(t, `train +succeeded .* 2 of 2 +0 +status 0`, s.refuses("status"))

	state := filepath.Join(s.dir, "provisiond.state")
	require.NoError(t, os.Rename(filepath.Join(s.dir, "midway", statedir.Store), filepath.Join(state, statedir.Store)))
	s.run("resume", "-force") // the machines of the backup are gone
	s.exits(0, "run", "-until-done")
	s.exits(0, "wait")
	assert.ElementsMatch(t, []string{"0", "1"}, s.starts())
	assert.Empty(t, s.machines())

	require.NoError(t, os.Truncate(filepath.Join(state, statedir.Results), 20))
	for _, args := range [][]string{{"run", "-until-done"}, {"wait"}} {
		_, stderr := s.exits(progress.NoResult, args...)
		assert.Contains(t, stderr, "results.json is damaged")
	}
	s.run("teardown", "-yes")
}

func TestTheOutputOfAGangThatBecomesATaskIsPrinted(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  train: {count: 1, inPlace: false, membership: gang, command: [sh, -c, 'echo early; touch DIR/began; until [ -e DIR/finish ]; do sleep 0.2; done; echo late']}`)
	s.start()
	s.await("the command has started", func() bool { return s.has("began") })
	s.kill()
	s.edit("membership: gang", "membership: gang, task: {}")
	s.launch("run", "-until-done")
	s.await("the task has begun", func() bool { return strings.Contains(s.log(), "train-0 | early\n") })
	s.touch("finish")
	assert.Zero(t, s.awaitExit())
	stdout, _ := s.exits(0, "run", "-until-done")
	assert.Equal(t, "train-0 | early\ntrain-0 | late\n", stdout)
}

// The old command is silent until it is stopped, so its first line arrives after the new run has begun.
func TestTheOutputOfAnOldVersionIsNotPrinted(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  train: {count: 1, task: {}, command: [sh, -c, 'trap "echo old; exit" TERM; touch DIR/began; while :; do sleep 0.2; done']}`)
	s.start()
	s.await("the command has started", func() bool { return s.has("began") })
	s.kill()
	require.NoError(t, os.RemoveAll(filepath.Join(s.dir, "provisiond.state", statedir.Logs))) // it may have lines of the scripts
	s.writeGroups(`  train: {count: 1, task: {}, command: [echo, new]}`)
	stdout, _ := s.exits(0, "run", "-until-done")
	assert.Equal(t, "train-0 | new\n", stdout)
	assert.Contains(t, s.run("logs", "-all", "train"), "train-0 | old\n")
}

func TestOnlyAFailedShareRunsAgain(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 2, task: {maxRestarts: 0}", "")
	s.put("finish", "")
	s.put("status-1", "7")
	_, stderr := s.exits(7, "run", "-until-done")
	assert.Regexp(t, `provisiond: the task train has failed: .*train-1.* 7`, stderr)
	assert.Empty(t, s.machines())
	s.exits(7, "wait", "train")

	s.put("status-1", "0")
	stdout, _ := s.exits(0, "run", "-until-done", "-retry")
	assert.Equal(t, []string{"train-1 | trained 1 of 2"}, trainedIn(t, stdout))
	assert.ElementsMatch(t, []string{"0", "1", "1"}, s.starts())
}

func TestAServiceShowsAFailedTaskAndRetriesIt(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, task: {maxRestarts: 0}", "")
	s.put("finish", "")
	s.put("status-0", "9")
	s.start()
	s.exits(9, "wait")
	shown := s.refuses("status", "-check")
	assert.Regexp(t, `train +failed .* 0 of 1 +1 +status 9: `, shown)
	assert.Contains(t, shown, "provisiond retry train")
	assert.NotContains(t, shown, "drain -force")

	s.put("status-0", "0")
	assert.Contains(t, s.run("retry", "train"), "runs again")
	s.exits(0, "wait", "train")
	assert.NotContains(t, s.run("status", "-check"), "!")
	var status struct{ Tasks []progress.Task }
	require.NoError(t, json.Unmarshal([]byte(s.run("status", "-json")), &status))
	require.Len(t, status.Tasks, 1)
	assert.Equal(t, progress.Succeeded, status.Tasks[0].State)

	s.edit("count: 1,", "count: 1, shape: {zone: b},")
	assert.Contains(t, s.run("reload"), "does not run again for this change")
	s.exits(0, "wait", "train")
	assert.Len(t, s.starts(), 2)
	s.put("setup.sh", "#!/bin/sh\n")
	s.edit("count: 1,", "count: 1, userDataFile: setup.sh,")
	assert.Contains(t, s.run("reload"), "RUNS AGAIN")
	s.exits(0, "wait", "train")
	assert.Len(t, s.starts(), 3)
}

// The keeper sizes a task. A plan that took the new count for its size would promise to delete a machine of the run.
func TestThePlanOfATaskWithANewCountShowsNoSize(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 2, task: {}", "")
	s.start()
	s.awaitStarts(2)
	s.edit("count: 2,", "count: 1,")
	plan := s.run("plan")
	assert.Contains(t, plan, "RUNS AGAIN")
	assert.NotContains(t, plan, "to delete")
}

func TestASidecarGoesWithItsTask(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, needs: [head], task: {}", "  head: {count: 1, command: [sleep, \"600\"]}\n")
	_, stderr := s.exits(progress.NoResult, "run", "-until-done")
	assert.Contains(t, stderr, "groups.head: never ends")
	s.edit("head: {", "head: {sidecar: true, ")
	s.launch("run", "-until-done")
	s.awaitStarts(1)
	first := s.machines()
	assert.Len(t, first, 2)

	s.edit("sidecar: true, ", "sidecar: false, ")
	assert.Contains(t, s.refuses("reload"), "never ends")
	s.edit("sidecar: false, ", "sidecar: true, ")
	s.edit("task: {}", "task: {}, shape: {zone: b}")
	assert.Regexp(t, "does not reach the machines that run it.*\nNo machine that exists now is replaced", s.run("reload"))
	s.exits(0, "wait", "head")
	assert.Equal(t, first, s.machines())
	s.put("finish", "")
	assert.Zero(t, s.awaitExit())
	assert.Empty(t, s.machines())
	assert.Len(t, s.starts(), 1)
	s.exits(0, "wait")
}

func TestTheOutputNeedsNoRoomOnTheDisk(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  train: {count: 1, task: {}, command: [echo, trained]}`)
	require.NoError(t, os.MkdirAll(s.path("provisiond.state"), 0o700))
	s.put(filepath.Join("provisiond.state", statedir.Logs), "") // no log can be written
	stdout, stderr := s.exits(0, "run", "-until-done")
	assert.Contains(t, stderr, "the log of a machine cannot be written")
	assert.Equal(t, "train-0 | trained\n", stdout)
}

func TestWaitNamesThePauseThatKeepsAGangFromItsSlots(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 0, membership: gang, task: {}", "")
	s.start()
	s.run("pause")
	s.edit("count: 0", "count: 2")
	s.run("reload")
	_, stderr := s.exits(progress.NeedsPerson, "wait")
	assert.Contains(t, stderr, "provisiond resume")
}

func TestATeardownEndsARunWithoutAResult(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, task: {}", "")
	s.launch("run", "-until-done")
	s.awaitStarts(1)
	waited := s.inBackground("wait")
	assert.Contains(t, s.run("teardown", "-yes"), "All machines are given back")
	assert.Equal(t, progress.NoResult, s.awaitExit())
	assert.Contains(t, s.log(), "the run is torn down, so train has no result")
	status, said := waited()
	assert.Equal(t, progress.NoResult, status, said)
	assert.Contains(t, said, "torn down")
}

func TestAReaderThatGoesDoesNotEndARun(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, task: {}", "")
	s.put("finish", "")
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	defer writer.Close()
	require.NoError(t, reader.Close())
	var log strings.Builder
	s.service = s.command(t.Context(), "run", "-until-done")
	s.service.Stdout, s.service.Stderr = writer, &log
	require.NoError(t, s.service.Start())
	assert.Zero(t, s.awaitExit())
	assert.Contains(t, log.String(), "broken pipe")
	assert.Empty(t, s.machines())
}

func TestAReaderThatSleepsKeepsNoMachineBilled(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  train: {count: 1, task: {}, command: [sh, -c, 'seq 50000; until [ -e DIR/finish ]; do sleep 0.2; done']}`)
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	defer reader.Close()
	s.service = s.command(t.Context(), "run", "-until-done")
	s.service.Stdout, s.service.Stderr = writer, writer
	require.NoError(t, s.service.Start())
	require.NoError(t, writer.Close())
	s.logs("train", "50000\n")
	s.touch("finish")
	s.await("the machine is gone", func() bool { return len(s.machines()) == 0 })
	text, err := io.ReadAll(reader)
	require.NoError(t, err)
	assert.Zero(t, s.awaitExit())
	assert.Equal(t, 1, strings.Count(string(text), "train-0 | 50000\n"))
	assert.True(t, strings.Contains(string(text), "train has succeeded"))
}

func TestAStoppedServiceHasNoSuccessWhileASidecarIsBilled(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, needs: [head], task: {}", `  head: {count: 1, sidecar: true, command: [sh, -c, 'trap "" TERM; sleep 600']}`)
	s.put("finish", "")
	s.start()
	s.await("the sidecar drains", func() bool { return strings.Contains(s.log(), "Deleting node=head-0") })
	s.kill()
	require.Len(t, s.machines(), 1)
	s.exits(progress.NoResult, "wait", "train", "-timeout", "2s")
	s.run("teardown", "-force", "-yes")
}

func TestWaitForADeploy(t *testing.T) {
	s := newSite(t)
	s.write(fmt.Sprintf("providers: {here: {local: {}}}\ngroups:\n  web: {count: 1, inPlace: false, rollout: {haltAfter: 1}, command: [sleep, \"600\"], "+
		"readyCommand: [test, -e, %s/ready]}\n", s.dir))
	s.exits(progress.NoResult, "wait", "-no-such-flag")
	_, stderr := s.exits(progress.NoResult, "wait", "wep")
	assert.Contains(t, stderr, `no group "wep"`)
	s.start()
	s.exits(progress.NoResult, "wait", "-timeout", "3s")
	s.put("ready", "")
	s.exits(0, "wait")

	s.run("pause")
	s.edit("count: 1", "count: 2")
	s.exits(progress.NoResult, "wait", "-timeout", "3s") // the file is not in force
	require.NoError(t, s.service.Process.Signal(syscall.SIGHUP))
	_, stderr = s.exits(progress.NeedsPerson, "wait", "web")
	assert.Contains(t, stderr, "provisiond resume")

	s.edit("count: 2", "count: 1")
	s.edit(`[sleep, "600"], readyCommand: [test, -e`, `["false"], readyCommand: [test, -d`)
	s.run("reload")
	s.run("resume")
	_, stderr = s.exits(progress.NeedsPerson, "wait")
	assert.Contains(t, stderr, "web is halted")
}

func TestWaitForTheWarmMachinesOfAQueue(t *testing.T) {
	s := newSite(t)
	s.write(strings.Replace(twoQueues, "max: 2", "max: 2, warm: 1", 1))
	s.setSurvey("one", "exit 1")
	s.setSurvey("two", "echo 0")
	s.start()
	s.exits(0, "wait", "two")
	s.exits(progress.NoResult, "wait", "-timeout", "3s") // the queue of "one" is not known
	s.setSurvey("one", "echo 0")
	s.exits(0, "wait")
	assert.NotEmpty(t, s.hosts("one"))
}

func TestATaskThatIsOverdueExitsWith124(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, task: {maxDuration: 2s}", "")
	_, stderr := s.exits(124, "run", "-until-done")
	assert.Contains(t, stderr, "the task train has failed: it has not ended within 2s")
	assert.Empty(t, s.machines())
}

func TestACountOf0EndsARunWithoutAResult(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 1, task: {}", "")
	s.launch("run", "-until-done")
	s.awaitStarts(1)
	s.edit("count: 1", "count: 2")
	assert.Regexp(t, "RUNS AGAIN.*under way is stopped.*\nNo machine that exists now is replaced", s.run("plan"))
	assert.Regexp(t, `"group": "train",\s+"rents": 0,\s+"replaces": 0,\s+"givesBack": 0,\s+"runsAgain": true`, s.run("plan", "-json"))
	s.edit("count: 2", "count: 0")
	assert.Contains(t, s.run("reload"), "the task is stopped")
	assert.Equal(t, progress.NoResult, s.awaitExit())
	assert.Contains(t, s.log(), "train has no result")
	assert.Empty(t, s.machines())
}

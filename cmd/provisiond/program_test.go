//go:build linux

package main

import (
	"crypto/rand"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// putAll takes pairs of a name and a content, and makes their directories.
func (s *site) putAll(pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		require.NoError(s.t, os.MkdirAll(filepath.Dir(s.path(pair[0])), 0o700))
		s.put(pair[0], pair[1])
	}
}

// awaitStart waits for the last line of the file "starts".
func (s *site) awaitStart(line string) {
	s.t.Helper()
	s.await("a command has started with "+line, func() bool {
		starts := s.starts()
		return len(starts) > 0 && starts[len(starts)-1] == line
	})
}

func TestAProjectDirectoryRunsAgainOnTheSameMachines(t *testing.T) {
	s := newSite(t)
	s.env = []string{"TMPDIR=" + os.TempDir()} // the scratch directory of plan is no part of the project
	s.writeGroups(`
  train:
    count: 2
    files: .
    ignore: [data]
    setup: cp rate built
    command: sh train.sh
    secretFiles: {TOKEN: token}
    task: {outputs: out/results, keepFor: 1h}
version: 3`)
	s.putAll("rate", "0.1\n", "token", "a-secret", ".env", "a-secret", "data/large", "", "train.sh", `echo "trained with $(cat built)"
find . -type f ! -path './.swactor*' >"$SWACTOR_OUTPUTS/files"
head -c 1000000 /dev/urandom >"$SWACTOR_OUTPUTS/model"
cp built "$SWACTOR_OUTPUTS"`)
	runAndInterrupt := func(rate string) string {
		before := len(s.log())
		s.launch("run", "-until-done")
		s.await("the result and the output are printed", func() bool {
			log := s.log()[before:]
			return strings.Contains(log, "press Ctrl-C") && strings.Count(log, "trained with "+rate) == 2
		})
		assert.Regexp(t, "train has succeeded; its outputs are in .*/out/results/train/.*stay billed until", s.run("wait"))
		require.NoError(t, s.service.Process.Signal(syscall.SIGINT))
		assert.Zero(t, s.awaitExit(), "the status is that of the task")
		for _, dir := range []string{"out/results/train/latest/0/", "out/results/train/latest/1/"} {
			assert.Equal(t, []string{rate}, s.lines(dir+"built"))
			assert.ElementsMatch(t, []string{"./rate", "./built", "./train.sh"}, s.lines(dir+"files"), "no secret is shipped")
			model, err := os.Stat(s.path(dir + "model"))
			require.NoError(t, err)
			assert.EqualValues(t, 1000000, model.Size())
		}
		return s.log()[before:]
	}
	assert.Contains(t, runAndInterrupt("0.1"), "stay billed until a service gives them back")
	first := s.machines()
	s.run("backup", "monday")
	assert.Contains(t, runAndInterrupt("0.1"), "nothing has run", "the outputs, the log and the backup are no change")
	s.put("rate", "0.2\n")
	log := runAndInterrupt("0.2")
	assert.Contains(t, log, "with changes in rate")
	assert.NotContains(t, log, "trained with 0.1")
	assert.Equal(t, first, s.machines())

	s.start()
	s.put("rate", "0.3\n")
	assert.Contains(t, s.run("retry", "train"), "RUNS AGAIN from its start, on the machines that it has.")
	s.run("wait")
	assert.Equal(t, []string{"0.3"}, s.lines("out/results/train/latest/1/built"))
	assert.Equal(t, first, s.machines())
	assert.Regexp(t, `train-0 .* kept for the next run`, s.run("status"))
	assert.Contains(t, s.refuses("restart", "train"), "is a task")
	s.kill()

	s.edit("keepFor: 1h", "keepFor: 1s")
	stdout, _ := s.exits(0, "run", "-until-done")
	assert.ElementsMatch(t, []string{"train-0 | trained with 0.3", "train-1 | trained with 0.3"}, trainedIn(t, stdout))
	assert.Empty(t, s.machines())
	runs, err := filepath.Glob(s.path("out/results/train/2*"))
	require.NoError(t, err)
	assert.Len(t, runs, 3)
	s.put("rate", "0.4\n")
	assert.Contains(t, s.run("wait"), "differs from the files in force, in rate.")
	assert.Contains(t, s.refuses("plan", "-json"), "differs from the files in force, in rate.")
	plan := s.refuses("plan")
	assert.Regexp(t, `(?s)start with "provisiond run -until-done.*directory to deploy.*with changes in rate.*RUNS AGAIN`, plan)
	assert.NotContains(t, plan, "has not changed")
	assert.Regexp(t, `(?s)followed by "provisiond reload train".*with changes in rate.*RUNS AGAIN`, s.refuses("plan", "train"))
	assert.Contains(t, s.refuses("plan", "trian"), `no group "trian"`)
}

func TestAJobSaysWhatMayBeWrongWithItsFiles(t *testing.T) {
	s := newSite(t)
	s.writeGroups("  train: {files: app, command: sh job.sh, task: {outputs: results}}\nversion: 3")
	s.putAll("app/job.sh", "echo trained >model\r\n", "app/.env", "")
	s.launch("run", "-until-done")
	s.await("it keeps its machine", func() bool { return strings.Contains(s.log(), "their machines are kept for now") })
	s.run("cancel", "train")
	assert.Equal(t, 1, exitStatus(t, s.service.Wait()))
	stderr := s.log()
	assert.Contains(t, stderr, "has the line ends of Windows")
	assert.Contains(t, stderr, "train: left out of its files: .env")
	assert.Regexp(t, `have delivered no file; no output files .*\$SWACTOR_OUTPUTS`, stderr)
}

func TestRetryGivesAnInterruptedRunTheEditedFiles(t *testing.T) {
	s := newSite(t)
	s.writeGroups("  train: {count: 1, files: app, command: sh job.sh DIR, task: {}}\nversion: 3")
	s.putAll("app/job.sh", `echo old >>"$1/starts"; exec sleep 600`)
	s.launch("run", "-until-done")
	s.awaitStart("old")
	s.kill()
	s.put("app/job.sh", `echo new >>"$1/starts"`)
	assert.NotContains(t, s.refuses("plan"), "directory to deploy", "without -retry, it resumes")
	s.exits(0, "run", "-until-done", "-retry")
	assert.Equal(t, []string{"old", "new"}, s.starts())
}

func TestAFailedADrainedAndAnOverdueJobDeliver(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  failed: {count: 1, task: {outputs: results, maxRestarts: 0}, command: 'echo saved >"$SWACTOR_OUTPUTS/checkpoint"; exit 7'}
  drained: {count: 1, task: {outputs: results}, files: app, command: sh job.sh DIR/drained}
  overdue: {count: 1, task: {outputs: results, maxDuration: 1h}, files: app, command: sh job.sh DIR/overdue}
version: 3`)
	s.putAll("app/job.sh", `trap 'echo saved >"$SWACTOR_OUTPUTS/checkpoint"; exit' TERM; mkdir "$1" || exit 0; while :; do sleep 1; done`)
	s.launch("run", "-until-done")
	s.await("the jobs run", func() bool { return s.has("drained") && s.has("overdue") })
	s.kill()

	s.putAll("app/job.sh", "exit 1")
	s.edit("maxDuration: 1h", "maxDuration: 1s")
	s.launch("run", "-until-done")
	s.await("it resumes with the stored files", func() bool { return strings.Contains(s.log(), "drained: its directory differs") })
	s.run("drain", "drained-0")
	assert.Equal(t, 7, s.awaitExit())
	assert.Contains(t, s.log(), "overdue has failed: it has not ended within 1s")
	assert.Contains(t, s.log(), "drained has succeeded")
	for _, group := range []string{"failed", "drained", "overdue"} {
		assert.Equal(t, []string{"saved"}, s.lines("results/"+group+"/latest/0/checkpoint"), group)
	}
	assert.Empty(t, s.machines())
}

// writeWeb writes a group whose command adds its file "version" and its secret to the file "starts".
func (s *site) writeWeb() {
	s.writeGroups(`
  web:
    count: 1
    files: app
    secretFiles: {TOKEN: token}
    rollout: {minReadySeconds: 1}
    command: test -s version; echo "$(cat version) $TOKEN" >>DIR/starts; exec sleep 600
version: 3`)
	s.putAll("app/version", "v1", "app/.env", "", "token", "first")
}

func TestADirectoryIsDeployedOnlyOnRequest(t *testing.T) {
	s := newSite(t)
	s.writeWeb()
	s.start()
	s.run("wait")
	assert.Contains(t, s.log(), "leftOut=.env")
	first := s.machines()
	s.put("app/version", "v2")
	assert.Contains(t, s.run("wait"), "web is up, with the files of its last deploy.")
	s.kill()
	s.start()
	for _, command := range []string{"reload", "plan", "wait", "check"} {
		assert.Contains(t, s.run(command), `web: its directory differs from the files in force, in version. "provisiond reload web" deploys it`, command)
	}
	var plan fleet.Plan
	require.NoError(t, json.Unmarshal([]byte(s.run("plan", "-json", "web")), &plan))
	program := *plan.Groups[0].Program
	assert.True(t, plan.Changed)
	assert.Equal(t, fleet.ProgramPlan{Was: program.Was, Is: program.Is, Changes: []string{"files"}, Restarts: 1, LeftOut: []string{".env"}, Differs: []string{}}, program)
	s.awaitStatus(program.Was + ".0  in force  1 of 1")
	assert.Contains(t, s.refuses("reload", "wbe"), `no group "wbe"`)

	s.run("pause")
	assert.Contains(t, s.run("reload", "web"), "RESTARTS in place")
	assert.Equal(t, 1, strings.Count(s.refuses("wait"), "held back by the pause"))
	stdout, _ := s.exits(1, "wait")
	assert.Contains(t, stdout, "held back by the pause", "a script may read only this")
	assert.Regexp(t, program.Is+`.0 +changing +0 of 1 +web-0: `+program.Was, s.run("status"))
	s.run("resume")
	s.awaitStarts(2)
	assert.Equal(t, []string{"v1 first", "v2 first"}, s.starts())
	if testing.Short() { // the rest waits for steadiness, and for three exits
		return
	}
	s.run("wait")
	s.put("token", "second")
	s.run("restart", "web")
	s.awaitStart("v2 second")

	s.put("app/version", "")
	s.run("reload", "web")
	assert.Contains(t, s.refuses("wait"), "does not work")
	status := s.refuses("status", "-check")
	assert.Regexp(t, `"provisiond logs web-0".*undo the edit, then use "provisiond reload web"`, status)
	assert.Regexp(t, `\nweb-0 .*(its command has exited|its program does not work)`, status)
	assert.NotContains(t, status, "drain -force")
	assert.Regexp(t, `"failsOn": \[\s*"web-0"`, s.run("status", "-json"))
	s.put("app/version", "v3")
	s.run("retry", "web")
	s.awaitStart("v3 second")
	s.run("pause")
	s.put("token", "third")
	s.run("restart", "-together", "web")
	s.run("wait")
	s.awaitStart("v3 third")
	assert.Equal(t, first, s.machines())
}

func TestABackupHasTheFilesAndARestoreTakesNoProgramBack(t *testing.T) {
	s := newSite(t)
	s.writeWeb()
	s.start()
	s.run("wait")
	s.run("backup", "monday")
	s.put("app/version", "v2")
	s.run("reload", "web")
	s.awaitStart("v2 first")
	restore := func(backup string) {
		s.kill()
		require.NoError(t, os.Rename(s.path(backup+"/"+statedir.Store), s.path("provisiond.state/"+statedir.Store)))
		s.start()
	}
	s.put("app/version", "v3")
	restore("monday")
	assert.Contains(t, s.refuses("wait"), `"provisiond reload web"`)
	assert.Regexp(t, "\n> web: provisiond reload web confirms.*\n\n", s.run("status"), "no other remedy follows")
	s.run("reload")
	assert.Contains(t, s.refuses("restart", "web"), "confirmed")
	s.put("app/version", "v1") // as in the store, so there is nothing to deploy
	assert.NotContains(t, s.run("plan"), "CONFIRMED")
	assert.Regexp(t, `web: its program \w+ is CONFIRMED in place of \w+,.* Its command RESTARTS`, s.run("plan", "web"))
	assert.Regexp(t, `(?s)"changed": true.*"restarts": 1`, s.run("plan", "web", "-json"))
	s.put("app/version", "v2") // as on the machine
	assert.Regexp(t, `(?s)"restarts": 0.*CONFIRMED`, s.run("plan", "web", "-json"))
	s.put("app/version", "v3")
	s.run("reload", "web")
	s.awaitStart("v3 first")

	s.run("backup", "tuesday")
	require.NoError(t, os.RemoveAll(s.path("app")))
	restore("tuesday")
	s.run("wait") // an edit before the machine has reported would need a resume
	assert.Contains(t, s.refuses("reload", "web"), "no such directory")
	assert.Contains(t, s.run("retry", "web"), "keeps its stored files")
	s.edit("count: 1", "count: 2")
	s.run("reload")
	s.awaitStarts(4)
	assert.Equal(t, []string{"v1 first", "v2 first", "v3 first", "v3 first"}, s.starts())
	s.kill()
	s.edit("600", "601")
	s.run("teardown", "-yes")
}

func TestTheWorkersOfAQueueGetTheirCodeByFiles(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  worker: {files: app, setup: cp version built, command: 'cat built >>DIR/starts; exec sleep 600', jobs: {max: 2, warm: 1, probe: "false"}}
systems: {queue: {command: {survey: echo 0}}}
version: 3`)
	large := make([]byte, 1<<20) // more than one record of the store
	rand.Read(large)
	s.putAll("app/version", "v1\n", "app/large", string(large))
	s.start()
	s.awaitStart("v1")
	s.put("app/version", "v2\n")
	s.kill()
	s.start()
	assert.Regexp(t, "(?s)its directory differs.*The file has not changed", s.run("plan"))
	assert.Regexp(t, "(?s)its program changes in files.*1 to replace", s.run("reload", "worker"))
	s.awaitStart("v2")
	assert.Contains(t, s.refuses("restart", "worker"), "has jobs")
}

func TestCheckRentInstallsTheFilesAndRunsTheSetup(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  train: {count: 2, files: app, setup: install source built, command: [./built], task: {outputs: results}}
  web: {count: 2, files: app, setup: cat missing, command: sleep 600}
version: 3`)
	s.putAll("app/source", "touch "+s.path("ran"))
	assert.Contains(t, s.run("check", "-rent", "train"), "the commands are not started")
	assert.False(t, s.has("ran"))
	assert.Contains(t, s.refuses("check", "-rent", "web"), "cat: missing")
	assert.Empty(t, s.machines())
}

func TestCheckRentLooksForTheProgramOfAText(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  typo: {files: app, command: ./trian.sh --fast, task: {}}
  mode: {files: app, command: ./train.sh, task: {}}
  script: {files: app, command: cd elsewhere && ./train.sh, task: {}}
version: 3`)
	s.putAll("app/train.sh", "true")
	require.NoError(t, os.Chmod(s.path("app/train.sh"), 0o644))
	assert.Contains(t, s.refuses("check", "-rent", "typo"), "./trian.sh: not found")
	assert.Contains(t, s.refuses("check", "-rent", "mode"), "./train.sh: not executable")
	assert.Contains(t, s.run("check", "-rent", "script"), "it has sh; no other program was looked for")
}

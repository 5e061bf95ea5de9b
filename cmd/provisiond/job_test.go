//go:build linux

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestARunWithoutMachinesMayChangeItsName(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 0, task: {}", "")
	s.start()
	s.run("pause")
	s.edit("count: 0, ", "")
	s.run("reload")
	assert.Contains(t, s.refuses("wait"), "held back by the pause", "it has a slot, and no machine")
	s.kill()
	s.touch("finish")
	for i, names := range [][2]string{{"run: lab", "run: second"}, {"run: second", "run: lab"}} {
		s.edit(names[0], names[1])
		s.run("check", "-strict")
		assert.NotContains(t, s.refuses("status"), "cannot be read")
		stdout, _ := s.exits(0, "run", "-until-done")
		assert.Len(t, trainedIn(t, stdout), 1)
		assert.Len(t, s.starts(), i+1)
		assert.Empty(t, s.machines())
	}
}

func TestAJobPrintsItsOwnOutputAndItsBill(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  job:
    task: {maxDuration: 1h, maxRestarts: 0}
    command: 'echo "members: 42"; echo "curl: (22) first"; touch DIR/began; until [ -e DIR/finish ]; do sleep 0.2; done; exit 3'
version: 3`)
	const bound = "job: while the service runs, a run takes at most 1.2 machine-hours"
	assert.Contains(t, s.refuses("plan"), bound)
	assert.Contains(t, s.refuses("plan", "-json"), `"maxMachineHours": 1.2`)
	s.launch("run", "-until-done")
	s.await("the command has started", func() bool { return s.has("began") })
	s.edit("first", "second")
	s.edit("exit 3", "exit 0")
	require.NoError(t, s.service.Process.Signal(syscall.SIGHUP))
	const first = "members: 42\ncurl: (22) first\n"
	assert.Equal(t, first, s.logs("job-0", "first"))
	s.touch("finish")
	assert.Equal(t, 3, s.awaitExit(), "the hang-up has not begun the edited job")
	const summary = `the run took \w+, and 1 machine was billed for [1-9]\w+\n$`
	assert.Regexp(t, summary, s.log())
	assert.Equal(t, first, s.run("logs", "job-0"), "the edit has not run yet")

	stdout, stderr := s.exits(0, "run", "-until-done")
	assert.Equal(t, "job-0 | members: 42\njob-0 | curl: (22) second\n", stdout)
	assert.Regexp(t, "(?s)"+bound+".*job has succeeded.*"+summary, stderr)
	assert.NotRegexp(t, `INFO.*(node=|members: )`, stderr)
	assert.Equal(t, stdout, s.run("logs", "job"))
	assert.Regexp(t, "(?s)first.*has exited with status 3.*second", s.run("logs", "job", "-all"))
	_, stderr = s.exits(0, "run", "-until-done", "-log-level", "info")
	assert.Contains(t, stderr, "listening")
	assert.NotContains(t, stderr, "the run took")
}

func TestCancelWithAndWithoutAService(t *testing.T) {
	s := newSite(t)
	s.writeTask("task: {keepFor: 1h, maxRestarts: 0}", "  web: {count: 0, command: [serve]}\nversion: 3")
	assert.Contains(t, s.refuses("cancel", "train"), "never run")
	s.launch("run", "-until-done")
	s.awaitStarts(1)
	_, stderr := s.exits(125, "run", "-until-done", "-retry")
	assert.Contains(t, stderr, "runs this file already")
	assert.Contains(t, s.refuses("cancel", "web"), "is no task")
	assert.Contains(t, s.run("cancel", "train"), "is canceled")
	assert.Empty(t, s.machines())
	assert.Equal(t, 130, s.awaitExit())
	assert.Regexp(t, `train +canceled .* status 130`, s.refuses("status"))

	s.launch("run", "-until-done", "-retry")
	s.awaitStarts(2)
	s.kill()
	s.await("the scripts have missed the service", func() bool {
		out, _ := exec.Command("grep", "-rh", "--include=log", "^curl: ", s.path("provisiond.state/machines")).Output() // it fails without a match
		return strings.Count(string(out), "\n") > 2
	})
	assert.Regexp(t, `train +unknown `, s.refuses("status"))
	s.edit("count: 0", "count: 1")
	assert.Contains(t, s.refuses("cancel", "trian"), `no group "trian"`)
	assert.Contains(t, s.run("cancel", "train"), "is canceled")
	assert.Empty(t, s.machines(), "the edit is not applied")
	assert.Contains(t, s.run("cancel", "train"), "is canceled")
	assert.NotContains(t, s.run("logs", "train"), "curl: ")
	assert.Contains(t, s.run("logs", "train", "-all"), "curl: (7)")
	s.edit("count: 1", "count: 0")

	s.putAll("finish", "", "status-0", "7")
	s.launch("run", "-until-done", "-retry")
	s.await("the machine is kept", func() bool { return strings.Contains(s.log(), "press Ctrl-C") })
	require.NoError(t, s.service.Process.Signal(syscall.SIGINT))
	assert.Equal(t, 7, s.awaitExit())
	assert.Len(t, s.machines(), 1)
	assert.Contains(t, s.run("cancel", "train"), "keeps its result")
	assert.Empty(t, s.machines())
	s.exits(7, "wait", "train")
	assert.Len(t, s.starts(), 3)
}

func TestCancelOutwaitsATaskWhoseHeadIsGone(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  head: {count: 1, command: sleep 600}
  train: {needs: [head], task: {}, command: 'trap "" TERM; touch DIR/began; until [ -e DIR/finish ]; do sleep 0.2; done'}`)
	s.start()
	s.await("the command has started", func() bool { return s.has("began") })
	s.edit("count: 1", "count: 0")
	s.run("reload")
	s.run("drain", "-force", "head-0")
	assert.Contains(t, s.refuses("wait", "train"), "waits for head")
	canceled := s.inBackground("cancel", "train")
	s.await("the task only waits for its machine", func() bool {
		said, _ := s.try("wait", "train", "-timeout", "1s")
		return strings.Contains(said, "its machines are being given back")
	})
	s.touch("finish")
	status, said := canceled()
	assert.Zero(t, status, said)
	assert.Empty(t, s.machines())
}

// A local machine gets no timer. So its command writes the file in which a timer says how many seconds are left.
func TestARunReturnsOnceItsKeptMachineHasATimer(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  train: {task: {maxDuration: 1h, keepFor: 1h}, command: 'echo 3590 1 >"$PHONEHOME.timer"; echo trained'}
version: 3`)
	stdout, stderr := s.exits(0, "run", "-until-done")
	assert.Equal(t, "train-0 | trained\n", stdout)
	assert.Regexp(t, `billed until they end themselves at .*\n.*the run took .*\n$`, stderr)
	assert.Len(t, s.machines(), 1)
	s.run("cancel", "train")
	assert.Empty(t, s.machines())
}

func TestElevenLinesDescribeAJob(t *testing.T) {
	s := newSite(t)
	region := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("Action") == "RunInstances" && r.FormValue("DryRun") != "true" {
			http.Error(w, "<Response><Errors><Error><Code>VcpuLimitExceeded</Code></Error></Errors></Response>", http.StatusBadRequest)
		} else {
			fleettest.AnswerAsEmptyAccount(w, r)
		}
	}))
	defer region.Close()
	s.env = append(fleettest.AWSAt(region.URL), "TMPDIR="+os.TempDir())
	s.putAll("train.py", "", "requirements.txt", "", localFile, `version: 3
run: bert
home: {via: ssh}
providers: {aws: {ec2: {region: eu-west-1, securityGroups: [sg-0a1b2c3d]}}}
groups:
  train:
    shape: {image: ami-0a1b2c3d, instanceType: g6.xlarge}
    files: .
    setup: pip install -r requirements.txt
    command: python train.py --output "$SWACTOR_OUTPUTS"
    task: {maxDuration: 6h, outputs: results}
`)
	s.run("check")
	assert.Regexp(t, `at most 6\.2 machine-hours.*without the service, at most 12\.2`, s.refuses("plan"))

	// A new account has no quota for GPUs, which the short log must not hide.
	s.edit("via: ssh}", fmt.Sprintf("via: ssh, listen: %q}\npage: {listen: %q}", s.home, s.page))
	s.launch("run", "-until-done")
	s.await("the refusal is shown", func() bool { return strings.Contains(s.log(), "VcpuLimitExceeded") })
	s.run("cancel", "train")
	assert.Equal(t, 130, s.awaitExit())
	assert.Contains(t, s.log(), "no machine was billed")
}

func TestCancelKeepsAnUnheardSuccessDespiteATypingError(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  train:
    task: {outputs: results}
    command: 'touch DIR/began; until [ -e DIR/finish ]; do sleep 0.2; done; touch "$SWACTOR_OUTPUTS/model"'
version: 3`)
	s.edit("results}", "results")
	assert.Contains(t, s.refuses("cancel", "train"), "Nothing is canceled")
	s.edit("results", "results}")
	s.launch("run", "-until-done")
	s.await("the command has started", func() bool { return s.has("began") })
	s.kill()
	s.touch("finish")
	s.await("the command has exited", func() bool {
		return exec.Command("grep", "-rq", "--include=log", "has exited with status 0", s.path("provisiond.state/machines")).Run() == nil
	})
	const hint = `run -until-done.* fetches the rest`
	assert.Regexp(t, hint, s.refuses("status"))
	_, stderr := s.exits(0, "logs", "train")
	assert.Regexp(t, hint, stderr)

	s.edit("results}", "results")
	assert.Regexp(t, "has succeeded already.*its outputs are in", s.run("cancel", "train"))
	assert.True(t, s.has("results/train/latest/0/model"))
	assert.Empty(t, s.machines())
}

func TestAJobNamesItsFailedSetup(t *testing.T) {
	s := newSite(t)
	s.writeGroups("  train: {setup: exit 4, command: sleep 600, task: {maxRestarts: 0, outputs: results}}\nversion: 3")
	assert.Contains(t, s.refuses("plan"), "the plan is complete")
	_, stderr := s.exits(4, "run", "-until-done")
	assert.Contains(t, stderr, "the setup has failed")
	assert.Contains(t, stderr, "no output files")
}

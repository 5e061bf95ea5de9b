// This file upgrades a provisiond with a single database, tasks, and workers that need a head. Their local machines keep
// the scripts of the release. After each step, all other machines and commands have to be as they were.

package compat

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
)

const thirdVersion = "version: 3\nrun: lab\n"

const workFile = "version: 2\n" + labHead + `  db: {count: 1, membership: quorum, command: [database], healthCommand: ["true"], secretFiles: {TOKEN: secret}, userDataFile: setup}
  head: {count: 1, command: ["@dir/member"], readyCommand: ["true"]}
  mail: {needs: [head], command: [follower], jobs: {max: 1, warm: 1}}
  cache: {count: 1, sidecar: true, command: ["@dir/member"]}
  render: {count: 2, needs: [cache], task: {maxDuration: 1h}, command: [share], env: {SCENE: first}, userDataFile: setup}
  train: {count: 2, membership: gang, task: {successPolicy: leader}, command: [share], drainTimeout: 5m}
  prepare: {count: 1, task: {}, command: [share]}
systems:
  listed:
    command: {survey: [./queue, survey], enroll: [./queue, enroll], drain: [./queue, drain], remove: [./queue, remove], secretFiles: {QUEUE_PASSWORD: secret}}
`

// workSteps work on workFile, with the steps of the upgrade in the middle.
func workSteps(upgrade ...step) []step {
	return slices.Concat([]step{{"the release starts the work", (*lab).startWork}}, upgrade, []step{
		{"the job ends, and its worker starts again after an exit", (*lab).crashWorker},
		{"the exit of a rank restarts the task's gang", func(l *lab) { l.crash("train-1"); l.awaitRestart("train-0", 2); l.awaitRestart("train-1", 2) }},
		{"the database finds its data after a reboot", (*lab).rebootDatabase},
		{"the tasks end, and none runs again", (*lab).finishTasks},
	})
}

const shardFile = "version: 2\n" + labHead + `  db: {count: 3, membership: quorum, healthCommand: ["true"], command: ["@dir/member"], leaveCommand: [hand-over], secretFiles: {TOKEN: secret}}
`

// shardSteps work on shardFile.
var shardSteps = []step{
	{"the release starts the quorum", (*lab).startQuorum},
	{"a member begins to hand its data over", func(l *lab) {
		l.expect(0, l.release, "drain db-0")
		l.await("the leave command runs", func() bool { return l.has("handovers") })
	}},
	{"the checkout takes over", func(l *lab) {
		up := len(l.hosts(l.release, "db"))
		l.stop(syscall.SIGKILL)
		l.start(l.checkout)
		l.awaitUp("db", up)
	}},
	{"the member leaves once it has handed over", func(l *lab) { l.write("finish/handover", ""); l.awaitSuccessor("db-0") }},
	{"the release's command gives a member up", func(l *lab) { l.expect(0, l.release, "drain -force db-1"); l.awaitSuccessor("db-1") }},
}

func TestTasks(t *testing.T) {
	play := func(name, file string, steps []step) {
		t.Run(name, func(t *testing.T) { t.Parallel(); newTaskLab(t, file).play(steps) })
	}
	play("takeover", workFile, workSteps(
		step{"the checkout takes over", func(l *lab) { l.takeWorkOver(secondVersion) }},
		step{"the release's commands work with it", func(l *lab) { l.askAboutWork(l.release) }}))
	play("version-3", workFile, workSteps(
		step{"the checkout takes over with version 3", func(l *lab) { l.takeWorkOver(thirdVersion) }},
		step{"a reload goes back to version 2", func(l *lab) { l.reloadWith(secondVersion, thirdVersion); l.awaitWork() }},
		step{"a reload brings version 3", func(l *lab) { l.reloadWith(thirdVersion, secondVersion); l.awaitWork() }}))
	play("handover", shardFile, shardSteps)
	t.Run("results", testResults)
}

// startWork leaves one task that has ended, one that is half done, one that runs, and a job on the worker.
func (l *lab) startWork() {
	l.end(0, "prepare-0", "render-1")
	l.start(l.release)
	l.startJob("mail", "letter")
	l.awaitStart("render-0", 1, "index=0", "count=2")
	l.awaitGone(1, "prepare-0", "render-1")
	l.awaitWork()
	l.awaitArmed("db-0")
	l.accept("db-0", "head-0", "mail-0", "cache-0", "render-0", "train-0", "train-1")
}

func (l *lab) awaitWork() {
	for _, group := range []string{"db", "head", "cache", "render"} {
		l.awaitUp(group, 1)
	}
	l.awaitUp("train", 2)
	l.awaitReady(l.checkout, "mail")
}

func (l *lab) takeWorkOver(version string) {
	released := l.askAboutWork(l.release)
	same(l.t, "the checkout's command", released, l.askAboutWork(l.checkout)) // an upgrade first installs the program
	l.stop(syscall.SIGKILL)
	l.edit(secondVersion, version)
	l.start(l.checkout)
	l.awaitWork()
	await(l.t, "a rank has reported to the new process", func() bool { // until then it is up by its record, and has no condition
		groups := l.document(l.checkout, "status -json")["cluster"].(map[string]any)["groups"].(map[string]any)
		return strings.Contains(fmt.Sprint(groups["train"]), "condition:")
	})
	same(l.t, "the checkout's service", released, l.askAboutWork(l.checkout))
}

// askAboutWork returns the answers that a takeover must not change.
func (l *lab) askAboutWork(program string) any {
	l.expect(0, program, "wait prepare")
	l.expect(125, program, "wait render -timeout 1s")
	l.expectOutput(program, "prepare-0")
	status, plan, fields := l.document(program, "status -json"), l.document(program, "plan -json"), facts{}
	groups := status["cluster"].(map[string]any)["groups"].(map[string]any)
	for _, id := range []string{"db", "head", "cache", "train", "prepare"} {
		addFields(fields, id, groups[id])
	}
	l.assert(status["tasks"] != nil && plan["groups"] != nil, "the status has tasks, and the plan has groups")
	return plain(l.t, map[string]any{"tasks": status["tasks"], "groups": fields, "plan": plan["groups"], "changed": plan["changed"],
		"hosts": l.document(program, "hosts -json db")})
}

func (l *lab) crashWorker() {
	l.assert(!l.has("signaled/"+l.agentOf("letter")), "the worker has got no signal")
	l.finishJob("letter")
	l.crash("mail-0")
	l.awaitRestart("mail-0", 2)
	l.awaitStart("mail-0", 2, "head="+l.awaitUp("head", 1))
}

func (l *lab) rebootDatabase() {
	host := l.awaitUp("db", 1)
	l.reboot("db-0")
	l.awaitRestart("db-0", 2)
	l.awaitStart("db-0", 2, "founding=0", "data=rows", "token=secret", "host="+host)
	l.awaitUp("db", 1)
}

func (l *lab) finishTasks() {
	l.end(0, "render-0", "train-0")
	l.awaitGone(1, "prepare-0", "render-0", "render-1", "cache-0")
	l.awaitGone(2, "train-0", "train-1")
	l.expect(0, l.checkout, "wait")
	l.expectOutput(l.checkout, "render-0")
}

func (l *lab) awaitSuccessor(slot string) {
	old := l.steady[slot]
	l.awaitStart(slot, old.starts+1, "founding=0")
	l.awaitUp("db", 3)
	l.accept(slot)
	l.assert(l.steady[slot].machine != old.machine, "the member has a new machine")
}

// testResults lets the release run a task to its end. The checkout has to repeat the result without a machine, and to
// come to the same one when it is told to run the task again.
func testResults(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys   string
		status int
	}{
		"success":  {`task: {}, command: [sh, -c, "exit 0"]`, 0},
		"failure":  {`task: {maxRestarts: 0}, command: [sh, -c, "exit 7"]`, 7},
		"deadline": {`task: {maxDuration: 5s}, command: [sleep, "3600"]`, 124},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newTaskLab(t, labHead+"  job: {count: 1, "+c.keys+"}\n")
			l.expect(c.status, l.release, "run -until-done")
			released := l.document(l.release, "status -json")["tasks"]
			l.assert(released != nil, "the status has the task")
			l.expect(c.status, l.checkout, "wait job")
			l.expect(c.status, l.checkout, "run -until-done")
			same(t, "tasks", released, l.document(l.checkout, "status -json")["tasks"])
			l.expect(c.status, l.checkout, "run -until-done -retry")
			l.assert(len(l.machines()) == 0, "no machine is left")
		})
	}
}

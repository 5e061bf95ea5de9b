// This file upgrades a provisiond with a quorum, a gang and queues. Their local machines keep the loader, the script
// and the shim of the release. To check more, add a step to one of the tables.

package compat

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

const labHead = `run: lab
home: {url: "https://@home", interval: 2s}
page: {listen: "@page"}
providers:
  here: {local: {}}
groups:
`

const quorumFile = labHead + `  db: {count: 3, membership: quorum, command: ["@dir/member"], healthCommand: ["true"], changeCommand: ["@dir/change"], secretFiles: {TOKEN: secret}}
`

// In clusterFile, the gate is not healthy before the upgrade, so the app has yet to start. The queue of mail has
// all commands, and that of video only a length.
const clusterFile = quorumFile + `  train: {count: 2, membership: gang, command: ["@dir/member"]}
  gate: {count: 1, command: ["@dir/member"], healthCommand: [test, -e, "@dir/open"]}
  app: {count: 1, needs: [db, gate], command: ["@dir/member"], secretFiles: {TOKEN: secret}}
  mail: {command: ["@dir/worker"], jobs: {system: listed, max: 1, idleTime: 5s}}
  video: {command: ["@dir/worker"], jobs: {system: plain, max: 1, idleTime: 5s}}
systems:
  listed:
    command: {survey: [./queue, survey], enroll: [./queue, enroll], drain: [./queue, drain], remove: [./queue, remove], secretFiles: {QUEUE_PASSWORD: secret}}
  plain:
    command: {survey: [./queue, length]}
`

// gangFile has no quorum, so a release may be able to read its store when it refuses that of the others.
const gangFile = labHead + `  train: {count: 2, membership: gang, command: ["@dir/member"]}
`

var quorumSlots = []string{"db-0", "db-1", "db-2"}

// A step does one thing to a lab. All other machines and commands have to stay as they are.
type step struct {
	name string
	run  func(*lab)
}

// takeoverSteps work on clusterFile. The machines of the release have to understand each order and each variable.
var takeoverSteps = []step{
	{"the release starts the cluster", (*lab).startCluster},
	{"the checkout takes over", (*lab).takeOver},
	{"a command that has waited starts", (*lab).openGate},
	{"a command that exits starts again", (*lab).crashApp},
	{"the exit of a rank restarts the gang", (*lab).crashRank},
	{"a member leaves in its turn", (*lab).replaceMember},
	{"the jobs end, and the next one runs", (*lab).finishJobs},
}

// backupSteps work on quorumFile.
var backupSteps = []step{
	{"the release starts the quorum", (*lab).startQuorum},
	{"the checkout starts on a backup of the release", (*lab).restore},
	{"the members come back after a reboot", (*lab).rebootQuorum},
	{"the release refuses the store, or replaces a member in its turn", func(l *lab) { l.goBack("db", 3, l.replaceMember) }},
}

// goingBackSteps work on gangFile. Its machines have the scripts of the checkout.
var goingBackSteps = []step{
	{"the checkout starts the gang", func(l *lab) { l.start(l.checkout); l.awaitUp("train", 2); l.accept("train-0", "train-1") }},
	{"its machines get ready for a reboot", func(l *lab) { l.awaitArmed("train-0", "train-1") }},
	{"the release refuses the store, or restarts the gang", func(l *lab) { l.goBack("train", 2, l.crashRank) }},
}

func TestCluster(t *testing.T) {
	for name, c := range map[string]struct {
		file  string
		steps []step
	}{
		"takeover": {clusterFile, takeoverSteps}, "backup": {quorumFile, backupSteps},
		"going-back": {gangFile, goingBackSteps}, "version": {versionFile, versionSteps},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newLab(t, c.file).play(c.steps)
		})
	}
}

func (l *lab) play(steps []step) {
	for _, s := range steps {
		l.t.Log("step:", s.name)
		s.run(l)
		l.expectSteady()
	}
}

func (l *lab) startQuorum() {
	l.start(l.release)
	hosts := l.awaitUp("db", 3)
	for i, slot := range quorumSlots {
		l.awaitStart(slot, 1, "founding=1", fmt.Sprint("index=", i), "token=secret", "db="+hosts)
	}
	l.accept(quorumSlots...)
}

// startCluster leaves a job on each worker. That of video looks idle and gets SIGTERM, so only the store knows that it still works.
func (l *lab) startCluster() {
	l.write("waiting/mail/letter", "")
	l.write("waiting/video/film", "")
	l.startQuorum()
	l.awaitUp("train", 2)
	l.awaitStart("gate-0", 1)
	l.await("the app has the script, and waits", func() bool {
		lists, err := filepath.Glob(l.state + "/machines/here/*app-0*/home/members")
		must(l.t, err)
		return len(lists) == 1
	})
	l.await("both jobs run", func() bool { return len(l.lines("tries/letter")) > 0 && len(l.lines("tries/film")) > 0 })
	l.awaitReady(l.release, "mail")
	l.await("the worker has got SIGTERM", func() bool { return l.has("signaled/" + l.agentOf("film")) })
	l.accept("train-0", "train-1", "gate-0", "app-0", "mail-0", "video-0")
}

// takeOver also gives the commands of each build to the service of the other, because an upgrade first installs the program.
func (l *lab) takeOver() {
	hosts, targets := l.hosts(l.release, "db"), l.discover()
	l.expect(0, l.checkout, "backup before")
	l.stop(syscall.SIGKILL)
	l.start(l.checkout)
	l.awaitUp("db", 3)
	l.awaitUp("train", 2)
	same(l.t, "hosts", plain(l.t, hosts), plain(l.t, l.hosts(l.release, "db")))
	same(l.t, "members.json", targets, l.discover())
	// The command of the release reads the store, so it may refuse a later format. It must not write half a backup then.
	status, _, _ := l.try(l.release, "backup after")
	l.assert(l.has("before/store.db") && l.has("after/store.db") == (status == 0), "a backup that succeeds has the store")
}

func (l *lab) openGate() {
	l.write("open", "")
	l.awaitStart("app-0", 1, "founding=1", "index=0", "token=secret", "db="+l.awaitUp("db", 3))
	l.awaitUp("app", 1)
	l.accept("app-0")
}

func (l *lab) crashApp() {
	l.crash("app-0")
	l.awaitStart("app-0", 2, "founding=0", "token=secret")
	l.accept("app-0")
}

func (l *lab) crashRank() {
	hosts := l.awaitUp("train", 2)
	l.crash("train-1")
	l.awaitStart("train-0", 2, "index=0", "train="+hosts)
	l.awaitStart("train-1", 2, "index=1", "train="+hosts)
	l.accept("train-0", "train-1")
}

// replaceMember needs the reports of the other members, because the turn comes only once they have been healthy for a while.
func (l *lab) replaceMember() {
	old := l.steady["db-0"]
	l.expect(0, l.checkout, "drain db-0")
	l.awaitStart("db-0", old.starts+1, "founding=0", "token="+l.lines("secret")[0])
	l.awaitUp("db", 3)
	isSuccessor := func(line string) bool { // group index attempt host state
		fields := strings.Fields(line)
		return len(fields) >= 5 && fields[0] == "db" && fields[1] == "0" && fields[3] == l.hosts(l.checkout, "db")["db-0"] && fields[4] == "up"
	}
	l.await("the change commands of the others have seen the successor", func() bool {
		return slices.ContainsFunc(l.lines("lists/db-1"), isSuccessor) && slices.ContainsFunc(l.lines("lists/db-2"), isSuccessor)
	})
	l.accept("db-0")
	l.assert(l.steady["db-0"].machine != old.machine, "the member has a new machine")
}

func (l *lab) finishJobs() {
	agent := l.agentOf("letter")
	l.assert(!l.has("signaled/"+agent), "the worker that stays has got no signal")
	l.expect(0, l.checkout, "drain "+agent)
	l.await("the job system has closed the worker", func() bool { return l.has("closed/" + agent) })
	l.finishJob("letter")
	l.finishJob("film")
	l.await("the job system has removed the worker", func() bool { return !l.has("registered/" + agent) })

	next := l.startJob("mail", "parcel")
	l.assert(slices.Equal(l.lines("tries/parcel"), []string{next + " for " + next}), "the next worker has the variable of its enrollment")
	delete(l.steady, "mail-0")
	delete(l.steady, "video-0")
	l.finishJob("parcel")
	l.await("the workers are given back", func() bool {
		status := l.ask(l.checkout)
		return len(status.slotsOf("mail"))+len(status.slotsOf("video")) == 0 && len(l.machines()) == len(l.steady)
	})
}

// restore does what the manual says after the loss of the state directory. Only the local machines stay in it.
func (l *lab) restore() {
	l.expect(0, l.release, "backup copy")
	targets, password := l.discover(), read(l.t, l.state+"/page-password")
	l.stop(syscall.SIGKILL)
	entries, err := os.ReadDir(l.state)
	must(l.t, err)
	for _, entry := range entries {
		if entry.Name() != "machines" {
			must(l.t, os.RemoveAll(filepath.Join(l.state, entry.Name())))
		}
	}
	entries, err = os.ReadDir(l.dir + "/copy")
	must(l.t, err)
	for _, entry := range entries {
		must(l.t, os.Rename(filepath.Join(l.dir, "copy", entry.Name()), filepath.Join(l.state, entry.Name())))
	}
	l.start(l.checkout)
	l.awaitUp("db", 3)
	same(l.t, "members.json", targets, l.discover())
	l.assert(slices.Equal(password, read(l.t, l.state+"/page-password")), "the page keeps its password")
	l.assert(!l.ask(l.checkout).Cluster.Status.Paused, "the store knows all machines")
	l.crashMember()
}

// crashMember shows that the service answers the members. Without an answer the command would start again too,
// but with its old secret.
func (l *lab) crashMember() {
	l.write("secret", "renewed\n")
	l.expect(0, l.checkout, "reload")
	l.crash("db-1")
	l.awaitStart("db-1", l.steady["db-1"].starts+1, "founding=0", "token=renewed")
	l.awaitUp("db", 3)
	l.accept("db-1")
}

// rebootQuorum first reboots one member, and then all at once, as a power cut does. The release would have replaced them.
func (l *lab) rebootQuorum() {
	l.awaitArmed(quorumSlots...)
	for _, slots := range [][]string{{"db-2"}, quorumSlots} {
		l.reboot(slots...)
		for _, slot := range slots {
			was := l.steady[slot]
			l.awaitStart(slot, was.starts+1, "founding=0", "token="+l.lines("secret")[0])
			l.steady[slot] = occupant{was.machine, was.starts + 1}
		}
		l.awaitUp("db", 3)
	}
}

// goBack starts the release on the store of the checkout. If it serves the group, work has to succeed.
// If it refuses the store, the checkout has to find that whole.
func (l *lab) goBack(group string, count int, work func()) {
	l.stop(syscall.SIGKILL)
	l.launch(l.command(context.Background(), l.release, "run"))
	refuses := false
	await(l.t, "the release serves or ends", func() bool {
		select {
		case <-l.ended:
			refuses = true
		default:
		}
		return refuses || len(l.hosts(l.release, group)) == count
	})
	if !refuses {
		work()
		return
	}
	l.t.Log("note: no rollback: the release refuses the store with the group", group)
	l.assert(l.awaitExit() != 0, "the refusal is an error")
	l.start(l.checkout)
	l.awaitUp(group, count)
}

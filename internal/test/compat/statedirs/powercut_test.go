//go:build linux

// This file starts the checkout on what a power cut has left of a release's service and machines. Those boot from their
// recorded disks, so they run the release's script for every boot and read the release's files.

package statedirs

import (
	"os"
	"slices"
	"strings"
	"testing"
)

var powerCuts = map[string]func(*lab){
	"8c218144": recoverTasks,
	"ddca8b1e": recoverDeploy,
	"029b608a": recoverSetups,

	"b6ea7df5-cluster-3": recoverCluster,
	"0b19f77b-cluster-3": recoverCluster,
}

func TestPowerCut(t *testing.T) {
	t.Parallel()
	for fixture, story := range powerCuts {
		t.Run(fixture, func(t *testing.T) {
			t.Parallel()
			l, _ := open(t, fixture)
			before := l.machines()
			story(l)
			for _, m := range l.machines() {
				l.assert(slices.Contains(before, m) || l.isFree(m.slot()), "%s has no new machine", m.slot())
			}
			for _, m := range before {
				l.assert(slices.Contains(l.machines(), m) || l.isFree(m.slot()), "%s keeps its machine", m.slot())
			}
		})
	}
}

// TestResultsWithoutStore is like the restore of a backup that is older than the end of the tasks.
func TestResultsWithoutStore(t *testing.T) {
	t.Parallel()
	l, _ := open(t, "8c218144")
	l.remove("provisiond.state/store.db")
	l.remove("provisiond.state/machines")
	l.start()
	l.expectEndedTasks()
}

func (l *lab) expectEndedTasks() {
	l.t.Helper()
	l.expect(0, "wait prepare")
	l.expect(7, "wait broken")
	l.expectLog("prepare-0")
	l.awaitHistory("prepare-0", "index=0")
	l.awaitHistory("broken-0", "index=0")
}

// recoverTasks has a file of version 2 that lacks the quorum archive. The secret of db has been renewed, two tasks have ended,
// and only its disk knows that render-1 is done. The worker of stuck does not survive a reboot.
func recoverTasks(l *lab) {
	l.allow("render", "stuck")
	l.expectEndedTasks() // while the service is stopped
	l.start()
	l.switchOn("archive-0", "db-0", "render-0", "render-1")

	l.awaitGone("render-1", 1)
	l.awaitStart("db-0", 2, "founding=0", "data=rows", "token=renewed")
	l.awaitUp("db", 1)
	l.awaitStart("render-0", 2, "index=0", "count=2")
	l.end(0, "render-0")
	l.awaitGone("render-0", 2)
	l.expect(0, "wait render")
	l.expectLog("render-1")
	l.expectEndedTasks()

	l.edit("groups:\n", "groups:\n  archive: {count: 1, membership: quorum, healthCommand: ['true'], command: [database], provider: here}\n")
	l.expect(0, "reload")
	l.awaitUp("archive", 1)
	l.awaitStart("archive-0", 2, "founding=0", "data=rows")
	l.awaitHistory("archive-0", "founding=1", "founding=0")
	l.awaitHistory("db-0", "founding=1", "founding=0")
}

// recoverDeploy has one machine of web in its new setup, and one of api with a new command that is not ready. The other two
// wait for their turns, and only the store has the new files. One task has ended, one is half done, and one is canceled. The
// quorum archive has a count of 0.
func recoverDeploy(l *lab) {
	inTurns := func(group string) (ahead, behind string) {
		if len(l.history(group+"-1")) > len(l.history(group+"-0")) {
			return group + "-1", group + "-0"
		}
		return group + "-0", group + "-1"
	}
	inSetup, behindSetup := inTurns("web")
	started, behindStart := inTurns("api")
	l.allow("render")
	l.start()
	l.switchOn("db-0", "archive-0", "web-0", "web-1", "api-0", "api-1", "render-0")

	l.awaitStart("db-0", 3, "founding=0", "data=rows", "token=secret")
	l.awaitStart("archive-0", 2, "founding=0", "data=rows")
	l.awaitStart("render-0", 3, "index=0", "count=2")
	l.end(0, "render-0")
	l.awaitGone("render-0", 3)
	l.awaitGone("render-1", 2)
	l.awaitGone("prepare-0", 1)
	l.awaitGone("dropped-0", 1)
	l.expect(0, "wait render")
	l.expect(0, "wait prepare")
	l.expect(130, "wait dropped")
	l.expectOutputs("render", 2)
	l.expectOutputs("prepare", 1)
	l.expectLog("render-1")

	l.awaitHistory(inSetup, "setup=first", "page=first", "setup=web", "setup=web", "page=web") // the power cut has ended the setup
	l.awaitHistory(started, "setup=first", "page=first", "setup=api", "page=api", "page=api")
	l.awaitHistory(behindSetup, "setup=first", "page=first", "page=first", "setup=web", "page=web")
	l.awaitHistory(behindStart, "setup=first", "page=first", "page=first", "setup=api", "page=api")
	l.awaitHistory("db-0", "setup=first", "founding=1", "founding=0")
	l.awaitHistory("archive-0", "founding=1", "founding=0")
}

// recoverSetups has undone in the setup of a deploy, and founder in its first setup. The secret of rotated has been replaced,
// and one share of render has ended without a report.
func recoverSetups(l *lab) {
	l.allow("render")
	// Without a service, a machine runs its copy of the release's script, and saves it under this name.
	script := l.machineIn("render-0").dir + "/home/.swactor-script"
	must(l.t, os.Remove(script))
	l.switchOn("render-0")
	l.await("render-0 runs its copy of the script", func() bool { return readIfExists(l.t, script) != "" })
	l.start()
	l.switchOn("kept-0", "rotated-0", "undone-0", "founder-0")

	for _, group := range []string{"kept", "rotated"} {
		l.awaitHistory(group+"-0", "setup=first", "page=first", "page=first")
	}
	l.await("the check of kept finds what the setup has built", func() bool {
		_, err := os.Stat(l.machineIn("kept-0").dir + "/home/ready")
		return err == nil
	})
	l.expect(0, "restart kept")
	l.expect(0, "restart rotated")

	l.awaitStart("undone-0", 4, "setup=web")
	l.write("web/page", "first")
	l.expect(0, "reload undone")

	l.awaitStart("founder-0", 2, "setup=api")
	l.remove("hold/setup-api")
	l.awaitStart("founder-0", 3, "founding=1", "data=rows")

	l.awaitStart("render-0", 2)
	l.end(0, "render-0")
	l.awaitGone("render-0", 2)
	l.expect(0, "wait render")
	l.expectOutputs("render", 2)
	for name, want := range map[string]string{"last.model": "model of render-0\n", "report": "report of render-0\n"} {
		l.assert(l.read("results/render/latest/0/"+name) == want, "%s is collected", name)
	}
	l.assert(strings.Contains(l.status().task("render").Result.Missing, "render-1"), "the result names the share that lacks an output")

	// A restart repeats the setup only if one of its inputs has changed.
	l.awaitHistory("kept-0", "setup=first", "page=first", "page=first", "page=first")
	l.awaitHistory("rotated-0", "setup=first", "page=first", "page=first", "setup=first", "page=first")
	// The old setup fails when it is repeated, but the machine knows that it has worked before.
	l.awaitHistory("undone-0", "setup=first", "page=first", "setup=web", "setup=web", "setup=first", "page=first")

	const replaced = "a-token-that-is-replaced" // the state directory has only its digest
	l.assert(strings.Contains(readIfExists(l.t, l.machineIn("rotated-0").dir+"/home/log"), replaced), "the machine has printed its first token")
	l.await("the log has a line for each start", func() bool {
		shown := l.expect(0, "logs -all rotated-0")
		l.assert(!strings.Contains(shown, replaced), "the log hides the replaced secret")
		return strings.Count(shown, "the token is") == 3
	})
}

// recoverCluster has the file clusterFile. Its worker does not survive a reboot.
func recoverCluster(l *lab) {
	l.allow("mail")
	l.start()
	l.switchOn("db-0", "db-1", "db-2", "train-0", "train-1", "app-0")
	for _, slot := range []string{"db-0", "db-1", "db-2"} {
		l.awaitStart(slot, 2, "founding=0", "data=rows", "token=secret")
	}
	l.awaitUp("db", 3)
	l.awaitUp("train", 2)
	l.awaitUp("app", 1)
}

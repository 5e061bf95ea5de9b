// This file upgrades a provisiond with a file of version 3 in the middle of a deploy. Its local machines keep the scripts of
// the release. After each step, all other machines, commands and setups have to be as they were.

package compat

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// deployFile names no path of the site and has no deadline, so that it can be kept as a sample.
const deployFile = "version: 3\n" + labHead + `  db: {count: 1, membership: quorum, files: app, setup: set-up, command: database, healthCommand: "true", secretFiles: {TOKEN: secret}}
  archive: {count: 1, membership: quorum, command: database, healthCommand: "true"}
  web: {count: 2, files: web, setup: set-up, command: serve, env: {PORT: 8080}}
  api: {count: 2, files: api, setup: set-up, command: serve, readyCommand: is-ready}
  render: {count: 2, files: app, setup: set-up, command: produce, task: {outputs: results}}
  prepare: {files: app, command: produce, task: {outputs: results}}
  dropped: {command: share, task: {}}
`

// liveGroups have a timer, a program in their spec, and files that the shim installs.
const liveGroups = `  timed: {command: share, task: {maxDuration: 1h}}
  pinned: {count: 1, inPlace: false, files: app, setup: set-up, command: serve}
  mail: {files: app, setup: set-up, command: [follower], jobs: {max: 1, warm: 1}}
systems:
  listed:
    command: {survey: [./queue, survey], enroll: [./queue, enroll], drain: [./queue, drain], remove: [./queue, remove], secretFiles: {QUEUE_PASSWORD: secret}}
`

// deploySlots have machines after beginDeploy.
var deploySlots = []string{"db-0", "archive-0", "web-0", "web-1", "api-0", "api-1", "render-0"}

func TestDeploy(t *testing.T) {
	newProgramLab(t, deployFile+liveGroups).play([]step{
		{"the release begins a deploy", func(l *lab) {
			l.beginDeploy()
			l.startJob("mail", "letter")
			l.awaitStart("timed-0", 1)
			l.awaitStart("pinned-0", 2)
			l.accept("mail-0", "timed-0", "pinned-0")
		}},
		{"the checkout takes over", (*lab).takeDeployOver},
		{"the deploy reaches all machines", func(l *lab) {
			l.finishDeploy()
			for _, group := range []string{"web", "api"} {
				for _, slot := range []string{group + "-0", group + "-1"} {
					l.expectHistory(slot, "setup=first", "page=first", "setup="+group, "page="+group)
					l.awaitRestart(slot, 4)
				}
			}
		}},
		{"the job and the task end, and the outputs arrive", func(l *lab) { l.finishJob("letter"); l.finishRender(2) }},
		{"the database finds its data after a reboot", func(l *lab) {
			l.reboot("db-0")
			l.awaitStart("db-0", 3, "founding=0", "data=rows", "token=secret")
			l.awaitRestart("db-0", 3)
		}},
		{"the deploy ends", func(l *lab) { l.expect(0, l.checkout, "wait web"); l.expect(0, l.checkout, "wait api") }},
		{"the release's commands work with the checkout's service", (*lab).giveOrders},
	})
}

// beginDeploy leaves one machine of web in its new setup, and one of api with a new command that is not ready. The other two
// wait for their turns. One task has ended, one is half done, and one is canceled. The quorum archive is held at a count of 0.
func (l *lab) beginDeploy() {
	l.end(0, "prepare-0", "render-1")
	l.start(l.release)
	l.awaitStart("dropped-0", 1)
	l.expect(0, l.release, "cancel dropped")
	l.awaitGone(1, "prepare-0", "dropped-0")
	l.awaitGone(2, "render-1")
	l.awaitStart("render-0", 2)
	for _, group := range []string{"db", "archive", "web", "api"} {
		l.expect(0, l.release, "wait "+group)
	}
	l.awaitArmed(deploySlots...)

	l.edit("archive: {count: 1", "archive: {count: 0")
	l.write("hold/setup-web", "")
	l.write("hold/ready-api", "")
	for _, group := range []string{"web", "api"} {
		l.write(group+"/page", group)
		l.expect(0, l.release, "reload "+group)
		l.write(group+"/page", "half-edited") // only the store has what is being deployed
	}
	l.await("one machine of each group has the new program", func() bool {
		web, _ := l.inTurns("web")
		api, _ := l.inTurns("api")
		return len(l.starts(web)) == 3 && len(l.starts(api)) == 4
	})
	l.accept(deploySlots...)
}

// inTurns returns the two slots of a group in the middle of a deploy.
func (l *lab) inTurns(group string) (ahead, behind string) {
	if len(l.starts(group+"-1")) > len(l.starts(group+"-0")) {
		return group + "-1", group + "-0"
	}
	return group + "-0", group + "-1"
}

func (l *lab) takeDeployOver() {
	l.awaitHalfDeployed()
	released := l.askAboutPrograms(l.release)
	same(l.t, "the checkout's command", released, l.askAboutPrograms(l.checkout))
	l.stop(syscall.SIGKILL)
	l.start(l.checkout)
	l.ask(l.checkout)
	same(l.t, "the checkout's service", released, l.askAboutPrograms(l.checkout))
	l.awaitHalfDeployed()
}

// rollout returns what the status says about the program of a group.
func (l *lab) rollout(program, group string) map[string]any {
	l.t.Helper()
	var found map[string]any
	l.await("the status has the program of "+group, func() bool {
		found = l.document(program, "status -json")
		for _, key := range []string{"cluster", "groups", group, "program"} {
			found, _ = found[key].(map[string]any)
		}
		return found != nil
	})
	return found
}

// awaitHalfDeployed waits until the running service has heard how far the deploy is.
func (l *lab) awaitHalfDeployed() {
	for _, group := range []string{"web", "api"} {
		l.await("one of two machines of "+group+" has reported the new program", func() bool {
			r := l.rollout(l.checkout, group)
			return r["pending"] == true && r["have"] == 1.0 && r["of"] == 2.0
		})
	}
}

// askAboutPrograms returns the answers that a takeover must not change.
func (l *lab) askAboutPrograms(program string) any {
	wanted := map[string]any{}
	for _, group := range []string{"db", "web", "api"} {
		wanted[group] = l.rollout(program, group)["wanted"]
	}
	l.expect(0, program, "wait prepare")
	l.expect(130, program, "wait dropped")
	return map[string]any{"wanted": wanted, "tasks": l.document(program, "status -json")["tasks"]}
}

// finishDeploy returns once the last commands have started. They are steady only 30 seconds later.
func (l *lab) finishDeploy() {
	must(l.t, os.RemoveAll(l.dir+"/hold"))
	for _, group := range []string{"web", "api"} {
		for _, slot := range []string{group + "-0", group + "-1"} {
			l.await(slot+" runs the new program", func() bool { return slices.Contains(l.starts(slot), "page="+group+" directory=work") })
		}
	}
}

// finishRender ends the last share, which has to have so many setups and starts.
func (l *lab) finishRender(starts int) {
	l.end(0, "render-0")
	l.awaitGone(starts, "render-0")
	l.awaitGone(2, "render-1")
	l.awaitGone(1, "prepare-0", "dropped-0")
	l.expect(0, l.checkout, "wait render")
	l.expect(0, l.checkout, "wait prepare")
	l.expect(130, l.checkout, "wait dropped")
	l.expectResults("results", "render", 2)
	l.expectResults("results", "prepare", 1)
	l.expectOutput(l.checkout, "render-1")
	l.assert(!strings.Contains(l.expect(0, l.checkout, "logs render-1"), "starting release"), "the log leaves the lines of the release's scripts out")
}

func (l *lab) giveOrders() {
	l.expect(0, l.release, "restart -together api")
	for _, slot := range []string{"api-0", "api-1"} {
		l.awaitStart(slot, 5, "page=api")
		l.awaitRestart(slot, 5)
	}
	l.expect(0, l.release, "reload db") // its directory is unchanged
	l.expect(0, l.release, "cancel timed")
	l.expect(0, l.release, "erase -yes archive")
	l.awaitGone(1, "timed-0", "archive-0")

	const typed = "provisiond restart w" // an installed completion script asks like this
	offered, err := l.command(l.t.Context(), l.checkout, "__complete", typed, typed).Output()
	must(l.t, err)
	l.assert(slices.Contains(strings.Fields(string(offered)), "web"), "the completion offers the group: "+string(offered))
}

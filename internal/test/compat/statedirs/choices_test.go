//go:build linux

// This file has the scenario "choices". Its state directory says things that the file and the disk no longer say.

package statedirs

import (
	"context"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// retiredGroup leaves choicesFile before the recording ends. Its secret stays on the disk.
const retiredGroup = "  retired: {count: 0, provider: here, command: [member], secretFiles: {TOKEN: site/old-token}}\n"

// In choicesFile, pinned refers to an image by its name, the files of web are a repository, and render has no directory for its
// outputs. That task is half done.
const choicesFile = `providers:
  here: {local: {}}
  aws: {ec2: {region: eu-west-1, address: private}}
groups:
` + retiredGroup + `  pinned: {count: 1, provider: aws, shape: {image: self/runner-*, instanceType: t3.small}, command: [member]}
  web: {count: 1, provider: here, files: app, setup: set-up, command: list-files}
  render: {count: 2, provider: here, files: job, command: produce, task: {}}
`

// timerKey is the machine for which the recording has the script of a timer.
var timerKey = provisioning.ExternalKey{Run: run, Node: "timed-0", Attempt: 1}

func arrangeChoices(l *lab) {
	for _, name := range []string{"app/page", "app/notes", "job/page", "site/page", "site/old-token"} {
		l.write(name, "first")
	}
	l.git("init", "--quiet", "--template=", "app")
	l.write("newest-image", "ami-0000000a")
	l.write("timer", phonehome.Timer(provisioning.CreateLeaseRequest{Key: timerKey, EndAfter: time.Hour}, "exit")) // the checkout is the release
	l.end(0, "render-1")
	l.start()
	l.awaitStart("web-0", 2, "files=notes,page")
	l.awaitStart("render-0", 1)
	l.awaitGone("render-1", 1)

	l.edit(retiredGroup, "")
	l.expect(0, "reload")
	l.await("pinned is up", func() bool { return l.status().group("pinned").Up == 1 })
	l.remove("newest-image")
}

func proceedChoices(l *lab) {
	l.allow("pinned", "web", "render-0", "site")
	l.remove("launched-image")
	l.write("app/.git/info/exclude", "notes\n")
	l.edit("groups:\n", "groups:\n  site: {provider: here, files: site, command: list-files, task: {maxDuration: 6h}}\n")
	l.expect(0, "reload web")
	l.end(0, "render-0")

	l.checkAtOnce(map[string]func(*lab){
		// An archive without its rule for git would stay, because the rules of an earlier release give the same one again.
		"git":      func(l *lab) { l.awaitStart("web-0", 4, "files=page") },
		"withheld": func(l *lab) { l.awaitStart("site-0", 1, "files=page") },
		"timer":    func(l *lab) { l.expectTimerIsRenewed("site-0") },
		"unit":     func(l *lab) { l.expectSameTimerUnit("site-0") },
		"prompt":   func(l *lab) { l.expectPrompt("pinned-0") },
		"images": func(l *lab) {
			l.await("the drain brings a new machine", func() bool { return l.read("launched-image") != "" })
			l.assert(l.read("launched-image") == "ami-0000000a", "it has the image that the release has looked up: %s", l.read("launched-image"))
		},
		"outputs": func(l *lab) {
			l.expect(0, "wait render")
			l.expectOutputsIn("provisiond.state/outputs", "render", 2)
		},
	})
}

// checkAtOnce runs each check in a subtest, so that one failure hides no other. They must not change the fields of the lab.
func (l *lab) checkAtOnce(checks map[string]func(*lab)) {
	var running sync.WaitGroup
	for name, check := range checks {
		running.Go(func() {
			l.t.Run(name, func(t *testing.T) {
				own := *l
				own.t = t
				check(&own)
			})
		})
	}
	running.Wait()
}

func (l *lab) git(args ...string) {
	command := exec.Command("git", args...)
	command.Dir, command.Env, command.Stderr = l.dir, []string{l.path(), "HOME=" + l.dir}, l.t.Output()
	must(l.t, command.Run())
}

// expectPrompt drains a machine whose loop cannot fetch that order, and expects that its script of members prompts the loop.
func (l *lab) expectPrompt(slot string) {
	m := l.machineIn(slot)
	defer l.relay.mute(m.key.Token())()
	l.expect(0, "drain "+slot)
	l.await("the script of members prompts the loop", func() bool {
		home := strings.TrimPrefix(m.dir, l.dir) + "/home/"
		return l.has(home+".swactor-prompt") || l.has(home+"prompted") // the loop may have taken it
	})
}

// expectTimerIsRenewed runs the release's timer on a machine with the checkout's scripts, which have to renew it. The timer
// gets the directory of that machine, and runs without a unit.
func (l *lab) expectTimerIsRenewed(slot string) {
	const recordedHome = "/var/lib/phonehome-"
	l.awaitStart(slot, 1)
	home, script := l.machineIn(slot).dir+"/home", l.read("timer")
	l.assert(strings.Count(script, "/var/") == 1 && strings.Contains(script, recordedHome+timerKey.Token()), "the timer names only its directory")
	install := exec.Command("sh", "-c", strings.Replace(script, recordedHome+timerKey.Token(), `"$0"`, 1), home)
	install.Env = []string{l.path()}
	must(l.t, install.Run())

	ctx, stop := context.WithCancel(l.t.Context())
	timer := exec.CommandContext(ctx, "sh", home+".sh")
	must(l.t, timer.Start())
	defer func() {
		stop()
		_ = timer.Wait() // the error is the signal
	}()
	l.await("the timer has taken a request", func() bool {
		return len(strings.Fields(readIfExists(l.t, home+".timer"))) == 3 // its seconds, its process and that request
	})
}

// expectSameTimerUnit expects that the checkout's script for every boot names the unit of the release's timer. Only then does systemd
// refuse a second one.
func (l *lab) expectSameTimerUnit(slot string) {
	l.awaitStart(slot, 1)
	l.awaitArmed(slot)
	m := l.machineIn(slot)
	unit := regexp.MustCompile(`--unit=\S+ `).FindString(l.read("timer"))
	script := readIfExists(l.t, m.dir+"/per-boot/phonehome-"+m.key.Token())
	l.assert(unit != "" && strings.Contains(script, unit), "the script for every boot has %q", unit)
}

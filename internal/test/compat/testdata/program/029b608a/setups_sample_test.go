// This file starts the checkout on what a power cut has left of a provisiond of 029b608a. That release was the first whose
// machines keep notes on their setup, and whose state directory has digests of secrets.

package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/swactor/provisioning/phonehome/localmachine"
)

// setupsFile names no path of the site and has no deadline, so that it can be kept as a sample.
const setupsFile = "version: 3\n" + labHead + `  kept:
    count: 1
    files: app
    gitignore: true
    shell: bash
    setup: set-up && touch built
    setupInputs: [MODE, TOKEN]
    env: {MODE: fast}
    secretFiles: {TOKEN: secret}
    command: serve
    healthCommand: test -e "$SWACTOR_FILES/built"
  rotated: {count: 1, files: app, setup: set-up, setupInputs: [TOKEN], secretFiles: {TOKEN: rotating}, command: leak}
  undone: {count: 1, files: web, setup: set-up-once, command: serve}
  founder: {count: 1, membership: quorum, files: api, setup: set-up, command: database, healthCommand: "true"}
  render: {count: 2, command: leave-files, task: {outputs: results, collect: ["*.model", report]}}
`

var setupsScripts = map[string]string{
	"leak": `echo "the token is $TOKEN"
exec serve`,
	// This setup fails when it is repeated for the same page.
	"set-up-once": `set-up && mkdir "$PHONEHOME/once-$(cat "$SWACTOR_FILES/page")"`,
	// Only the first share writes a report.
	"leave-files": `echo "model of $SWACTOR_NODE" >last.model
[ "$SWACTOR_INDEX" != 0 ] || echo "report of $SWACTOR_NODE" >report
exec produce`,
}

const firstToken = "a-token-that-is-replaced"

// setupsSlots have machines in the sample.
var setupsSlots = []string{"kept-0", "rotated-0", "undone-0", "founder-0", "render-0"}

// setupsRecords has a pattern for each record that the sample is kept for.
var setupsRecords = map[string]string{
	"memo/members/render/task":            `"missing":\[\{"text":.*"slots":"Ag=="`,
	"memo/members//programs/undone/state": `"permits":\{"0":\{"attempt":`,
}

// setupsFiles has a pattern for each file of the state directory that the sample is kept for.
var setupsFiles = []string{
	"redacted.json",
	".gitignore",
	"machines/here/*-kept-0/home/.swactor-inputs",
	"machines/here/*-kept-0/home/.swactor-built",
	"machines/here/*-kept-0/home/.swactor-programs/*.copy/built",
	"machines/here/*-rotated-0/home/.swactor-inputs",
	"machines/here/*-undone-0/home/.swactor-setup-was",
	"machines/here/*-founder-0/home/.swactor-preparing",
}

func newSetupsLab(t *testing.T, file string) *lab {
	l := newProgramLab(t, file)
	l.install(setupsScripts)
	return l
}

// stateFile returns the only path in the state directory that matches a pattern.
func (l *lab) stateFile(pattern string) string {
	l.t.Helper()
	paths, err := filepath.Glob(filepath.Join(l.state, pattern))
	must(l.t, err)
	l.assert(len(paths) == 1, "the state directory has "+pattern)
	return paths[0]
}

// TestRecordSetupsSample cuts the power while undone is in the setup of a deploy, and founder in its first setup. The secret of
// rotated has been replaced, and one share of render has ended without a report.
func TestRecordSetupsSample(t *testing.T) {
	l := newSetupsLab(t, setupsFile)
	l.checkout = l.release
	l.write("rotating", firstToken+"\n")
	l.write("api/page", "api")
	l.write("hold/setup-api", "")
	l.write("hold/setup-web", "")
	l.end(0, "render-1")
	l.start(l.release)
	for _, group := range []string{"kept", "rotated", "undone"} {
		l.expect(0, l.release, "wait "+group)
	}
	l.awaitGone(1, "render-1")
	l.awaitStart("render-0", 1)
	l.awaitStart("founder-0", 1, "setup=api")
	l.awaitArmed(setupsSlots...)

	l.write("rotating", "the-token-of-today\n")
	l.expect(0, l.release, "reload")
	l.write("web/page", "web")
	l.expect(0, l.release, "reload undone")
	l.awaitStart("undone-0", 3, "setup=web")

	l.stop(syscall.SIGKILL)
	l.power((*localmachine.Provider).SwitchOff, setupsSlots...)
	l.expectRecords(setupsRecords)
	for _, pattern := range setupsFiles {
		l.stateFile(pattern)
	}
	l.saveSample("app", "web", "api", "results", "rotating", "hold")
}

func TestSetupsSample(t *testing.T) {
	l := newSetupsLab(t, "")
	l.loadSample(setupsRecords)
	for _, pattern := range setupsFiles {
		l.stateFile(pattern)
	}
	l.assert(strings.Contains(fmt.Sprint(l.choices()["programs"]), "+gitignore"), "the keys of a program have +gitignore")
	machines := l.machines()
	l.bootWithoutService("render-0")
	l.start(l.checkout)
	l.power((*localmachine.Provider).SwitchOn, "kept-0", "rotated-0", "undone-0", "founder-0")

	l.expectBootsWithoutSetup()
	l.expect(0, l.checkout, "restart kept")
	l.expect(0, l.checkout, "restart rotated")
	l.undoDeploy()
	l.finishFounding()
	l.finishCollecting()

	// A restart repeats the setup only if one of its inputs has changed.
	l.expectHistory("kept-0", "setup=first", "page=first", "page=first", "page=first")
	l.expectHistory("rotated-0", "setup=first", "page=first", "page=first", "setup=first", "page=first")
	// The old setup fails when it is repeated, but the machine knows that it has worked before.
	l.expectHistory("undone-0", "setup=first", "page=first", "setup=web", "setup=web", "setup=first", "page=first")
	l.expectRedactedLog()

	machines = slices.DeleteFunc(machines, func(dir string) bool { return strings.HasSuffix(dir, "-render-0") })
	l.assert(slices.Equal(machines, l.machines()), "all other groups keep their machines")
}

// bootWithoutService makes a machine run the script of the release, which is in its program for every boot. With a service,
// it would fetch the checkout's instead. The script saves itself as .swactor-script when it starts.
func (l *lab) bootWithoutService(slot string) {
	script := l.stateFile("machines/here/*-" + slot + "/home/.swactor-script")
	must(l.t, os.Remove(script))
	l.power((*localmachine.Provider).SwitchOn, slot)
	l.await(slot+" runs its copy of the script", func() bool { return readIfExists(l.t, script) != "" })
}

// expectBootsWithoutSetup also shows that the check of kept still finds what the setup has built.
func (l *lab) expectBootsWithoutSetup() {
	for _, group := range []string{"kept", "rotated"} {
		l.expectHistory(group+"-0", "setup=first", "page=first", "page=first")
	}
	ready := l.stateFile("machines/here/*-kept-0/home") + "/ready"
	l.await("kept-0 passes its check", func() bool { return l.has(strings.TrimPrefix(ready, l.dir)) })
}

func (l *lab) undoDeploy() {
	l.awaitStart("undone-0", 4, "setup=web")
	l.write("web/page", "first")
	l.expect(0, l.checkout, "reload undone")
}

// finishFounding expects that a founder whose setup the power cut has ended is still a founder.
func (l *lab) finishFounding() {
	l.awaitStart("founder-0", 2, "setup=api")
	must(l.t, os.Remove(l.dir+"/hold/setup-api"))
	l.awaitStart("founder-0", 3, "founding=1", "data=rows")
}

// finishCollecting ends the last share, whose outputs the script of the release delivers.
func (l *lab) finishCollecting() {
	l.awaitStart("render-0", 2)
	l.end(0, "render-0")
	l.awaitGone(2, "render-0")
	l.expect(0, l.checkout, "wait render")
	l.expectResults("results", "render", 2)
	for name, want := range map[string]string{"0/last.model": "model of render-0\n", "0/report": "report of render-0\n"} {
		same(l.t, "the collected file "+name, want, string(read(l.t, l.dir+"/results/render/latest/"+name)))
	}
	tasks := fmt.Sprint(l.document(l.checkout, "status -json")["tasks"])
	l.assert(strings.Contains(tasks, "missing:render-1 ("), "the result names the share that lacks an output: "+tasks)
}

// expectRedactedLog expects that the replaced secret stays hidden, although only its digest has been stored.
func (l *lab) expectRedactedLog() {
	onDisk := string(read(l.t, l.stateFile("machines/here/*-rotated-0/home/log")))
	l.assert(strings.Contains(onDisk, firstToken), "the machine has printed its first token")
	shown := l.expect(0, l.checkout, "logs -all rotated-0")
	l.assert(strings.Count(shown, "the token is") == 3, "the log has a line for each start:\n"+shown)
	l.assert(!strings.Contains(shown, firstToken), "the log hides the replaced secret")
}

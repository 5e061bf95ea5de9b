// This file changes the version of a file whose machines the release has rented.

package compat

import (
	"slices"
	"syscall"
)

// In versionFile, web has no key of a cluster, so the two versions give it different boots.
const versionFile = labHead + `  web: {count: 1, command: ["@dir/member"], readyCommand: ["true"], userDataFile: setup, rollout: {maxUnavailable: 1, haltAfter: 1}}
  gate: {count: 1, command: ["@dir/member"], healthCommand: ["true"]}
`

const firstVersion, secondVersion = "run: lab\n", "version: 2\nrun: lab\n"

// versionSteps work on versionFile.
var versionSteps = []step{
	{"the release starts the groups", func(l *lab) {
		l.writeSetup("good", "true")
		l.start(l.release)
		l.awaitUp("web", 1)
		l.awaitUp("gate", 1)
		l.accept("web-0", "gate-0")
	}},
	{"the checkout takes over with version 2", func(l *lab) { l.restartWith(secondVersion, firstVersion, l.checkout) }},
	{"a reload goes back to version 1", func(l *lab) { l.reloadWith(firstVersion, secondVersion) }},
	{"the release takes over", func(l *lab) { l.restartWith(firstVersion, firstVersion, l.release) }},
	{"the checkout takes over", func(l *lab) { l.restartWith(firstVersion, firstVersion, l.checkout) }},
	{"a reload brings version 2", func(l *lab) { l.reloadWith(secondVersion, firstVersion) }},
	{"a halt goes back to the boot and the user data of the release", (*lab).haltUserData},
	{"a new spec is supervised", (*lab).superviseWeb},
	{"a restart goes back to version 1", func(l *lab) { l.restartWith(firstVersion, secondVersion, l.checkout) }},
	{"the group is still supervised", func(l *lab) { l.crash("web-0"); l.awaitRestart("web-0", 5) }},
}

// writeSetup writes user data that notes its name, and ends with a command.
func (l *lab) writeSetup(name, last string) {
	l.write("setup", "#!/bin/sh\necho "+name+" >>'"+l.dir+"/setups'\n"+last+"\n")
}

func (l *lab) restartWith(version, before, program string) {
	l.stop(syscall.SIGKILL)
	l.edit(before, version)
	l.start(program)
	l.awaitUp("web", 1)
	l.awaitUp("gate", 1)
}

func (l *lab) reloadWith(version, before string) {
	l.edit(before, version)
	l.expect(0, l.checkout, "reload")
}

// haltUserData also takes the change back, which has to leave the machine of the fallback alone.
func (l *lab) haltUserData() {
	l.writeSetup("bad", "false")
	l.expect(0, l.checkout, "reload")
	l.awaitStart("web-0", 2, "index=") // only a supervised command gets an index
	l.awaitUp("web", 1)
	l.assert(slices.Equal(l.lines("setups"), []string{"good", "bad", "good"}), "the halt has brought the old user data back")
	l.accept("web-0")
	l.writeSetup("good", "true")
	l.expect(0, l.checkout, "reload")
}

func (l *lab) superviseWeb() {
	l.edit("web: {", "web: {env: {REVISION: second}, ")
	l.expect(0, l.checkout, "reload")
	l.awaitStart("web-0", 3, "index=0")
	l.awaitUp("web", 1)
	l.accept("web-0")
	l.crash("web-0")
	l.awaitRestart("web-0", 4)
}

// awaitRestart waits for the nth start in a slot, and expects it on the machine that the slot has had.
func (l *lab) awaitRestart(slot string, n int) {
	l.awaitStart(slot, n)
	l.steady[slot] = occupant{l.steady[slot].machine, n}
}

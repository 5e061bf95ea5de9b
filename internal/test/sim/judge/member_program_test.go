//go:build proof

// This file has the programs on the disk of a member: it fetches and installs them for the script, and runs their code.

package judge

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"time"
)

// These are counted in verdict.seen.
const (
	failedFetch  incident = "fetch of a program that fails"
	refusedCheck incident = "new check that fails beside an old one that passes"
)

// programFiles are the programs on the disk of a machine. An empty build stands for the commands of the BootSpec.
type programFiles struct {
	fetched   build // whose hooks are in force
	checked   build // whose health check counts
	installed *code // at the last start, or nil
	setUp     *code // whose setup has succeeded last, or nil
}

// beginFetch gets the program that the script wants in the background.
func (w *world) beginFetch(m *machine) {
	digest := m.model.ProgramToFetch()
	if digest == "" || m.fetches {
		return
	}
	m.fetches = true
	w.inThisBoot(m, m.between(time.Second, 15*time.Second), func() {
		if m.fetches = false; w.loops(m) && digest == m.model.Told["swactor_program"] {
			w.finishFetch(m, digest)
			w.wakeLoop(m)
		}
	})
}

var filesPattern = regexp.MustCompile(`program_files='(\w+)'`)

func (w *world) finishFetch(m *machine, digest string) {
	words, status := w.fetch(m, "program="+digest)
	if files := filesPattern.FindStringSubmatch(words); files != nil {
		_, status = w.fetch(m, "files="+files[1])
	}
	switch {
	case status == http.StatusNotFound, status == http.StatusOK && w.cannotFetch(m):
		w.verdict.seen[failedFetch]++
		m.model.FailedFetches++
	case status == http.StatusOK:
		m.disk.fetched = m.group.buildIn(words)
		w.logf("%v has fetched %v", m, m.disk.fetched)
		if m.model.TakeHooks(digest); m.model.CheckOf == digest {
			m.disk.checked = m.disk.fetched
		}
	}
}

// cannotFetch reports whether the disk of a machine is too full for a program. That hits all machines or every second one.
func (w *world) cannotFetch(m *machine) bool {
	return w.during(failingFetches) && m.index%int(1+w.seed%2) == 0
}

// fetch returns the status 0 if the service does not answer.
func (w *world) fetch(m *machine, query string) (body string, status int) {
	if w.process == nil || !w.reachable(m) {
		return "", 0
	}
	answer := httptest.NewRecorder()
	w.process.members.ServeHTTP(answer, &http.Request{Method: http.MethodPost, URL: &url.URL{RawQuery: query}, Header: m.header, Body: http.NoBody})
	w.transcribeAnswer(m, answer)
	return answer.Body.String(), answer.Code
}

// hasWorkingCheck runs the health checks of a machine whose command works. A new one takes over once it has passed.
func (w *world) hasWorkingCheck(m *machine) bool {
	if !w.hasPrograms() {
		return true
	}
	if !m.hooksOf(m.disk.fetched).failsCheck {
		m.disk.checked = m.disk.fetched
		m.model.TakeCheck()
	} else if !m.hasBrokenCheck() {
		w.verdict.seen[refusedCheck]++
	}
	return !m.hasBrokenCheck()
}

func (m *machine) hooksOf(b build) *hooks { return cmp.Or(b.hooks, m.group.hooks[0]) }

func (m *machine) hasBrokenCheck() bool { return m.hooksOf(m.disk.checked).failsCheck }

// changeFails reports whether the change command of a machine fails whatever its list is.
func (w *world) changeFails(m *machine) bool {
	return w.during(failingChanges) || w.hasPrograms() && m.hooksOf(m.disk.fetched).failsChange
}

// hasCommand is false for a machine that still waits for its first program.
func (w *world) hasCommand(m *machine) bool {
	return m.disk.installed != nil || w.cluster.programs != bareBoots
}

// install chooses the code for a start.
func (w *world) install(m *machine) {
	next := m.group.codes[0]
	if m.model.HasNewRelease() {
		next = m.disk.fetched.code
	} else if m.disk.installed != nil {
		return
	}
	w.judgeInstallation(m, next)
	m.disk.installed = next
}

func (m *machine) needsSetup() bool {
	code := m.disk.installed
	return code != nil && code.hasSetup && m.disk.setUp != code
}

// runCode lets a command that has just been started begin with its setup, and show its bug.
func (w *world) runCode(m *machine) {
	c, code := m.command, m.disk.installed
	whileItRuns := func(delay time.Duration, do func()) {
		w.inThisBoot(m, delay, func() {
			if m.command == c && w.commandExists(m) {
				do()
			}
		})
	}
	var setup time.Duration
	if c.bug = code.bugOn(m); m.needsSetup() {
		setup, c.setsUp = m.between(time.Second, 3*time.Minute), true
		c.warmAt, c.blindUntil = c.warmAt+setup, 0
	}
	if c.setsUp && c.bug != failsSetup {
		whileItRuns(setup, func() {
			c.setsUp, m.disk.setUp = false, code
			w.wakeLoop(m)
		})
	}
	switch exit := func() { w.exitCommand(m, 1) }; c.bug {
	case failsSetup, exitsAtOnce:
		whileItRuns(setup+time.Second, exit)
	case killsMachine:
		whileItRuns(setup+m.between(time.Second, time.Minute), func() { w.killMachine(m) })
	case exitsLater:
		whileItRuns(setup+m.between(20*time.Second, 6*time.Minute), exit)
	}
	w.judgeRound(m)
}

func (m *machine) setsUp() bool { return m.command != nil && m.command.setsUp }

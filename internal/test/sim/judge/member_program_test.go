//go:build proof

// This file follows the part of the script that fetches a program, takes over its hooks, and installs it at a start.

package judge

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strconv"
	"time"
)

// These are counted in verdict.seen.
const (
	failedFetch  incident = "fetch of a program that fails"
	refusedCheck incident = "new check that fails beside an old one that passes"
)

// A download is a build as a machine has fetched it. Its zero value stands for the commands of the BootSpec.
type download struct {
	build
	digest string
}

// programFiles are what the script keeps on the disk about programs.
type programFiles struct {
	fetched   download // whose hooks are in force
	checked   download // whose health check counts
	release   string   // of the last start
	installed *code    // likewise, or nil
	setUp     *code    // whose setup has succeeded last, or nil
}

// fetcher has the variables of the script that concern a fetch.
type fetcher struct {
	fetches       bool
	failedFetches int // in a row
}

// beginFetch gets the program of the last answer in the background. A failure is repeated in the next interval.
func (w *world) beginFetch(m *machine) {
	digest := m.told["swactor_program"]
	if digest == "" || digest == m.disk.fetched.digest {
		m.failedFetches = 0
		return
	}
	if m.fetches || m.failedFetches > 0 && !m.loop.due {
		return
	}
	m.fetches = true
	w.inThisBoot(m, m.between(time.Second, 15*time.Second), func() {
		if m.fetches = false; w.loops(m) && digest == m.told["swactor_program"] {
			w.finishFetch(m, digest)
			w.wakeLoop(m, 0)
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
		m.failedFetches++
	case status == http.StatusOK:
		m.disk.fetched, m.failedFetches, m.loop.tried = download{m.group.buildIn(words), digest}, 0, ""
		w.logf("%v has fetched %v", m, m.disk.fetched.build)
		if !m.hasStarted {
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
	} else if !m.hasBrokenCheck() {
		w.verdict.seen[refusedCheck]++
	}
	return !m.hasBrokenCheck()
}

func (m *machine) hooksOf(d download) *hooks { return cmp.Or(d.hooks, m.group.hooks[0]) }

func (m *machine) hasBrokenCheck() bool { return m.hooksOf(m.disk.checked).failsCheck }

// changeFails reports whether the change command of a machine fails whatever its list is.
func (w *world) changeFails(m *machine) bool {
	return w.during(failingChanges) || w.hasPrograms() && m.hooksOf(m.disk.fetched).failsChange
}

// hasNewRelease reports whether the next start installs the program that was fetched last.
func (m *machine) hasNewRelease() bool {
	release := m.told["swactor_release"]
	return release != "" && release != m.disk.release && m.told["swactor_program"] == m.disk.fetched.digest
}

// install chooses the code for a start, and reports whether the machine has any.
func (w *world) install(m *machine) bool {
	switch {
	case m.hasNewRelease():
		w.judgeInstallation(m, m.disk.fetched.code)
		m.disk.release, m.disk.installed = m.told["swactor_release"], m.disk.fetched.code
		m.rest, m.wary = 0, 0
	case m.disk.installed == nil && w.cluster.programs != bareBoots:
		w.judgeInstallation(m, m.group.codes[0])
		m.disk.installed = m.group.codes[0]
	}
	return m.disk.installed != nil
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
	if c.bug = code.bugOn(m); code.hasSetup && m.disk.setUp != code {
		setup, c.setsUp = m.between(time.Second, 3*time.Minute), true
		c.warmAt, c.blindUntil = c.warmAt+setup, 0
	}
	if c.setsUp && c.bug != failsSetup {
		whileItRuns(setup, func() {
			c.setsUp, m.disk.setUp = false, code
			w.wakeLoop(m, 0)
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

// programNews has the fields of a report that concern programs.
type programNews struct {
	release, program, check string
	setsUp                  bool
	failed                  int
}

func (m *machine) programNews() programNews {
	return programNews{m.disk.release, m.disk.fetched.digest, m.disk.checked.digest, m.setsUp(), m.failedFetches}
}

func (n programNews) addTo(form memberReport) {
	form.Set("release", n.release)
	form.Set("program", n.program)
	form.Set("check", n.check)
	if form.Set("failed", strconv.Itoa(n.failed)); n.setsUp {
		form.Set("setup", "1")
	}
}

//go:build proof

// This file follows members/scripts/loop.sh, which reports news at once and lets the service hold a report.
// member_test.go has what the script does, and the loop of the releases before, which a machine keeps until it reboots.

package judge

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	mostExtras   = 10  // reports for news in one interval
	calmRounds   = 360 // the intervals of half an hour
	hurriedTries = 5   // short intervals of a machine that has had no answer
)

// These are counted in verdict.seen.
const (
	newsReport   incident = "report between two intervals"
	earlyAnswer  incident = "held report that ends with a new order"
	curedCommand incident = "restart of a command that fails its checks"
)

// loop has the variables of the script that only this loop uses. An instant of 0 means that the process does not run.
type loop struct {
	intervalEndsAt, probeEndsAt, changeEndsAt time.Duration

	deadline time.Duration // of its task, or 0

	idles    int  // counts the calls of idle, so that only the last one is woken
	isIdle   bool // otherwise it waits for a check, or for its command to stop
	due      bool
	fresh    bool
	reported condition // at the last report
	held     string    // the ticket of the last held report
	roused   bool
	extras   int
	hurried  int
	unsteady int    // the intervals until the command has run undisturbed for half an hour
	tried    string // the last version that the change command was to apply

	cause    string // of the end of the last command
	exitedAt string // the clock at that exit
	lingered int    // the intervals since SIGTERM
}

// loops reports whether the script of a machine runs.
func (w *world) loops(m *machine) bool {
	return m.health == running && !m.stopped && !m.draining && !w.over
}

// runLoop is one pass of the loop.
func (w *world) runLoop(m *machine) {
	if !w.loops(m) {
		return
	}
	l := &m.loop
	if l.isIdle, l.due = false, w.now >= l.intervalEndsAt; l.due {
		w.beginInterval(m)
	}
	if w.keepDeadline(m); m.isStopping() {
		w.followStop(m)
	}
	switch w.attendCommand(m); {
	case m.command == nil:
	case m.command.hasExited:
		w.noteEndOfCommand(m)
	case l.probeEndsAt != 0:
		w.followProbe(m)
	case !l.due:
	case w.isHung(m):
		m.lastCheck = "failed"
		w.inThisBoot(m, checkLimit, func() { w.reportNews(m) })
		return
	default:
		w.check(m)
	}
	w.reportNews(m)
}

func (w *world) beginInterval(m *machine) {
	l := &m.loop
	if l.intervalEndsAt = w.now + memberInterval; m.told["order"] == "" && !m.hasStarted && l.hurried < hurriedTries {
		l.hurried, l.intervalEndsAt = l.hurried+1, w.now+time.Second
	}
	l.fresh, l.extras, l.unsteady, l.lingered = true, 0, l.unsteady-1, l.lingered+1
	m.rest, m.wary = m.rest-1, m.wary-1
}

func (w *world) noteEndOfCommand(m *machine) {
	l := &m.loop
	if m.isLateAt(m.command.exitedAt) { // so its status is no result
		m.command, m.lastCheck, l.probeEndsAt = nil, "", 0
		return
	}
	if m.rest = 1; m.wary > 0 {
		m.rest = 3
	}
	if !l.due {
		m.rest++
	}
	if m.round != "" && l.unsteady <= 0 {
		m.rest = 0
	}
	m.status, l.cause, l.exitedAt = m.command.status, "exit", clockAt(m.command.exitedAt)
	m.disk.isDone = m.told["next"] != "" && m.status == 0
	m.command, m.exits, m.lastCheck, m.wary = nil, m.exits+1, "failed", calmRounds
	l.probeEndsAt, l.unsteady = 0, calmRounds
}

// clockAt returns a reading of a machine's clock. The service uses only differences, so it need not start at the boot.
func clockAt(instant time.Duration) string {
	return strconv.Itoa(int(instant / (10 * time.Millisecond)))
}

func (m *machine) isStopping() bool { return m.command != nil && m.command.stopsAt != 0 }

// beginStop sends SIGTERM to the command of a round or of an old release. The script goes on reporting.
func (w *world) beginStop(m *machine) {
	if m.command.hasExited {
		w.noteEndOfCommand(m)
		return
	}
	m.command.stopsAt, m.loop.lingered, m.loop.unsteady = w.now+w.timeToStop(m, w.signalCommand(m)), 0, calmRounds
}

// followStop notes that the command has stopped, or kills it once its time is over.
func (w *world) followStop(m *machine) {
	grace := stopLimit
	if seconds, err := strconv.Atoi(m.told["swactor_grace"]); err == nil {
		grace = time.Duration(seconds) * time.Second
	}
	switch lingered := time.Duration(m.loop.lingered) * memberInterval; {
	case w.now >= m.command.stopsAt:
	case lingered > grace:
		w.judgeKill(m, lingered)
	default:
		return
	}
	m.command, m.lastCheck, m.loop.probeEndsAt = nil, "", 0
}

// beginProbe checks the command in the background, after a delay.
func (w *world) beginProbe(m *machine, delay time.Duration) {
	if m.loop.probeEndsAt = w.now + delay; w.isHung(m) {
		m.loop.probeEndsAt += checkLimit
	}
}

func (w *world) followProbe(m *machine) {
	if w.now < m.loop.probeEndsAt {
		return
	}
	if w.check(m); m.lastCheck == "passed" {
		m.loop.probeEndsAt, m.loop.fresh = 0, true
	} else {
		w.beginProbe(m, time.Second)
	}
}

// reportNews is the part of the loop after the health check.
func (w *world) reportNews(m *machine) {
	if !w.loops(m) {
		return
	}
	l := &m.loop
	if m.changing != "" && w.now >= l.changeEndsAt {
		w.finishChange(m)
	}
	w.finishHandOver(m)
	before, took := m.command, time.Duration(0)
	switch {
	case !l.due && !w.hasNews(m):
		l.fresh = false
	case m.mayHold():
		w.holdReport(m)
		took = w.obeyKeeper(m)
	default:
		form := w.compose(m)
		l.roused = false
		delete(m.told, "swactor_ticket")
		took = w.askAndObey(m, form)
	}
	switch {
	case m.command == before:
	case m.command == nil:
		l.probeEndsAt, l.unsteady = 0, calmRounds
	default:
		if !l.due {
			l.intervalEndsAt = w.now + memberInterval
		}
		w.beginProbe(m, map[bool]time.Duration{true: time.Second, false: memberInterval}[m.told["founding"] == "1"])
	}
	if took > 0 {
		w.inThisBoot(m, took, func() { w.endPass(m) })
		return
	}
	w.endPass(m)
}

// endPass starts what runs in the background, and waits until something ends.
func (w *world) endPass(m *machine) {
	if !w.loops(m) {
		return
	}
	l := &m.loop
	w.beginFetch(m)
	if isRetry := !l.due && l.tried == m.have; m.changing == "" && (!isRetry || !w.cluster.hasChangeCommand(m.group.role)) {
		if w.beginChange(m); m.changing != "" {
			l.tried, l.changeEndsAt = m.changing, w.now+time.Second
		}
	}
	if l.due || m.handOver != handOverFailed || m.told["swactor_leave"] == "" {
		w.followTurn(m)
	}
	next := l.intervalEndsAt
	if w.hasNews(m) || m.command != nil && m.command.hasExited {
		next = w.now
	}
	next = min(next, cmp.Or(l.probeEndsAt, next))
	if m.changing != "" {
		next = min(next, l.changeEndsAt)
	}
	if m.isStopping() {
		next = min(next, m.command.stopsAt)
	}
	if m.try != nil {
		next = min(next, m.try.endsAt)
	}
	l.idles, l.isIdle = l.idles+1, true
	w.wakeLoop(m, max(0, next-w.now))
}

// wakeLoop ends the present wait of an idle loop after a delay.
func (w *world) wakeLoop(m *machine, delay time.Duration) {
	idles := m.loop.idles
	w.inThisBoot(m, delay, func() {
		if m.loop.isIdle && m.loop.idles == idles {
			w.runLoop(m)
		}
	})
}

// A condition has all that is reported at once when it changes.
type condition struct {
	runs, probes bool
	exits        int
	handOver     handOverState
	applied      string
	programNews
}

func (w *world) condition(m *machine) condition {
	applied := ""
	if w.cluster.hasChangeCommand(m.group.role) {
		applied = m.applied
	}
	return condition{m.command != nil, m.loop.probeEndsAt != 0, m.exits, m.handOver, applied, m.programNews()}
}

func (m *machine) mayHold() bool {
	return m.told["swactor_ticket"] != "" && !m.loop.roused && !m.isStopping() && (m.command != nil || m.told["order"] == "wait")
}

func (w *world) hasNews(m *machine) bool {
	l := &m.loop
	hasNewTicket := m.mayHold() && l.held != m.told["swactor_ticket"]
	return l.extras < mostExtras && (w.condition(m) != l.reported || l.roused || hasNewTicket)
}

// compose returns the next report. Only that of an interval says that a check has failed.
func (w *world) compose(m *machine) memberReport {
	l, form := &m.loop, m.report()
	if !l.fresh {
		form.Set("repeats", "1")
		form.Set("health", strings.TrimPrefix(m.lastCheck, "failed"))
	}
	if form.Set("leaver", string(handOverIdle)); m.try != nil {
		form.Set("leaver", string(handOverRunning))
	}
	if w.hasPrograms() {
		m.programNews().addTo(form)
	}
	if m.hasTimer {
		form.Set("timer", strconv.Itoa(int(max(m.timeLeft, 0).Seconds())))
	}
	if m.wasStopped {
		form.Set("stopped", "1")
	}
	if m.isStopping() {
		form.Set("stopping", "1")
	}
	if m.round != "" {
		form.Set("clock", clockAt(w.now))
	}
	if form.Set("cause", l.cause); l.cause == "exit" {
		form.Set("exited_at", l.exitedAt)
	}
	if !l.due {
		w.verdict.seen[newsReport]++
	}
	if l.probeEndsAt != 0 && l.fresh {
		m.lastCheck = ""
	}
	l.reported, l.fresh, l.extras = w.condition(m), false, l.extras+1
	return form
}

// holdReport sends a report in the background. After any answer but "same", the machine asks in the usual way.
func (w *world) holdReport(m *machine) {
	form, p, boot := w.compose(m), w.process, m.stops
	m.loop.held = m.told["swactor_ticket"]
	form.Set("ticket", m.loop.held)
	if p == nil || !w.reachable(m) {
		m.loop.roused = true
		return
	}
	w.noteReport(m, form)
	spawn(func() {
		answer := httptest.NewRecorder()
		p.members.ServeHTTP(answer, &http.Request{Method: http.MethodPost, URL: new(url.URL), Header: m.header, Body: http.NoBody, Form: form, PostForm: form})
		w.post("hold "+string(m.lease), func() {
			w.transcribeAnswer(m, answer)
			if answer.Body.String() == "# same\n" && w.process == p && m.stops == boot && form.Get("round") == m.round {
				w.noteHeard(m, form)
			}
			if m.stops != boot || answer.Body.String() == "# same\n" && w.process == p && w.reachable(m) {
				return
			}
			if answer.Code == http.StatusOK && w.process == p {
				w.verdict.seen[earlyAnswer]++
			}
			m.loop.roused = true
			w.wakeLoop(m, 0)
		})
	})
}

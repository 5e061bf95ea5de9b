// This file notes how and when the command of a rank or a share has failed. blame.go judges these faults (M15).

package members

import (
	"fmt"
	"slices"
	"time"
)

type faultKind uint8

const (
	noFault    faultKind = iota
	faultExit            // the command has exited unasked
	faultHang            // it keeps failing its checks, and has passed one in this round
	faultStall           // likewise, but it has passed none, so it may only be slow to start
)

// fault is the first thing that has gone wrong with a command since its last start.
type fault struct {
	kind   faultKind
	round  round
	exits  int // as reported, which tells two runs of a share apart
	status int // of an exit

	at     instant // of the exit, or of the first failed check
	timed  bool    // the machine has said when that was. Otherwise only the time of its report is known
	seenAt instant

	overdue  bool // the checks have failed for so long that this has ended the round
	forgiven bool // see hasExcuse
	judged   bool // of a share
}

// isFailure is false for an exit with status 0.
func (f *fault) isFailure() bool { return f.kind != noFault && (f.kind != faultExit || f.status != 0) }

func (m *machine) describeFault() string {
	if m.fault.kind == faultExit {
		return fmt.Sprintf("%s has exited with %s", m.Key.Node, describeStatus(m.fault.status))
	}
	return fmt.Sprintf("%s has failed its health checks", m.Key.Node)
}

// conduct is what is known about the commands of a machine in a gang or a task.
type conduct struct {
	fault    fault
	failing  stopwatch // its checks fail while its command runs
	passedIn round     // the last round in which it has passed a check
	boot     bootClock
	doom     doom
	newSpec  bool // its rollout may still halt

	// Only a task has these.
	hasLostNeed bool    // a needed machine has left or rebooted since it was last told to start
	stayedAt    instant // the last look at which it did not have to leave, or 0
}

// clockSamples covers a minute of reports, in which two clocks drift apart by a few milliseconds at most.
const clockSamples = 12

// bootClock translates a machine's time since its boot into the keeper's time.
//
// Each report gives an estimate of the boot, which is late by as long as the report was on its way. That can be far
// longer than the gap between the exits of two ranks. So the earliest of the last estimates counts.
type bootClock struct {
	uptime    time.Duration // in the last report
	estimates []instant
}

func (c *bootClock) note(uptime time.Duration, now instant) {
	if uptime < c.uptime { // it has booted again
		c.estimates = nil
	}
	c.uptime, c.estimates = uptime, append(c.estimates, now-instant(uptime))
	c.estimates = c.estimates[max(0, len(c.estimates)-clockSamples):]
}

func (c *bootClock) instantOf(uptime time.Duration) instant {
	return slices.Min(c.estimates) + instant(uptime)
}

// showsExit reports whether the command has exited unasked. The script of an earlier release names no cause, but a
// command that it has stopped has no result of a check.
func (r *report) showsExit() bool {
	endedWithFailedCheck := r.started && !r.running && r.health == failed
	return r.cause == causeExit || endedWithFailedCheck
}

// hasExited reports whether the command has exited unasked, and has left nothing running.
func (r *report) hasExited() bool { return r.showsExit() && !r.running }

// noteFault follows a report of a rank or a share.
func (v *view) noteFault(m *machine) {
	m.noteChecks(v.now)
	if m.uptime > 0 {
		m.boot.note(m.uptime, v.now)
	}
	isOtherRun := v.Membership != Gang && (m.fault.exits != m.exits || !m.showsExit())
	if m.fault.round != m.round || isOtherRun {
		m.fault = fault{}
	}
	switch {
	case m.showsExit():
		v.noteExit(m)
	case v.Membership == Gang && m.fault.kind == noFault:
		v.noteHang(m)
	}
}

func (m *machine) noteChecks(now instant) {
	isStillFailing := m.repeats && m.health == untried && m.failing.runs
	m.failing.set(m.running && (m.health == failed || isStillFailing), now)
	if m.health == passed {
		m.passedIn = m.round
	}
}

func (v *view) newFault(m *machine, kind faultKind, at instant) fault {
	return fault{kind: kind, round: m.round, exits: m.exits, at: at, seenAt: v.now, forgiven: v.hasExcuse(m)}
}

func (v *view) noteExit(m *machine) {
	f := &m.fault
	if f.kind == noFault || f.kind == faultStall && !f.overdue {
		*f = v.newFault(m, faultExit, v.now)
		f.status = m.status
	}
	if f.kind == faultExit && m.exitUptime > 0 && m.uptime > 0 {
		f.at, f.timed = min(f.at, m.boot.instantOf(m.exitUptime)), true
	}
}

// noteHang notes a rank that has failed its checks for too long, or until its round has ended for another reason.
//
// The controller alone would not end a hang. The other ranks wait for the rank that hangs, and so fail their checks
// too, which the controller takes for an outage.
func (v *view) noteHang(m *machine) {
	if !m.failing.runs || !m.isFailing() || m.lingers {
		return
	}
	kind, limit := faultHang, v.tolerance
	if m.passedIn != m.round { // it gets what its boot had, or a program that loads for long could never begin
		kind, limit = faultStall, max(limit, v.bootTimeout, leastCatchUpTime)
	}
	hasLimit := m.served && (kind == faultHang || v.bootTimeout >= 0)
	_, lives := v.lastRound()
	if overdue := hasLimit && m.failing.hasRun(limit, v.now); overdue || !lives {
		m.fault = v.newFault(m, kind, m.failing.startAt)
		m.fault.overdue = overdue
	}
}

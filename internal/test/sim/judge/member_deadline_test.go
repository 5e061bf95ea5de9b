//go:build proof

// This file follows members/scripts/deadline.sh, and the timer with which a machine ends its own bill.

package judge

import (
	"strconv"
	"time"
)

const (
	timerTick = 10 * time.Second
	// deadlineSlack is how long after the deadline the script stops the command.
	deadlineSlack = 5 * time.Second
)

// These are counted in verdict.seen.
const (
	endedItself  incident = "machine that ends itself"
	keptDeadline incident = "command that its machine stops at the deadline"
)

// countdown is on the disk of a machine, and goes on only while that runs.
type countdown struct {
	hasTimer   bool
	timeLeft   time.Duration
	timerStood time.Duration // while the machine was frozen or off
}

// armTimer is the part of a provider whose machines can end themselves.
func (w *world) armTimer(m *machine, endAfter time.Duration) {
	if endAfter == 0 {
		return
	}
	if !w.goesWithTask(m) {
		w.charge(stoppedCommand, "%v gets a timer, and is neither of a task nor a sidecar", m)
		return
	}
	if m.hasTimer, m.timeLeft = w.cluster.task.hasTimers, endAfter; m.hasTimer {
		w.after(timerTick, func() { w.countDown(m) })
	}
}

func (w *world) countDown(m *machine) {
	switch {
	case w.over, m.health == gone:
		return
	case m.health != running:
		m.timerStood += timerTick
	case m.header == nil: // its user data has yet to run
	case m.timeLeft > 0:
		m.timeLeft -= timerTick
	default:
		w.logf("%v ends itself", m)
		w.judgeOwnEnd(m)
		w.fail(m, gone)
	}
	w.after(timerTick, func() { w.countDown(m) })
}

// takeLimits follows an answer.
func (w *world) takeLimits(m *machine) {
	take := func(name string, to *time.Duration, from time.Duration) {
		if seconds, err := strconv.Atoi(m.told[name]); err == nil {
			*to = from + time.Duration(seconds)*time.Second
		} else if m.told[name] != "keep" {
			*to = forever
		}
		delete(m.told, name)
	}
	if w.hasPresentScript(m) {
		take("swactor_left", &m.loop.deadline, w.now)
		take("swactor_timer", &m.timeLeft, 0)
	}
}

func (m *machine) isLateAt(instant time.Duration) bool {
	return m.loop.deadline != 0 && instant >= m.loop.deadline
}

func (w *world) keepDeadline(m *machine) {
	if w.commandExists(m) && m.isLateAt(w.now-deadlineSlack) {
		w.verdict.seen[keptDeadline]++
		m.wasStopped = true
		w.stopCommand(m, "the deadline", w.isOverdue(m.part.try.run))
	}
}

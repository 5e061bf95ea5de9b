//go:build proof

// This file has the timer with which a machine ends its own bill.

package judge

import "time"

const timerTick = 10 * time.Second

// endedItself is counted in verdict.seen.
const endedItself incident = "machine that ends itself"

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

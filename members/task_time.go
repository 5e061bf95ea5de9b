// This file has the times of a run: its deadline, and the pause before a restart (M14). It is pure.

package members

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/membership"
)

// The pause before a restart is a tenth of the time for which the run has worked. So a bug at the start fails the task
// quickly, while three restarts of a long job outlast an outage of a quarter of an hour.
const (
	workPerPause = 10
	maxPause     = 5 * time.Minute
)

// timeLeftInRun is negative after the deadline, and means nothing without a MaxDuration. It reads both clocks: the wall
// clock may be set back, and that of the controller stands still while the service is down.
func (v *view) timeLeftInRun() time.Duration {
	return v.Task.MaxDuration - max(v.wall.Sub(v.task.Began), v.now.since(v.task.BeganActive))
}

func (v *view) isOverdue() bool { return v.Task.MaxDuration > 0 && v.timeLeftInRun() <= 0 }

// openHearing notes the deadline. A process that notices it late has been frozen or asleep, and the reports that it reads
// first may have waited in its sockets for all that time.
func (v *view) openHearing() {
	from := v.now
	if v.timeLeftInRun() < -maxLag {
		from += instant(reportLife)
	}
	v.hearing.set(v.isOverdue(), from)
}

// hasTimedOut reports whether the deadline is over, and no report can still show that the run has succeeded before it.
func (v *view) hasTimedOut() bool {
	if !v.hearing.hasRun(0, v.now) || !v.hasListened(reportLife) {
		return false
	}
	if v.hearing.hasRun(membership.HearingTime, v.now) && v.hasListened(membership.HearingTime) {
		return !v.deliversSuccess()
	}
	return !v.succeedsWith(func(m *machine) bool { return v.deliversItsSuccess(m) || v.mayHaveSucceeded(m) })
}

// mayHaveSucceeded reports whether a machine may have run its command, and has not reported since the deadline.
func (v *view) mayHaveSucceeded(m *machine) bool {
	isOutOfRound := v.Membership == Gang && m.leaves()
	switch {
	case !m.scripted, isOutOfRound, m.leave.Busy: // the last has had SIGTERM
		return false
	case !m.heard:
		return m.inherited
	}
	return (m.running || m.offered.number > 0) && m.heardAt < v.hearing.startAt
}

// workTime is the time in which any command of a run has been running. It changes only when the first one starts or the
// last one ends, so it costs few writes.
type workTime struct {
	Before time.Duration `json:"before,omitzero"`
	Since  time.Time     `json:"since,omitzero"` // zero while none runs
}

func (w workTime) at(now time.Time) time.Duration {
	if w.Since.IsZero() {
		return w.Before
	}
	return w.Before + max(0, now.Sub(w.Since))
}

func (v *view) timeWork() {
	w := &v.task.Worked
	worked := !w.Since.IsZero()
	works := slices.ContainsFunc(v.machines, func(m *machine) bool {
		if !m.heard {
			return worked && m.inherited
		}
		return m.running && !m.setsUp && !v.isOfLastRun(m)
	})
	switch {
	case worked && !works:
		*w = workTime{Before: w.at(v.wall)}
	case works && !worked && v.rules.PausesRestarts:
		w.Since = v.wall.Round(0)
	}
}

// pausesAfterFault reports whether the fault of a machine has cost a restart, and that is not due yet.
func (v *view) pausesAfterFault(m *machine) bool {
	if !v.rules.PausesRestarts || !m.fault.isFailure() || !v.hasWork(m) {
		return false
	}
	pause := min(v.task.Worked.at(v.wall)/workPerPause, maxPause)
	return v.now.since(m.fault.at) < pause && v.task.Failures[v.unitOf(m)].Last == v.nameTry(m, m.fault.round)
}

// whyNotStart says why the next try of a machine has to wait, or returns "".
func (v *view) whyNotStart(m *machine) string {
	switch {
	case v.isOverdue():
		return "the time of its task is over"
	case v.task.isCanceling():
		return "its task is canceled"
	case v.countsAllFailures() && v.needIsDown: // that try would fail, and would count
		return "a group that it needs is not healthy"
	case v.pausesAfterFault(m), v.Membership == Gang && slices.ContainsFunc(v.machines, v.pausesAfterFault):
		return "a command has failed, and starts again after a pause"
	}
	return ""
}

// This file follows what the keeper has done with the drain of a machine (M7, M12, M17). Whether the machine has to leave is in its record.

package machine

import (
	"time"

	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/clock"
)

// StopTime is how long an unhealthy machine may take to stop while others wait for its slot (M7).
const StopTime = 2 * time.Minute

type departureState uint8

const (
	departureKept     departureState = iota // it does not have to leave, or its drain is held
	departureReleased                       // its drain has gone on to the backend
	departureWatched                        // likewise, but it seemed healthy and others wait for its slot, so silence ends it early
	departureRecalled                       // it is held again after that, which the backend has yet to learn
)

// Departure is the state of a machine's way out.
type Departure struct {
	// HeldFor is the last answer to its drain. It is zero unless that was a hold.
	HeldFor wait.Cause

	state    departureState
	cleared  bool
	leftFrom int
	stopping clock.Stopwatch // since its StopTime began
	mute     clock.Stopwatch // it is watched, and has neither confirmed its drain nor reported
	overdue  bool
	unlisted clock.Stopwatch // since it was taken out of the lists of its proxies

	check     Result
	checkedAt clock.Instant

	isToHandOver bool
	handoverAt   clock.Instant
	failing      clock.Stopwatch // its leave command has failed in the present turn, and has not succeeded since
}

func (d *Departure) IsReleased() bool { return d.state == departureReleased || d.IsWatched() }

func (d *Departure) IsWatched() bool { return d.state == departureWatched }

func (d *Departure) IsRecalled() bool { return d.state == departureRecalled }

// LeftFrom returns the number of slots that the group had at the release, or 0.
func (d *Departure) LeftFrom() int { return d.leftFrom }

// IsOverdue reports whether the machine was reported as failed because its tolerance was over.
func (d *Departure) IsOverdue() bool { return d.overdue }

// Check returns what the backend has said about the machine while its drain was held.
func (d *Departure) Check() Result { return d.check }

// CheckedAt returns when the backend was last asked.
func (d *Departure) CheckedAt() clock.Instant { return d.checkedAt }

// IsToHandOver reports whether the last answer has ordered the leave command.
func (d *Departure) IsToHandOver() bool { return d.isToHandOver }

// HandoverAt returns when the leave command may last have started.
func (d *Departure) HandoverAt() clock.Instant { return d.handoverAt }

// HandoverKeepsFailing reports whether the leave command has been failing for some time.
func (d *Departure) HandoverKeepsFailing(limit time.Duration, now clock.Instant) bool {
	return d.failing.HasRun(limit, now)
}

// Unlisted runs from the moment that the machine began to wait for its proxies.
func (d *Departure) Unlisted() clock.Stopwatch { return d.unlisted }

func (d *Departure) IsUnlisted() bool { return d.unlisted.Runs }

// Unlist takes the machine out of the lists of its proxies, unless it is out already.
func (d *Departure) Unlist(now clock.Instant) { d.unlisted.Set(true, now) }

// Relist gives the machine back to its proxies.
func (d *Departure) Relist() { d.unlisted = clock.Stopwatch{} }

// Clear notes that the group can spare the machine, which now waits for the hooks of a service.
func (d *Departure) Clear() { d.cleared = true }

func (d *Departure) IsCleared() bool { return d.cleared }

// Release lets the drain go on to the backend.
func (d *Departure) Release(slots int) { d.state, d.leftFrom = departureReleased, slots }

// Watch gives a released machine only StopTime once it falls silent.
func (d *Departure) Watch() { d.state = departureWatched }

// Hurry gives a released machine only StopTime from now on, unless that time runs already.
func (d *Departure) Hurry(now clock.Instant) { d.stopping.Set(true, now) }

// ExcuseSilence lets the time to stop begin anew, because the machine cannot reach the service. One that has not got its
// signal may have been hurried only for that silence, so it is merely watched from now on.
func (d *Departure) ExcuseSilence(hasSignal bool, now clock.Instant) {
	d.mute = clock.Stopwatch{}
	switch {
	case !d.stopping.Runs:
	case hasSignal:
		d.stopping = clock.Started(now)
	default:
		d.stopping = clock.Stopwatch{}
		d.Watch()
	}
}

// HoldDrain keeps the drain from going on, even after a release. The SIGTERM may be on its way then, so the machine
// has to be steady anew before another may leave in reliance on it.
func (m *Machine) HoldDrain(now clock.Instant) {
	if d := &m.Departure; d.IsReleased() {
		d.state, d.stopping = departureRecalled, clock.Stopwatch{}
		m.Health.BeginAnew(now)
	}
}

// ConfirmRecall notes that the backend has withdrawn its order to drain. The order may have reached the machine just before.
func (m *Machine) ConfirmRecall(now clock.Instant) {
	if d := &m.Departure; d.IsRecalled() {
		d.state = departureKept
		m.Health.BeginAnew(now)
	}
}

// Hangs reports whether the time to stop is over. isMute says that the machine has neither confirmed its drain nor reports.
func (d *Departure) Hangs(isMute bool, now clock.Instant) bool {
	d.mute.Set(d.IsWatched() && isMute, now)
	return d.stopping.HasRun(StopTime, now) || d.mute.HasRun(StopTime, now)
}

// NoteHung ends the watch and the time to stop, so that the next look does not report the machine again.
func (d *Departure) NoteHung() { d.state, d.stopping = departureReleased, clock.Stopwatch{} }

func (d *Departure) NoteOverdue() { d.overdue = true }

func (d *Departure) BeginCheck(now clock.Instant) { d.checkedAt = now }

func (d *Departure) NoteCheck(r Result) { d.check = r }

func (d *Departure) comeBack() {
	d.stopping, d.check, d.overdue = clock.Stopwatch{}, Untried, false
	d.cleared = false
	d.Relist()
	if d.IsReleased() {
		d.state = departureKept
	}
}

func (d *Departure) noteAnswer(ordersLeave bool) { d.isToHandOver = ordersLeave }

func (d *Departure) noteReport(r *Report, isFirst bool, now clock.Instant) {
	d.failing.Set(d.isToHandOver && r.Handover == HandoverFailed, now)
	if isFirst || d.isToHandOver {
		d.handoverAt = now
	}
}

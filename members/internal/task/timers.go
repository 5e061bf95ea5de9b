// This file decides which machines have a timer that ends their bill. Those are the machines of a task with a deadline, and
// of a sidecar that only such tasks need (M21).
//
// A sidecar is no task, so Timers works on a group of any kind. Tasks finds the tasks whose end a group follows, and LimitsOf
// returns the times for an answer. TakeVerdicts replaces a sidecar that has ended itself, and machines that should no longer
// have a timer.

package task

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Timers answers for the machines of a group of any kind.
type Timers struct{ *group.View }

// own returns the task that the group is, or nil if it is of another kind.
func (ts Timers) own() *Task {
	t, _ := ts.Kind.(*Task)
	return t
}

// Tasks returns the tasks with whose end the machines of the group may end themselves: the group itself, or all users of a
// sidecar. It returns none if anything without a deadline relies on those machines.
func (ts Timers) Tasks() (tasks []*Task) {
	if t := ts.own(); t != nil && t.HasDeadline() {
		return []*Task{t}
	}
	if !ts.Sidecar {
		return nil
	}
	for _, user := range ts.Peers { // no caller depends on the order
		if !ts.IsNeededBy(user) {
			continue
		}
		ofUser := Timers{user}.Tasks()
		if len(ofUser) == 0 {
			return nil
		}
		tasks = append(tasks, ofUser...)
	}
	return tasks
}

// TimerOf returns the time after which a machine with that report ends itself, or 0 for never.
func (ts Timers) TimerOf(r *machine.Report) (timer time.Duration) {
	if t := ts.own(); t != nil && t.HasDeadline() && t.IsCurrent() {
		return t.Timer(r)
	}
	for _, t := range ts.Tasks() {
		timer = max(timer, LeastIdleTimer+membership.StopTime(ts.StopTimeout))
		if t.Count > 0 || len(t.Machines) > 0 {
			timer = max(timer, t.LastTimer())
		}
	}
	return timer
}

// Limits are the deadline and the timer in an answer. The zero value takes both away.
type Limits struct {
	Timer, Deadline Limit
	Term            Term
}

// A Limit is a time that a machine keeps by itself.
type Limit struct {
	IsSet  bool
	Left   time.Duration // if IsSet
	IsKept bool          // it stays as the machine has it
}

// A Term changes whenever a machine whose reports are held has to get its limits again.
type Term struct {
	period  int64 // by the time of day, because the clock of the controller stands still while the store fails
	isFinal bool
}

// LimitsOf returns the deadline and the timer for the next answer to m. If the memo may be about another run than the
// machine, it lets the machine keep those that it has; see keepTimer.
func (ts Timers) LimitsOf(m *machine.Machine) (l Limits) {
	tasks := ts.Tasks()
	isLeftOver := ts.Removed && m.Report.Timer > 0 // the service may end before it has given the machine back
	if len(tasks) == 0 && !isLeftOver {
		return l
	}
	own := ts.own()
	l.Term = Term{period: ts.Wall.UnixNano() / int64(RenewalPeriod), isFinal: own != nil && own.IsFinal()}

	// The machine may know of a later run than the store does. While a run clears, it is of the last one.
	mayBeOld := func(t *Task) bool { return !t.IsCurrent() && (t == own || !t.IsServed) }
	isClearing := own != nil && own.Run.Clearing
	if isLeftOver || isClearing || slices.ContainsFunc(tasks, mayBeOld) {
		l.Deadline.IsKept = true
		l.Timer = ts.keepTimer(&m.Report)
		return l
	}
	l.Timer = Limit{IsSet: true, Left: ts.TimerOf(&m.Report)}
	if own != nil {
		l.Deadline = Limit{IsSet: true, Left: own.TimeLeftInRun()}
	}
	return l
}

// keepTimer leaves a machine the timer that it has, except that it must not run out while the service answers.
func (ts Timers) keepTimer(r *machine.Report) Limit {
	least := LeastIdleTimer
	if r.Running || r.Unsent {
		least = LeastTimer(ts.View, r)
	}
	if r.Timer > 0 && r.Timer < least {
		return Limit{IsSet: true, Left: least}
	}
	return Limit{IsKept: true}
}

// AreConfirmed reports whether all that is billed for a finished task, or for its sidecar, has confirmed its last timer.
func (ts Timers) AreConfirmed() bool {
	if !ts.IsServed || len(ts.Orphans) > 0 || ts.Records.StatusOf(ts.ID).Billed != len(ts.Machines) {
		return false
	}
	for _, m := range ts.Machines {
		isBusy := ts.IsFinite && (m.Command.Runs() || m.Report.Unsent)
		if isBusy || m.Leaves() || !Confirms(ts.View, m, ts.TimerOf(&m.Report)) {
			return false
		}
	}
	return !slices.ContainsFunc(ts.Needs, func(id provisioning.NodeGroupID) bool {
		sidecar := ts.Peers[id]
		return sidecar != ts.View && sidecar.Sidecar && !Timers{sidecar}.AreConfirmed()
	})
}

// TakeVerdicts returns what the controller has to learn about machines that have a timer, or have had one.
func (ts Timers) TakeVerdicts() []group.Verdict {
	switch {
	case ts.IsFinite:
		return nil
	case ts.Sidecar:
		return ts.takeExpired()
	}
	return ts.retireTimed()
}

// takeExpired gives a sidecar that has ended itself new machines for the next run. The controller would suspect an
// outage, and the person who has just come back would wait for a quarter of an hour.
func (ts Timers) takeExpired() (verdicts []group.Verdict) {
	tasks := ts.Tasks()
	hasNewRun := func(t *Task) bool { return t.Runs() && !t.TimersHaveEnded() }
	if !slices.ContainsFunc(tasks, hasNewRun) {
		return nil
	}
	// A task that has given its machines back no longer knows when the timers end. But a mistake costs nothing before any work has begun.
	isUnused := !slices.ContainsFunc(tasks, (*Task).MayBeAtWork)
	for _, m := range ts.Machines {
		mayLive := func(t *Task) bool { return !HasEndedItself(ts.View, t.Expiry, m) }
		if isUnused && HasVanished(ts.View, m) || !slices.ContainsFunc(tasks, mayLive) {
			const why = "it is silent and no longer listed, as after the end of its timer"
			verdicts = append(verdicts, group.Verdict{Machine: m, Kind: provisioning.NodeLost, Reason: why})
		} else if isUnused && ts.TakeLookUp(m) { // the next list may be ten minutes away
			verdicts = append(verdicts, group.Verdict{Machine: m, Kind: core.Missed})
		}
	}
	return verdicts
}

// retireTimed replaces the machines that a group has from its time as a task or a sidecar. Their timers are off, but a lasting
// group must not depend on one file for that. They go one at a time, and only while the others are up.
func (ts Timers) retireTimed() []group.Verdict {
	i := slices.IndexFunc(ts.Machines, func(m *machine.Machine) bool { return m.Report.Timer > 0 })
	isChanging := func(m *machine.Machine) bool { return m.Leaves() || !m.WasReady }
	hasToWait := ts.Paused || ts.Vacant != 0
	if i < 0 || hasToWait || slices.ContainsFunc(ts.Machines, isChanging) {
		return nil
	}
	return group.VerdictsOn(ts.Machines[i:i+1], provisioning.RetireRequested, "it was rented for a task, with a timer that can end it")
}

// This file keeps the machines of a task until their outputs have arrived, and then for the next run (M20). It is pure.

package members

import (
	"cmp"
	"slices"

	"github.com/swactor/provisioning/internal/lifecycle"
)

const (
	// runLayout names the directory of a run after its beginning. Such names sort by time.
	runLayout = "20060102T150405.000Z"
	// unknownRun is the directory for any other name. A machine must not choose one, because each has its own limit.
	unknownRun = "unknown"
	// maxEarlierRuns is how many runs a machine may be behind with its delivery.
	maxEarlierRuns = 8
)

func (g *Group) hasOutputs() bool { return g.Task != nil && g.Task.Outputs != "" }

// outputsName names the directory of the present run.
func (t *taskMemo) outputsName() string { return cmp.Or(t.Continues, t.Began.UTC().Format(runLayout)) }

func (t *taskMemo) directoryFor(reported string) string {
	if reported == t.outputsName() || slices.Contains(t.Earlier, reported) {
		return reported
	}
	return unknownRun
}

// delivers reports whether a try has ended, and its outputs have yet to arrive.
func (r *report) delivers() bool { return r.unsent && !r.running }

// needsDrain reports whether a machine has to become ready without a good check, as after a wait. The controller drains no
// machine that is still booting, and its outputs may say why the check fails.
func (m *machine) needsDrain() bool {
	hasEndedOrFails := !m.running || m.health == failed
	return m.unsent && !m.wasReady && hasEndedOrFails
}

// owesOutputs reports whether a machine may have outputs that can still arrive. A silent machine has its tolerance.
func (v *view) owesOutputs(m *machine) bool {
	// A machine that leaves during its boot gets SIGTERM at once, and its script then delivers on its own.
	mayHaveEnded := m.leave.Why == lifecycle.Lost || m.leaves() && m.heard && !m.wasReady
	isGone := m.released || m.leave.Exited || mayHaveEnded && !m.reports(v.now)
	// A delivery puts the timer off, and may leave no bandwidth for reports.
	hasExpired := v.isSilentSince(v.expiry, m) && (!m.unsent || m.doubt.Unlisted)
	isSilent := hasExpired || v.isFrozen(m)
	if !v.hasOutputs() || isGone || isSilent {
		return false
	}
	if !m.heard {
		return m.scripted && m.inherited && (m.wasReady || !v.hasListened(reportLife))
	}
	return m.unsent || m.offered.number > 0
}

// deliversSuccess reports whether the run lacks nothing but the outputs of commands that have succeeded.
func (v *view) deliversSuccess() bool { return v.succeedsWith(v.deliversItsSuccess) }

func (v *view) deliversItsSuccess(m *machine) bool {
	hasSucceeded := m.hasExited() && m.status == 0 && !v.isOfLastRun(m)
	stands := !m.leaves() || v.Membership != Gang && m.hasSucceededBeforeLeaving()
	return hasSucceeded && stands && m.unsent
}

// succeedsWith reports whether the work of the run would be over if certain machines were done.
func (v *view) succeedsWith(isDone func(*machine) bool) bool {
	lacking := v.Count - len(v.overSlots(&v.task))
	for _, m := range v.machines {
		if !isDone(m) || !v.hasWork(m) {
			continue
		}
		if lacking--; lacking == 0 || v.Task.Leader && m.Index == 0 {
			return true
		}
	}
	return false
}

// awaitsOutputs reports whether a run is over, but its result is not final yet.
func (v *view) awaitsOutputs() bool { return v.hasOutputs() && v.task.Over && v.task.OverAt.IsZero() }

// noteEnd starts the time of [Task.KeepFor] once all outputs have arrived.
func (v *view) noteEnd() {
	isDue := v.task.Over && v.task.OverAt.IsZero() && (v.hasOutputs() || v.Task.KeepFor > 0)
	if isDue && !slices.ContainsFunc(v.machines, v.owesOutputs) {
		v.task.OverAt = v.wall.Round(0)
	}
}

// idleSlots returns the slots whose machines stay even if they have nothing more to do. Such a machine gets no successor.
func (v *view) idleSlots() map[int]bool {
	keeps := v.Task != nil && v.Task.KeepFor > 0
	if !keeps || v.task.Clearing || v.task.KeepsNone {
		return nil
	}
	isExpired := !v.task.OverAt.IsZero() && v.wall.Sub(v.task.OverAt).Abs() >= v.Task.KeepFor
	if isExpired && !slices.ContainsFunc(v.machines, v.mayYetReport) { // see adoptRun
		return nil
	}
	slots := make(map[int]bool)
	for _, m := range v.machines {
		if m.mayHaveStarted() && !m.leaves() && m.Index < v.Count {
			slots[m.Index] = true
		}
	}
	if v.Membership == Gang && len(slots) < v.Count {
		return nil
	}
	return slots
}

// mayHaveStarted includes a machine of an earlier process that has yet to report.
func (m *machine) mayHaveStarted() bool { return m.started || m.inherited && !m.heard }

// mayReuse reports whether the next run can have the present machines.
func (v *view) mayReuse(r *rollout) bool {
	isUnfit := func(m *machine) bool { return !m.fits || !m.bare && m.release == release{} }
	stays := func(m *machine) bool { return !m.leaves() }
	hasSpec := r.status.RolloutSince.IsZero() && r.status.Halted == 0 && !runsOtherWork(r)
	return hasSpec && slices.ContainsFunc(v.machines, stays) && !slices.ContainsFunc(v.machines, isUnfit)
}

// isOfLastRun reports whether a machine was kept, and has yet to start the present run. Its reports say nothing about that.
func (v *view) isOfLastRun(m *machine) bool {
	return v.task.Reuses && !m.isNew() && m.release.number != v.task.Began.UnixMilli()
}

// orderTask stops the commands that no drain will stop, because their machines stay.
func (v *view) orderTask(m *machine, d *decision) {
	isOver := v.task.Over && v.isTaskStored()
	switch {
	case m.delivers():
		d.order, d.why = orderWait, ""
	case !m.running && v.awaitsNeededProgram:
		d.hold(v.changingNeed)
	case !m.running:
		d.founding = d.founding || v.isOfLastRun(m)
		if why := v.whyNotStart(m); why != "" {
			d.hold(why)
		}
	case m.unsent && m.leaves() && !m.released:
		d.order, d.why = orderStop, "its machine has to leave"
	case v.hasUnknownProgram():
	case isOver && v.Task.KeepFor > 0, v.isOfLastRun(m) && v.isTaskStored():
		d.order, d.why = orderStop, "its run is over"
	}
}

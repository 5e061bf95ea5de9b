// This file keeps the machines of a task until their outputs have arrived, and then for the next run (M20).
//
// So a run with outputs or kept machines ends in two steps. Memo.Over is set when its work has ended. NoteEnd sets Memo.OverAt
// once no machine owes outputs any more, and KeepFor counts from then. IdleSlots says which machines stay, and mayReuse whether
// the next run can have them.

package task

import (
	"cmp"
	"slices"

	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	// runLayout names the directory of a run after its beginning. Such names sort by time.
	runLayout = "20060102T150405.000Z"
	// unknownRun is the directory for any other name. A machine must not choose one, because each has its own limit.
	unknownRun = "unknown"
	// maxEarlierRuns is how many runs a machine may be behind with its delivery.
	maxEarlierRuns = 8
)

func (t *Task) HasOutputs() bool { return t.settings.HasOutputs }

// OutputsName names the directory of the present run.
func (t *Memo) OutputsName() string { return cmp.Or(t.Continues, t.Began.UTC().Format(runLayout)) }

// DirectoryFor returns the directory for a delivery whose machine has reported that name. It accepts only the names of the
// present run and of the last few.
func (t *Memo) DirectoryFor(reported string) string {
	if reported == t.OutputsName() || slices.Contains(t.Earlier, reported) {
		return reported
	}
	return unknownRun
}

// OwesOutputs reports whether a machine may have outputs that can still arrive. A silent machine has its tolerance.
func (t *Task) OwesOutputs(m *machine.Machine) bool {
	// A machine that leaves during its boot gets SIGTERM at once, and its script then delivers on its own.
	mayHaveEnded := m.Leave.Why == lifecycle.Lost || m.Leaves() && m.Contact.IsHeard() && !m.WasReady
	isGone := m.Departure.IsReleased() || m.Leave.Exited || mayHaveEnded && !m.Reports(t.Now)
	// A delivery puts the timer off, and may leave no bandwidth for reports.
	hasExpired := isSilentSince(t.View, t.Expiry, m) && (!m.Report.Unsent || m.Doubt.Unlisted)
	isSilent := hasExpired || t.isFrozen(m)

	if !t.HasOutputs() || isGone || isSilent {
		return false
	}
	if !m.Contact.IsHeard() {
		mayYetReport := m.WasReady || !t.HasListened(machine.ReportLife)
		return m.Scripted && m.Contact.IsInherited() && mayYetReport
	}
	return m.Report.Unsent || m.Command.HasOffer()
}

// deliversSuccess reports whether the run lacks nothing but the outputs of commands that have succeeded.
func (t *Task) deliversSuccess() bool { return t.succeedsWith(t.deliversItsSuccess) }

// deliversItsSuccess reports whether the command of m has succeeded in this run, and only its outputs have yet to arrive.
func (t *Task) deliversItsSuccess(m *machine.Machine) bool {
	hasSucceeded := m.Report.HasExited() && m.Report.Status == 0 && !t.isOfLastRun(m)
	stands := !m.Leaves() || t.Ranks == nil && m.HasSucceededBeforeLeaving()
	return hasSucceeded && stands && m.Report.Unsent
}

// succeedsWith reports whether the work of the run would be over if the machines for which isDone holds were done.
func (t *Task) succeedsWith(isDone func(*machine.Machine) bool) bool {
	lacking := t.Count - len(t.OverSlots(&t.Run))
	for _, m := range t.Machines {
		if !isDone(m) || !t.hasWork(m) {
			continue
		}
		lacking--
		if lacking == 0 || t.settings.Leader && m.Index == 0 {
			return true
		}
	}
	return false
}

// AwaitsOutputs reports whether a run is over, but its result is not final yet.
func (t *Task) AwaitsOutputs() bool {
	return t.Run.Over && t.Run.OverAt.IsZero() && (t.HasOutputs() || t.lacksOutputs())
}

// awaitsEnd reports whether a run is over, and NoteEnd has yet to note that.
func (t *Task) awaitsEnd() bool {
	return t.AwaitsOutputs() || t.Run.Over && t.Run.OverAt.IsZero() && t.settings.KeepFor > 0
}

// noteUndelivered records in the memo which machines have fallen silent with outputs. The next delivery of the slot takes
// that back.
func (t *Task) noteUndelivered() {
	if !t.HasOutputs() || !t.Run.OverAt.IsZero() {
		return
	}
	for _, m := range t.Machines {
		hasUnsent := m.Report.Unsent && !m.Tries.HasDeliveredSince(m.Contact.HeardAt()) && !t.isOfLastRun(m)
		isSilentWithFiles := hasUnsent && m.Report.Written && !m.Reports(t.Now)
		if isSilentWithFiles && t.isOfRun(m) {
			t.Run.Untaken = t.Run.Untaken.With(m.Index, true)
		}
		switch {
		case t.Run.Missing.Of(m.Index) == "" && hasUnsent && !m.Reports(t.Now):
			t.Run.Missing = t.Run.Missing.withSilence(m.Index)
		case t.Run.Missing.hasSilence(m.Index) && hasUnsent && m.Reports(t.Now):
			t.Run.Missing = t.Run.Missing.With(m.Index, "")
		}
	}
}

// NoteEnd gives the run its verdict, and starts the time of KeepFor, once all outputs have arrived.
func (t *Task) NoteEnd() {
	t.noteUndelivered()
	if t.awaitsEnd() && !slices.ContainsFunc(t.Machines, t.OwesOutputs) {
		t.judgeOutputs()
		t.Run.OverAt = t.Wall.Round(0)
	}
}

// IdleSlots returns the slots whose machines stay even if they have nothing more to do. Such a machine gets no successor.
func (t *Task) IdleSlots() map[int]bool {
	keptFor := t.KeptFor()
	hasNoReasonToKeep := keptFor == 0 && t.Run.RescueUntil.IsZero()
	if hasNoReasonToKeep || t.Run.Clearing || t.Run.KeepsNone {
		return nil
	}
	isExpired := !t.Run.OverAt.IsZero() && t.Wall.Sub(t.Run.OverAt).Abs() >= keptFor
	if isExpired && !slices.ContainsFunc(t.Machines, t.MayYetReport) { // see adoptRun
		return nil
	}
	slots := make(map[int]bool)
	for _, m := range t.Machines {
		isWanted := keptFor > 0 || t.mayHoldResults(m.Index)
		stays := isWanted && m.MayHaveStarted() && !m.Leaves()
		if stays && m.Index < t.Count {
			slots[m.Index] = true
		}
	}
	if t.Ranks != nil && len(slots) < t.Count { // a gang keeps all its machines or none
		return nil
	}
	return slots
}

// mayReuse reports whether the next run can have the present machines.
func (t *Task) mayReuse(r *Rollout) bool {
	isUnfit := func(m *machine.Machine) bool {
		hasOnlyBoot := !m.Footing.Bare && m.Report.Release == machine.Release{}
		return !m.Footing.Fits || hasOnlyBoot || len(t.IgnoredOptions(m)) > 0
	}
	stays := func(m *machine.Machine) bool { return !m.Leaves() }
	hasSpec := r.Status.RolloutSince.IsZero() && r.Status.Halted == 0 && !runsOtherWork(r)
	return hasSpec && slices.ContainsFunc(t.Machines, stays) && !slices.ContainsFunc(t.Machines, isUnfit)
}

// isOfLastRun reports whether a machine was kept, and has yet to start the present run. Its reports say nothing about that.
func (t *Task) isOfLastRun(m *machine.Machine) bool {
	return t.Run.Reuses && !m.IsNew() && m.Report.Release.Number != t.Run.Began.UnixMilli()
}

// orderTask adds the orders that a task with outputs or kept machines needs, and holds a start that is not due. Above all, it
// stops the commands that no drain will stop, because their machines stay.
func (t *Task) orderTask(m *machine.Machine, d *machine.Decision) {
	isOver := t.Run.Over && t.IsRunStored()
	switch {
	case m.Report.Delivers():
		d.Order = machine.OrderWait
		d.Why = ""
	case !m.Command.Runs() && t.awaitsNeededProgram:
		d.Hold(t.ChangingNeed)
	case !m.Command.Runs():
		d.Founding = d.Founding || t.isOfLastRun(m)
		if why := t.whyNotStart(m); why != "" {
			d.Hold(why)
		}
	case m.Report.Unsent && m.Leaves() && !m.Departure.IsReleased():
		d.Order = machine.OrderStop
		d.Why = "its machine has to leave"
	case t.HasUnknownProgram():
		// The command may belong to a later run than the store knows, so the next case must not stop it.
	case isOver && (t.KeptFor() > 0 || t.mayHoldResults(m.Index)), t.isOfLastRun(m) && t.IsRunStored():
		d.Order = machine.OrderStop
		d.Why = "its run is over"
	}
}

// StopsForDrain reports whether the order stop takes the place of a drain, which is held for the outputs.
func (t *Task) StopsForDrain(m *machine.Machine) bool {
	leavesAsPlanned := m.Leaves() && !m.Leave.Why.IsFault()
	return leavesAsPlanned && m.Report.Unsent && t.Runs()
}

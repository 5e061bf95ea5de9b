// This file tells package assess what the store says about a group, while a new process does not know better yet.

package members

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core/wait"
	programs "github.com/swactor/provisioning/internal/supervise/program"
)

var _ assess.Recorder = (*tenant)(nil)

// RecordedFindings implements [assess.Recorder].
func (ds *describer) RecordedFindings(c *provisioning.Controller, f assess.Findings) assess.Findings {
	hasTakenStep := ds.sizer.HasResized(c) // which takes the lock itself
	f.Resizes = f.Resizes && hasTakenStep
	ds.keeper.mu.Lock()
	defer ds.keeper.mu.Unlock()
	switch {
	case ds.IsFinite && !hasTakenStep:
		f.Run = ds.recordedRun(c)
	case ds.IsFinite, ds.Own == nil:
	case f.WantedProgram == "": // Findings was called before this tenant began to serve
		ds.addRecordedProgram(c, &f)
	default:
		ds.addAwaitedReports(&f)
	}
	return f
}

// recordedRun reads the memo with a tenant of its own, because that changes the state of a task.
func (ds *describer) recordedRun(c *provisioning.Controller) assess.Run {
	reader := newTenant(new(Keeper), ds.given)
	reader.useController(c)
	reader.logger.Store(ds.logger.Load())
	reader.Own = ds.Own
	r := reader.runs.storedResult()
	isKept := r.Over && ds.given.Task.KeepFor > 0
	return assess.Run{Began: r.Began, Done: r.Done, Over: r.Over, Canceled: r.Canceled, Ended: r.Ended || isKept, Failure: r.Failure}
}

// addRecordedProgram takes all machines to run the wanted program if its deploy had ended. A memo that cannot be read proves
// nothing, and the tenant warns of it when it begins.
func (ds *describer) addRecordedProgram(c *provisioning.Controller, f *assess.Findings) {
	memo, _, err := programs.Read(c, ds.ID)
	isUnsettled := memo.Rolling || memo.Failed || len(memo.Unknown) > 0
	if err != nil || isUnsettled || memo.Wanted != ds.Own.Digest {
		return
	}
	f.Program.Have = f.Up
	f.HasProven = len(memo.Good) > 0
}

// addAwaitedReports takes the machines that have had no time to report to run the wanted program. It counts the others again,
// because one may have reported since Findings was called.
func (ds *describer) addAwaitedReports(f *assess.Findings) {
	if ds.Doubted {
		return
	}
	f.Program.Have = 0
	for _, m := range ds.Machines {
		hasWanted := !m.IsNew() && !ds.HasOtherRelease(m)
		if hasWanted || ds.MayYetReport(m) {
			f.Program.Have++
		}
	}
	if ds.StartsTogether && slices.ContainsFunc(ds.Machines, ds.MayYetReport) { // which makes a gang seem incomplete
		f.Concerns = slices.DeleteFunc(slices.Clone(f.Concerns), func(c assess.Concern) bool { return c.Node == "" && !c.NeedsPerson })
		f.Waits = slices.DeleteFunc(slices.Clone(f.Waits), func(c wait.Cause) bool { return c.Node == "" })
	}
}

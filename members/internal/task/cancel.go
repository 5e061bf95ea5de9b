// This file cancels a task, and runs it again, when a person asks for that (M14).
//
// A command may have succeeded just before the cancellation, and that result should not be thrown away. So there are two
// steps. CancelRun marks the run, and no command starts from then on. FinishCancel ends it once no report can still show a
// success.

package task

import (
	"cmp"

	"github.com/swactor/provisioning/members/internal/machine"
)

// CancelRun marks the run as being canceled, and keeps no idle machine from then on. If the desired run has yet to begin, as
// in a pause, it records that run as canceled at once, so that it does not begin later.
func (t *Task) CancelRun() {
	if t.Version != "" && !t.hasDesiredRun() {
		t.beginRun(false)
		t.endAsCanceled()
	}
	t.Run.KeepsNone = t.Run.Version != ""
}

// FinishCancel ends a canceled run once no machine can still report that it has succeeded.
func (t *Task) FinishCancel() {
	if t.Run.isCanceling() && !t.mayHearOfSuccess() {
		t.endAsCanceled()
	}
}

// mayHearOfSuccess reports whether all commands that the run still lacks may have exited with 0 already.
func (t *Task) mayHearOfSuccess() bool {
	return t.succeedsWith(func(m *machine.Machine) bool {
		if m.Contact.IsHeard() {
			return t.deliversItsSuccess(m)
		}
		return t.mayHaveSucceeded(m) && !m.Leaves() && !t.HasListened(machine.SilentAfter)
	})
}

// endAsCanceled ends the run with statusCanceled.
func (t *Task) endAsCanceled() {
	run := &t.Run
	if run.MachinesSince.IsZero() {
		run.MachinesSince = t.Wall.Round(0)
	}
	run.Canceled = true
	run.Clearing = false
	run.end("it was canceled", statusCanceled)
}

// Retry runs a task again that is over, or is being canceled.
func (t *Task) Retry() {
	if t.Run.isCanceling() {
		t.endAsCanceled()
	}
	if t.Version == t.Run.Version && t.Run.Over {
		t.runAgain()
	}
}

// IsReusable reports whether another run would get the present machines.
func (t *Task) IsReusable() bool { return t.reusable }

// runAgain begins another run of the version whose run is over. After a failure, it skips the shares that are done and have
// delivered, and its outputs then go to the same directory.
func (t *Task) runAgain() {
	// Read these before beginRun replaces the memo.
	last := t.Run
	delivered := t.deliveredShares()
	t.beginRun(true)
	hasSameShares := t.Ranks == nil && cmp.Or(last.Count, t.Count) == t.Count
	if last.Failure != "" && hasSameShares {
		t.Run.Done = delivered
	}
	if t.HasOutputs() && len(t.Run.Done) > 0 {
		t.Run.Continues = last.OutputsName()
		t.Run.Missing = last.Missing
	}
}

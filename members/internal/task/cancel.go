// This file ends a task at a person's word, and runs it again (M14).

package task

import (
	"cmp"

	"github.com/swactor/provisioning/members/internal/machine"
)

// CancelRun also ends a desired run that has yet to begin, as in a pause.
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

func (t *Task) endAsCanceled() {
	run := &t.Run
	if run.MachinesSince.IsZero() {
		run.MachinesSince = t.Wall.Round(0)
	}
	run.Canceled, run.Clearing = true, false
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

// runAgain follows a run that is over with a run of the same version.
func (t *Task) runAgain() {
	last, delivered := t.Run, t.deliveredShares()
	t.beginRun(true)
	hasSameShares := t.Ranks == nil && cmp.Or(last.Count, t.Count) == t.Count
	if last.Failure != "" && hasSameShares {
		t.Run.Done = delivered
	}
	if t.HasOutputs() && len(t.Run.Done) > 0 {
		t.Run.Continues, t.Run.Missing = last.OutputsName(), last.Missing
	}
}

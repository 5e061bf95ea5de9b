// This file fails a run whose commands have succeeded, but whose results are only on its machines (M14). Giving those back
// would erase the results, so the machines stay for up to RescueTime, in which a person can fetch the results.
//
// Outputs are untaken if only their machine has them, as when a command writes outputs and the task has no directory for
// them. NoteArrival and noteUntaken collect the slots with such outputs, and judgeOutputs gives the verdict at the end.

package task

import (
	"maps"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// RescueTime is how long the machines of such a run stay.
const RescueTime = 15 * time.Minute

// Yield says whether any file has arrived in the directory of a run. It is empty until a delivery has shown that.
type Yield string

const (
	NoFile    Yield = "none"
	SomeFiles Yield = "some"
)

// Arrival is what the service has found in a whole delivery.
type Arrival struct {
	Missing string // for a person, or ""
	HasLoss bool   // something was left out that only the machine has
	Yield   Yield
}

// NoteArrival records what the last delivery of a slot has brought, and what it has lacked.
func (t *Memo) NoteArrival(index int, a Arrival) {
	if t.Missing.Of(index) != a.Missing {
		t.Missing = t.Missing.With(index, a.Missing)
	}
	t.Untaken = t.Untaken.With(index, a.HasLoss)
	if t.Yield != SomeFiles {
		t.Yield = a.Yield
	}
}

// IsArrivalStored reports whether the store knows all about the last delivery of a slot.
func (t *Task) IsArrivalStored(index int) bool {
	is, stored := &t.Run, &t.StoredRun
	return is.Yield == stored.Yield && is.Untaken.Has(index) == stored.Untaken.Has(index) && is.Missing.Of(index) == stored.Missing.Of(index)
}

// noteUntaken records whether the last report of m shows untaken outputs. A machine that delivers nothing says itself whether
// its command has written any. If the task takes outputs, a report can only add the slot, and a delivery has to remove it.
func (t *Task) noteUntaken(m *machine.Machine) {
	isUntaken := m.Report.Untaken || m.Report.Written && !t.HasOutputs()
	awaitsDelivery := t.HasOutputs() && !isUntaken
	reportCounts := t.Runs() && t.isOfRun(m) && !awaitsDelivery
	if reportCounts && isUntaken != t.Run.Untaken.Has(m.Index) {
		t.Run.Untaken = t.Run.Untaken.With(m.Index, isUntaken)
	}
}

// isOfRun reports whether the outputs of a machine are those of the present run.
func (t *Task) isOfRun(m *machine.Machine) bool {
	return m.Index < t.Count && !t.Run.Clearing && !t.isOfLastRun(m)
}

// lacksFiles reports whether the task needs files, and its deliveries have had none. It goes by the whole run, because it is
// usual that only one rank writes the result.
func (t *Task) lacksFiles() bool { return t.settings.NeedsFiles && t.Run.Yield == NoFile }

// lacksOutputs reports whether the run cannot succeed with what has arrived so far.
func (t *Task) lacksOutputs() bool { return t.lacksFiles() || !t.Run.Untaken.IsEmpty() }

// beginRescue starts the time for which machines stay. If that time is running already, it starts over.
func (t *Task) beginRescue() {
	length := RescueTime
	if t.HasDeadline() {
		length = min(length, t.TimeLeftInRun())
	}
	t.Run.RescueUntil = t.Wall.Round(0).Add(length)
}

// mayHoldResults reports whether the machine of a slot stays although the run has no verdict yet.
func (t *Task) mayHoldResults(index int) bool {
	isPending := t.Run.OverAt.IsZero() && t.Wall.Before(t.Run.RescueUntil)
	if !isPending {
		return false
	}
	return t.lacksFiles() || t.Run.Untaken.Has(index) || t.Run.Over && t.lacksOutputs()
}

// judgeOutputs turns a success into a failure if outputs are lacking, and then begins the RescueTime. Call it once the run is
// over, and nothing more can arrive.
func (t *Task) judgeOutputs() {
	switch run := &t.Run; {
	case run.Failure != "" || !t.lacksOutputs():
		run.RescueUntil = time.Time{}
		return
	case run.Untaken.IsEmpty():
		run.end("its commands have succeeded, but have delivered no file", statusFailed)
	case t.HasOutputs():
		run.end("its commands have succeeded, but not all outputs of "+run.Untaken.Describe(t.ID)+" have arrived", statusFailed)
	default:
		run.end("the task has no directory for outputs, so nobody takes what "+run.Untaken.Describe(t.ID)+" wrote to $SWACTOR_OUTPUTS", statusFailed)
	}
	t.beginRescue()
}

// KeptFor returns how long the machines stay after the OverAt of the run.
func (t *Task) KeptFor() time.Duration {
	if t.Run.OverAt.IsZero() || t.Run.RescueUntil.IsZero() {
		return t.settings.KeepFor
	}
	return max(t.settings.KeepFor, t.Run.RescueUntil.Sub(t.Run.OverAt))
}

// deliveredShares returns the shares of a failed run that a retry may skip.
func (t *Task) deliveredShares() map[int]provisioning.NodeAttemptID {
	if _, hasLeader := t.Run.Done[0]; t.lacksFiles() || t.settings.Leader && hasLeader {
		return nil
	}
	done := maps.Clone(t.Run.Done)
	maps.DeleteFunc(done, func(index int, _ provisioning.NodeAttemptID) bool { return t.Run.Untaken.Has(index) })
	return done
}

// This file decides when a run of a task begins, and when a look ends it (M14).
//
// Look is the entry point. It calls chooseRun, which begins a run if the desired version has had none. If the run cannot use
// the machines that are there, it is clearing until those are gone. From then on, judgeRun checks at each look whether it is
// over.
//
// A run also ends with the try of a leader or a gang (try.go), with the failure of its sidecar (needs.go), and when a person
// cancels it (cancel.go).

package task

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	statusFailed   = 1   // if no command has given a status
	statusTimedOut = 124 // as with timeout(1)
	statusCanceled = 130 // as after Ctrl-C
)

// Rollout is what the controller says about the group of a task.
type Rollout struct {
	Spec     *provisioning.NodeGroupSpec // nil if the shape lacks the group
	Fallback *provisioning.NodeGroupSpec // nil unless the rollout is halted
	Status   provisioning.GroupStatus
	Nodes    []lifecycle.Node // in the order of their slots
	Mishaps  []Mishap         // since the last look
}

// Runs reports whether the commands of a task may run.
func (t *Task) Runs() bool { return t.IsCurrent() && !t.Run.Clearing && !t.Run.Over }

// HasFailedRun reports whether the desired task is over, and has failed by itself.
func (t *Task) HasFailedRun() bool {
	hasFailed := t.Run.Failure != "" && !t.Run.Canceled
	return t.IsCurrent() && t.Run.Over && hasFailed
}

// Look applies the rules that depend on the records and the time. It begins a run, counts the tries that are lost with their
// machines, and ends the run.
func (t *Task) Look(r *Rollout) {
	t.blame.FollowSpec(r.Spec)
	t.followTimers() // This comes before chooseRun, which may replace the memo that says when the timers end.
	t.Version = t.VersionOf(r.Spec)
	if t.Version != "" {
		t.reusable = t.Own != nil && t.mayReuse(r) && !t.TimersHaveEnded()
		t.chooseRun(r)
	}
	t.followTries(r)
	mayRun := func(m *machine.Machine) bool { return m.Command.Runs() || !m.Contact.IsHeard() && m.WasReady }
	t.starved.Set((t.Missing != "" || t.awaitsNeededProgram) && !slices.ContainsFunc(t.Machines, mayRun), t.Now)
	if !t.IsCurrent() || t.Run.Over {
		return
	}
	t.Run.Count = t.Count
	wasClearing := t.Run.Clearing
	if wasClearing {
		t.Run.Clearing = r.Status.Billed > 0 || t.Slots > 0 || r.Status.Halted > 0
	}
	if !t.Run.Clearing && t.Run.MachinesSince.IsZero() {
		t.Run.MachinesSince = t.Wall.Round(0)
		if !wasClearing { // otherwise a record can only be that of a machine which has just gone
			t.Run.MachinesSince = r.oldestRental(t.Wall)
		}
	}
	if wasClearing { // even if it has just ended, because r may still describe the machines of the last run
		return
	}
	t.forgetDone()
	t.timeWork()
	t.openHearing()
	t.judgeRun(r)
}

// oldestRental returns the earliest time at which a node of the group was created or became ready, or now if there is none.
func (r *Rollout) oldestRental(now time.Time) time.Time {
	oldest := now.Round(0)
	for _, n := range r.Nodes {
		for _, at := range [...]time.Time{n.Create.At, n.ReadyAt} {
			if !at.IsZero() && at.Before(oldest) {
				oldest = at.Round(0)
			}
		}
	}
	return oldest
}

// chooseRun begins a new run if the desired version has had none. If the Known result shows that it has had one which the
// store lacks, it takes over that result instead. The first case that applies decides.
func (t *Task) chooseRun(r *Rollout) {
	switch run := &t.Run; {
	case t.MissesKnownResult():
		known := t.settings.Known
		if !run.IsRunOf(known) {
			*run = Memo{Version: known.Version, Began: known.Began}
		}
		run.Clearing = false
		run.MachinesSince = known.MachinesSince
		run.Canceled = known.Canceled
		run.KeepsNone = known.Canceled
		run.end(known.Failure, known.Status)
		t.Unreadable = false
	case t.missesOtherFiles():
		t.awaitConfirmation()
	case t.Doubted, t.hasDesiredRun():
		// The store cannot be trusted, or the version has its run already.
	case t.Paused && t.reusable:
		// A pause holds a run on kept machines, as it would hold new machines.
	case t.TimersHaveEnded() && !t.HasListened(machine.ReportLife):
		// A machine that is still there may know of a later run.
	case t.Unreadable:
		t.beginRun(false)
		run.end("its stored state cannot be read, so it may have run already", statusFailed)
	case run.Version == "" && r.Status.Billed == 0:
		t.beginRun(false)
	case t.KnowsShape():
		// A group that becomes a task keeps its machines, if they do the same work.
		t.beginRun(run.Version != "" || runsOtherWork(r))
	}
}

// MissesKnownResult reports whether the store is older than the result that the program has kept.
func (t *Task) MissesKnownResult() bool {
	known := t.settings.Known
	isLater := known.Began.After(t.Run.Began) || t.Run.IsRunOf(known) && !t.Run.Over
	return known.IsFinal && known.Version == t.Version && isLater
}

// beginRun replaces the memo with that of a new run of the desired version. clears says that the present machines have to go
// first, unless they can be reused.
//
// The new run gets a later time than all earlier runs, even if the clock was set back. Otherwise the Known result of the last
// run would seem newer, and would end this run.
func (t *Task) beginRun(clears bool) {
	began := t.Wall.Round(0)
	for _, earlier := range []time.Time{t.Run.Began, t.settings.Known.Began} {
		if !began.After(earlier) {
			began = earlier.Add(time.Second)
		}
	}
	last := t.Run
	t.Run = Memo{Version: t.Version, Began: began, BeganActive: t.Now, Count: t.Count, Clearing: clears && !t.reusable, Reuses: t.reusable}
	if t.HasOutputs() && last.Version != "" {
		t.Run.Earlier = append([]string{last.OutputsName()}, last.Earlier[:min(len(last.Earlier), maxEarlierRuns-1)]...)
	}
	t.Unreadable = false
	t.underWay = nil
	t.starved = clock.Stopwatch{}
	t.hearing = clock.Stopwatch{}
	t.blame.Reset()
}

// judgeRun ends the run if its work is over, or cannot be done.
func (t *Task) judgeRun(r *Rollout) {
	run := &t.Run
	hasWorked := func(m *machine.Machine) bool { return m.HasWorked() && !t.isOfLastRun(m) }
	if run.Work == "" && r.Status.Halted == 0 && slices.ContainsFunc(t.Machines, hasWorked) {
		run.Work = workOf(r.Spec)
		run.Boots = failedBoots{}
	} else if run.Work == "" {
		run.Boots.count(r)
	}
	// A task has no fallback, so only a loaded store can have a halt, and the first pass ends it. That halt has brought back
	// the spec that worked last, whose command may be that of the last task, and would succeed.
	bringsOtherWork := r.Status.Halted > 0 && (r.Fallback == nil || workOf(r.Fallback) != run.Work)
	switch {
	case len(t.OverSlots(run)) == t.Count:
		// This case comes first, so that finished work wins over a deadline. It keeps the Failure of a share that has given up.
		run.Over = true
	case t.hasLostResult():
		run.end(resultUnknown, statusFailed)
	case bringsOtherWork: // all machines go, because some may have that spec already
		run.Clearing = true
	case run.Boots.isHopeless(r):
		run.end("none of its machines has come up: "+run.Boots.Last, statusFailed)
	case t.hasTimedOut():
		run.end(fmt.Sprintf("it has not ended within %v", t.settings.MaxDuration), statusTimedOut)
	}
}

// MaxCount keeps the memo of a task within the limit of the controller, even if each share has failed and rebooted.
const MaxCount = 5000

// HasBegunRun reports whether an open run has worked, or has a command that may have started. It stays true while such a run
// has no machine, because a sidecar may have its results so far.
func (t *Task) HasBegunRun() bool {
	mayRun := func(m *machine.Machine) bool {
		if t.isOfLastRun(m) {
			return m.Command.Runs() || m.Command.HasOffer()
		}
		return m.Command.IsAdmitted() || m.MayHaveStarted()
	}
	isOpen := t.Version != "" && !t.Run.Over && !t.Run.Clearing
	return isOpen && (t.Run.Work != "" || slices.ContainsFunc(t.Machines, mayRun))
}

// This file turns the memo of a task into its result.
//
// A run ends in three steps. Run.Over says that the kind has decided it. Result.Over also waits for the outputs and for the store.
// Result.Ended also waits until the machines are gone.

package members

import (
	"cmp"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/internal/supervise/outputs"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/task"
)

// presentResult returns the zero value unless the memo is about the work that is desired now. isGivenBack reports whether the
// machines of the task and of its sidecars are gone.
func (ru *runs) presentResult(isGivenBack func() bool) Result {
	if !ru.task.IsPresentRun() || ru.HasUnknownProgram() {
		return Result{}
	}
	r := ru.result()
	if ru.task.Run.IsRunOf(ru.given.Task.Known.asKnown()) { // an old store lacks the last counts
		r = ru.given.Task.Known
	}
	r.Over = ru.task.Run.Over && !ru.task.AwaitsOutputs() && (ru.task.IsRunStored() || ru.endedRun.Equal(r.Began))
	// Once set, it stays so, although a sidecar may come back for another task.
	if r.Over && !ru.endedRun.Equal(r.Began) && isGivenBack() {
		ru.endedRun = r.Began
	}
	r.Ended = r.Over && ru.endedRun.Equal(r.Began)
	r.IdleUntil = time.Time{}
	if r.Over && len(ru.task.IdleSlots()) > 0 {
		r.IdleUntil = ru.task.Run.OverAt.Add(ru.task.KeptFor())
	}
	r.EndsItself = !r.IdleUntil.IsZero() && ru.task.StoredRun.TimersEndAt.Equal(r.IdleUntil) && ru.timers().AreConfirmed()
	return r
}

// result leaves Over and Ended to the caller.
func (ru *runs) result() Result {
	run := &ru.task.Run
	r := Result{Version: run.Version, Began: run.Began, MachinesSince: run.MachinesSince, Failure: run.Failure, Status: run.Status,
		Done: len(run.Done), Failures: run.CountFailures(), Excused: run.Excused, Canceled: run.Canceled, Missing: run.Missing.Describe(ru.ID)}
	if isUnused := ru.given.Task.OutputsAreOptional && run.Yield != task.SomeFiles; ru.DeliversOutputs && !isUnused {
		r.Outputs = outputs.RunDir(ru.given.Task.Outputs, string(ru.ID), ru.task.Run.OutputsName())
	}
	return r
}

// storedResult is the part of [StoredResult] that follows the packing of the program.
func (ru *runs) storedResult() Result {
	given := ru.given.Task
	ru.beginTask(false)
	ru.task.Version = cmp.Or(given.Version, ru.task.VersionOf(ru.Records.ShapeOf(ru.ID).Group(ru.ID)))
	r := ru.result()
	isOver := ru.task.Run.Over
	if ru.task.MissesKnownResult() || ru.task.Run.IsRunOf(given.Known.asKnown()) {
		r = given.Known
		isOver = true
	}
	if r.Version != ru.task.Version || !isOver && ru.task.HasNewCount() {
		return Result{}
	}
	isOwn := func(slot provisioning.BilledSlot) bool { return group.Of(slot.Key.Node) == ru.ID }
	r.Ended = isOver && !slices.ContainsFunc(ru.controller.Billed(), isOwn)
	r.Over = r.Ended || isOver && !ru.task.AwaitsOutputs()
	return r
}

// outlineTask returns nil for a task that has a count of 0 and no result.
func (ru *runs) outlineTask(r Result) *membership.Task {
	if ru.task == nil || ru.Count == 0 && r.Began.IsZero() {
		return nil
	}
	o := &membership.Task{State: membership.TaskWaits, Count: ru.Count, Began: r.Began, Done: r.Done, Failures: r.Failures,
		Excused: r.Excused, Failure: r.Failure, Canceled: r.Canceled, Ended: r.Ended, IdleUntil: r.IdleUntil}
	o.Uploads = slices.ContainsFunc(ru.Machines, func(m *machine.Machine) bool { return m.Reports(ru.Now) && m.Report.Delivers() }) &&
		!slices.ContainsFunc(ru.Machines, func(m *machine.Machine) bool { return m.Command.Runs() })
	o.Reuses = ru.task.IsReusable()
	switch isOver := ru.task.Run.Over && ru.task.Run.Began.Equal(r.Began) && !ru.task.AwaitsOutputs(); {
	case isOver && r.Failure != "":
		o.State = membership.TaskFailed
	case isOver:
		o.State = membership.TaskSucceeded
	case ru.task.Runs() && slices.ContainsFunc(ru.Machines, func(m *machine.Machine) bool { return m.Command.Runs() }):
		o.State = membership.TaskRuns
	case slices.ContainsFunc(ru.Machines, func(m *machine.Machine) bool { return m.Report.Delivers() }): // the last step of a try
		o.State = membership.TaskRuns
	}
	return o
}

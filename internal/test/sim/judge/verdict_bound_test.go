//go:build proof

// This file compares the bill of each run with the bound that provisiond's plan prints.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/supervise/membership"
)

// overBound is a run that has taken more machine-hours than its bound, or a machine that outlasts its part of those.
const overBound offence = "bills above their bound"

// These are counted in verdict.seen.
const (
	crashedHead    incident = "head that its job crashes"
	sidecarFailure incident = "failure by a sidecar that does not come up"
	canceledRun    incident = "canceled run"
	unknownResult  incident = "failure by machines that have ended themselves"
	nearBound      incident = "bill of over three quarters of its bound"
)

// bill is what a run has cost so far.
type bill struct {
	hasBegun bool
	beganAt  time.Duration // at the latest
	// hinderedAt is the last time at which the service could not have destroyed a machine.
	hinderedAt  time.Duration
	billed      time.Duration
	billedAlive time.Duration // without the time in which a machine was frozen or off
	wasNear     bool
}

// isBounded reports whether the task has to end without any help.
func (w *world) isBounded() bool {
	return w.cluster.task.maxDuration > 0
}

// payerOf returns the run to which a machine is billed. For a sidecar, that is the last run that has begun.
func (w *world) payerOf(m *machine) *taskRun {
	if m.group.role == taskRole {
		return w.runOf(m.image)
	}
	i := len(w.task.runs) - 1
	for i > 0 && !w.task.runs[i].hasBegun {
		i--
	}
	return w.task.runs[i]
}

// isHindered does not include a network cut, because the service needs only the provider to end a bill.
func (w *world) isHindered() bool {
	if !w.serves() || !w.storeHasWorkedFor(0) || w.process.controller.Driver().Paused() {
		return true
	}
	return slices.ContainsFunc([]spell{lockedOut, throttling, losingAnswers}, w.during)
}

// judgeBills is called once in each memberInterval.
func (w *world) judgeBills() {
	begin := func(run *taskRun) {
		if !run.hasBegun {
			run.hasBegun, run.beganAt = true, w.now
		}
	}
	if run := w.wantedRun(); run.read.Version != "" {
		begin(run)
	}
	for _, m := range w.machines {
		if !w.goesWithTask(m) {
			continue
		}
		run := w.payerOf(m)
		begin(run)
		w.addToBill(m, run)
	}
}

func (w *world) addToBill(m *machine, run *taskRun) {
	if run.billed += memberInterval; m.health == running {
		run.billedAlive += memberInterval
	}
	if w.isHindered() {
		run.hinderedAt = w.now
	}
	s, age := w.cluster.task, w.now-run.beganAt
	whole := membership.Bound{Count: run.count, MaxDuration: s.maxDuration, Stop: s.drainTimeout}
	if s.hasSidecar {
		whole.Sidecars = []membership.SidecarBound{{Count: 1}}
	}
	own := whole
	if own.Count = 0; m.group.role == taskRole {
		own.Count, own.Sidecars = 1, nil
	}
	if m.hasTimer {
		w.judgeHours(m, "without a service, its run", run.billedAlive, whole.UnattendedMachineHours)
		timed := age
		if m.group.role != taskRole { // a sidecar gets the timer for the next run while the last one still clears
			timed = min(age, w.now-w.wantedRun().orderedAt)
		}
		w.judgeHours(m, "without a service, its slot", timed-m.timerStood, own.UnattendedMachineHours)
	}
	if hindered := run.hinderedAt - run.beganAt; w.accepts(hinderedService, hindered > s.maxDuration) {
		whole.MaxDuration, own.MaxDuration = hindered, hindered
	} else if hours, _ := whole.MachineHours(); !run.wasNear && run.billed.Hours() > hours*3/4 {
		run.wasNear = true
		w.verdict.seen[nearBound]++
	}
	w.judgeHours(m, "its run", run.billed, whole.MachineHours)
	w.judgeHours(m, "its slot", age, own.MachineHours)
}

func (w *world) judgeHours(m *machine, what string, taken time.Duration, bound func() (float64, bool)) {
	if hours, _ := bound(); taken.Hours() > hours {
		w.charge(overBound, "%v is billed; %s has taken %v of %.0f minutes", m, what, taken, 60*hours)
	}
}

// hasOutlastedTimers reports whether the service was away when the timers of a run were due. It cannot know whether they have
// ended its machines, or something else has done so before.
func (w *world) hasOutlastedTimers(run *taskRun) bool {
	s := w.cluster.task
	return s.hasTimers && min(w.now, w.until[withoutService])-run.orderedAt >= s.maxDuration+membership.PowerOffDelay
}

// judgeOwnEnd is called when the timer of a machine has run out.
func (w *world) judgeOwnEnd(m *machine) {
	w.verdict.seen[endedItself]++
	hasWork := func(user *machine) bool {
		isHit := user == m || w.isSidecar(m.group)
		return isHit && user.group.role == taskRole && w.commandRuns(user) && !w.isOver(w.payerOf(user))
	}
	if slices.ContainsFunc(w.machines, hasWork) {
		w.charge(stoppedCommand, "%v ends itself while its task runs", m)
	}
}

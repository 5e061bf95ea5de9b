// This file says in sentences what is wrong with a task, and what it waits for, so that no wait is silent (M9). A run that
// has failed is an error. Anything else, such as a pause before a restart, is a concern.

package task

import (
	"errors"
	"fmt"
	"slices"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// ConcernsOfGroup returns the concerns about the run and its program. Unless the run is over, it adds those about needed
// groups and missing ranks.
func (t *Task) ConcernsOfGroup() []group.Concern {
	all := append(t.taskConcerns(), t.ProgramConcerns(t.describeProgress())...)
	if t.IsCurrent() && t.Run.Over { // it lacks nothing
		return all
	}
	// Shares that have given their machines back still wait for the needed group, but a group with a count of 0 does not.
	hasWaiters := len(t.Machines) > 0 || t.Runs() && t.isStarved()
	all = append(all, t.NeedConcerns(hasWaiters)...)
	if t.Ranks != nil {
		all = append(all, t.Ranks.RankConcerns()...)
	}
	return all
}

// describeProgress says how far the program is, or returns "".
func (t *Task) describeProgress() string {
	if t.HasProgramToShow() && t.Runs() && t.awaitsNeededProgram {
		return fmt.Sprintf("The task %s waits, because %s", t.ID, t.ChangingNeed)
	}
	return t.DescribeRollout()
}

// taskConcerns returns the concerns about the run itself. A run that goes well has none, and Errors reports one that has
// failed.
func (t *Task) taskConcerns() (all []group.Concern) {
	if !t.IsCurrent() {
		return nil
	}
	switch run := &t.Run; {
	case run.Failure != "" && run.Over:
	case run.Failure != "":
		all = append(all, group.Concern{Text: fmt.Sprintf("The task %s will fail, but its other commands keep running until they end: %s", t.ID, run.Failure),
			Wait: wait.OtherMembers})
	case run.Clearing:
		all = append(all, group.WaitFor(wait.OtherMembers, fmt.Sprintf("The task %s runs again once the machines of its last run are gone", t.ID)))
	}
	if i := slices.IndexFunc(t.Machines, t.hasRecentFault); i >= 0 && t.Runs() {
		text := fmt.Sprintf("%s. That counts against the task %s after %v, unless a needed group turns out to be the cause",
			t.Machines[i].DescribeFault(), t.ID, t.blame.ExcuseDelay())
		all = append(all, group.Concern{Text: text, Wait: t.ReasonOfTrouble(t.Machines[i])})
	}
	if i := slices.IndexFunc(t.Machines, t.pausesAfterFault); i >= 0 {
		text := fmt.Sprintf("%s. It starts again after a pause of at most %v, in case an outage is the cause", t.Machines[i].DescribeFault(), maxPause)
		all = append(all, group.Concern{Text: text, Wait: wait.TaskPause, Until: t.WallIn(t.pauseLeft(t.Machines[i]))})
	} else if i := slices.IndexFunc(t.Machines, t.triesAgain); i >= 0 {
		m := t.Machines[i]
		text := fmt.Sprintf("%s, and gets restart %d of at most %d", m.LastFailure, t.Run.Failures[t.unitOf(m)].Count, t.settings.MaxRestarts)
		all = append(all, group.Concern{Text: text, Wait: t.ReasonOfTrouble(m)})
	}
	if t.Run.Over && len(t.Orphans) > 0 {
		all = append(all, group.WaitFor(wait.OtherMembers, fmt.Sprintf("The task %s is over, but a forgotten machine of %s is still billed", t.ID, t.Orphans[0].Node)))
	}
	return all
}

// triesAgain reports whether a command has failed, and its next try has yet to stay healthy.
func (t *Task) triesAgain(m *machine.Machine) bool {
	return m.LastFailure != "" && t.hasWork(m) && t.Run.Failures[t.unitOf(m)].Count > 0
}

// ConcernOf returns the concern about a machine, unless that has no work left.
func (t *Task) ConcernOf(m *machine.Machine) (c group.Concern, has bool) {
	if !t.hasWork(m) { // its command is done, for example
		return group.Concern{}, false
	}
	c, has = t.Plain.ConcernOf(m)
	if has && t.pausesAfterFault(m) {
		c.Wait, c.Until = wait.TaskPause, t.WallIn(t.pauseLeft(m))
	}
	return c, has
}

func (t *Task) Errors() []group.Error {
	if !t.HasFailedRun() {
		return nil
	}
	why := t.Run.Failure
	return []group.Error{group.ErrorFor(errors.New("its task has failed: "+why), condition.TaskFailed, "The task %s has failed: %s. Correct it, or retry it", t.ID, why)}
}

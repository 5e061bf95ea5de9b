// This file decides which machines have a timer that ends their bill, and gives it to creates and answers (M21).

package members

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/custody"
	"github.com/swactor/provisioning/internal/membership"
)

// timingTasks returns the tasks with whose end the machines of the group may end themselves: the group itself, or all
// users of a sidecar. It returns none if anything without a deadline relies on those machines.
func (t *tenant) timingTasks() (tasks []*tenant) {
	if t.hasDeadline() {
		return []*tenant{t}
	}
	if !t.Sidecar || !t.rules.KeepsDeadline {
		return nil
	}
	for _, user := range t.keeper.tenants { // no caller depends on the order
		if user == t || !slices.Contains(user.Needs, t.ID) {
			continue
		}
		ofUser := user.timingTasks()
		if len(ofUser) == 0 {
			return nil
		}
		tasks = append(tasks, ofUser...)
	}
	return tasks
}

// timerOf returns the time after which a machine with that report ends itself, or 0 for never.
func (t *tenant) timerOf(r *report) (timer time.Duration) {
	if t.hasDeadline() && t.isCurrent() {
		return t.taskTimer(r)
	}
	for _, task := range t.timingTasks() {
		timer = max(timer, leastIdleTimer+membership.StopTime(t.StopTimeout))
		if task.Count > 0 || len(task.machines) > 0 {
			timer = max(timer, task.lastTaskTimer())
		}
	}
	return timer
}

// errExpired keeps the controller from filling slots in the time until their count is 0, as when it finds their machines switched
// off. It is no rejection, which would promise that no earlier create of the attempt has rented a machine.
var errExpired = errors.New("members: the time of the task is over, so it gets no more machines")

var _ custody.Timed[provisioning.BootSpec] = (*tenant)(nil)

// EndAfter implements [custody.Timed]. A machine without the script gets no timer, because nothing would renew it.
func (t *tenant) EndAfter(ctx context.Context, boot provisioning.BootSpec) (time.Duration, error) {
	tasks := t.timingTasks()
	if len(tasks) == 0 || !runsScript(&boot) {
		return 0, nil
	}
	for _, task := range tasks {
		if err := task.awaitFirstLook(ctx); err != nil {
			return 0, err
		}
	}
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	if !slices.ContainsFunc(tasks, (*tenant).hasTimeLeft) {
		return 0, provisioning.NotStarted(errExpired)
	}
	return max(t.timerOf(new(report)), membership.PowerOffDelay), nil
}

// limits are the deadline and the timer in an answer. The zero value takes both away.
type limits struct {
	assignments string
	term        term
}

const keepLimits = "swactor_left=keep\nswactor_timer=keep\n"

// term changes whenever a machine whose reports are held has to get its limits anew.
type term struct {
	period  int64
	isFinal bool
}

func (t *tenant) limitsOf(m *machine) (l limits) {
	tasks := t.timingTasks()
	if t.removed && m.timer > 0 { // the service may end before it has given the machine back
		return limits{assignments: keepLimits}
	}
	if len(tasks) == 0 {
		return l
	}
	l.term = term{period: int64(t.now / instant(renewalPeriod)), isFinal: t.Task != nil && t.isFinal()}
	// The machine may know of a later run than the store does.
	if slices.ContainsFunc(tasks, func(task *tenant) bool { return !task.isCurrent() && (task == t || !task.serving) }) {
		l.assignments = keepLimits
		return l
	}
	if t.task.Clearing { // the machine is of the last run, and must not get the time of this one
		l.assignments = "swactor_left=keep\n" + assignSeconds("swactor_timer", max(m.timer, t.leastTimer(&m.report)))
		return l
	}
	l.assignments = assignSeconds("swactor_timer", t.timerOf(&m.report))
	if t.Task != nil {
		l.assignments += assignSeconds("swactor_left", t.timeLeftInRun())
	}
	return l
}

func assignSeconds(name string, d time.Duration) string {
	return fmt.Sprintf("%s=%d\n", name, int64(math.Ceil(d.Seconds())))
}

// endsItself reports whether all that is billed for a finished task, or for its sidecar, has confirmed its last timer.
func (t *tenant) endsItself() bool {
	if !t.serving || len(t.orphans) > 0 || t.controller.Driver().StatusOf(t.ID).Billed != len(t.machines) {
		return false
	}
	for _, m := range t.machines {
		isBusy := t.Task != nil && (m.running || m.unsent)
		if isBusy || m.leaves() || !t.confirms(m, t.timerOf(&m.report)) {
			return false
		}
	}
	return !slices.ContainsFunc(t.Needs, func(id provisioning.NodeGroupID) bool {
		sidecar := t.keeper.tenants[id]
		return sidecar != t && sidecar.Sidecar && !sidecar.endsItself()
	})
}

// replaceExpired gives a sidecar that has ended itself new machines for the next run. The controller would suspect an
// outage, and the person who has just come back would wait for a quarter of an hour.
func (t *tenant) replaceExpired() {
	tasks := t.timingTasks()
	hasNewRun := func(task *tenant) bool { return task.runsTask() && !task.timersHaveEnded() }
	if !t.Sidecar || !slices.ContainsFunc(tasks, hasNewRun) {
		return
	}
	for _, m := range t.machines {
		mayLive := func(task *tenant) bool { return !t.hasEndedItself(task.expiry, m) }
		if !slices.ContainsFunc(tasks, mayLive) {
			t.deliver(m, provisioning.NodeLost, "its timer has ended it while the service was away")
		}
	}
}

// retireTimed replaces the machines that a group has from its time as a task or a sidecar. Their timers are off, but a lasting
// group must not depend on one file for that. They go one at a time, and only while the others are up.
func (t *tenant) retireTimed() {
	if t.Task != nil || t.Sidecar || t.paused {
		return
	}
	i := slices.IndexFunc(t.machines, func(m *machine) bool { return m.timer > 0 })
	isChanging := func(m *machine) bool { return m.leaves() || !m.wasReady }
	if i >= 0 && t.vacant == 0 && !slices.ContainsFunc(t.machines, isChanging) {
		t.deliver(t.machines[i], provisioning.RetireRequested, "it was rented for a task, with a timer that can end it")
	}
}

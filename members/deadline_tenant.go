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

// term changes whenever a machine whose reports are held has to get its limits anew.
type term struct {
	period  int64 // by the time of day, because the clock of the controller stands still while the store fails
	isFinal bool
}

func (t *tenant) limitsOf(m *machine) (l limits) {
	tasks := t.timingTasks()
	isLeftOver := t.removed && m.timer > 0 // the service may end before it has given the machine back
	if len(tasks) == 0 && !isLeftOver {
		return l
	}
	l.term = term{period: t.wall.UnixNano() / int64(renewalPeriod), isFinal: t.Task != nil && t.isFinal()}
	// The machine may know of a later run than the store does. While a run clears, it is of the last one.
	mayBeOld := func(task *tenant) bool { return !task.isCurrent() && (task == t || !task.serving) }
	if isLeftOver || t.task.Clearing || slices.ContainsFunc(tasks, mayBeOld) {
		l.assignments = t.keepLimits(&m.report)
		return l
	}
	l.assignments = assignSeconds("swactor_timer", t.timerOf(&m.report))
	if t.Task != nil {
		l.assignments += assignSeconds("swactor_left", t.timeLeftInRun())
	}
	return l
}

// keepLimits leaves a machine the limits that it has, except that its timer must not run out while the service answers.
func (t *tenant) keepLimits(r *report) string {
	const keepDeadline = "swactor_left=keep\n"
	least := leastIdleTimer
	if r.running || r.unsent {
		least = t.leastTimer(r)
	}
	if r.timer > 0 && r.timer < least {
		return keepDeadline + assignSeconds("swactor_timer", least)
	}
	return keepDeadline + "swactor_timer=keep\n"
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
	// A task that has given its machines back no longer knows when the timers end. But a mistake costs nothing before any work has begun.
	isUnused := !slices.ContainsFunc(tasks, (*tenant).mayBeAtWork)
	for _, m := range t.machines {
		mayLive := func(task *tenant) bool { return !t.hasEndedItself(task.expiry, m) }
		if isUnused && t.hasVanished(m) || !slices.ContainsFunc(tasks, mayLive) {
			t.deliver(m, provisioning.NodeLost, "it is silent and no longer listed, as after the end of its timer")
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

// This file derives the conditions.

package assess

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/wait"
)

// Report has the conditions at one moment. It never changes.
type Report struct {
	Whole  Verdict
	Groups map[groupID]Verdict

	beforeAlarms *Report // what a wait goes by; nil unless Observer.show has made this report
}

// Verdict is a condition, with what the readers in this repository need besides.
type Verdict struct {
	condition.Condition
	// Phrase is the Message without its subject, such as "has 1 of 3 machines up".
	Phrase string
	// Obstacle is the Reason of Blocked. It is also set during the Grace before that, and is empty otherwise.
	Obstacle condition.Reason
	// RunBegan tells the results of two runs of a task apart.
	RunBegan time.Time

	cause     *wait.Reason // its remedies take the place of those of the Reason; it may be nil
	onlyWaits bool         // the cause is in another group, whose own verdict has the remedies

	hasWorkingMember bool // in the group that is the cause
	mayNamePrimary   bool // its Node may have the only complete copy of a database
}

// CallsPerson reports whether there is an Obstacle.
func (v Verdict) CallsPerson() bool { return v.Obstacle != "" }

// Cause returns the wait whose remedies a verdict has, or nil if it has those of its Reason.
func (v Verdict) Cause() *wait.Reason { return v.cause }

// Conditions returns those of the groups.
func (r Report) Conditions() map[groupID]condition.Condition {
	all := make(map[groupID]condition.Condition, len(r.Groups))
	for id, v := range r.Groups {
		all[id] = v.Condition
	}
	return all
}

// States are in the order from the best to the worst.
var States = []condition.State{condition.Ready, condition.Progressing, condition.Stalled, condition.Blocked}

// Derive returns the conditions, and the memory for the next look. For each group, the first rule that applies decides:
//
//  1. It is ready if it matches its Want (goal.go). Just after a start, its records may say that or a halt (restart.go).
//  2. It is blocked if there is an obstacle, in the group or in a group that it waits for (obstacle.go).
//  3. If it waits for a group that it needs, or only for an earlier rollout, it is progressing or stalled with that group.
//     If it waits for a task that needs it, it advances as long as that task does, and stalls with it.
//  4. It is stalled if it has not advanced for StallAfter, whatever the cause (memory.go).
//  5. Otherwise it is progressing.
func Derive(f *Facts, last Memory) (Report, Memory) {
	d := derivation{Facts: f, last: last, verdicts: make(map[groupID]Verdict, len(f.Groups))}
	d.next = Memory{lookedAt: f.Now, groups: make(map[groupID]track, len(f.Groups))}
	d.cluster = d.ofCluster()
	whole := d.cluster
	for i := range f.Groups {
		v := d.ofGroup(&f.Groups[i])
		hasMissingRemedies := whole.onlyWaits && !v.onlyWaits
		isCause := (v.Group == f.Groups[i].ID || hasMissingRemedies) && v.Group == whole.Group // it speaks for the groups that wait for it
		saysMore := whole.Group == "" && whole.State == condition.Progressing && f.hooks().isMerelyDue()
		if v.Severity() > whole.Severity() || (isCause || saysMore) && v.State == whole.State {
			whole = v
		}
	}
	d.next.whole = last.whole.enter(whole.State, f.Now)
	whole.Since = d.next.whole.since
	return f.withPresumptions(Report{Whole: whole, Groups: d.verdicts}), d.next
}

// Severity orders verdicts by their states, and within a state puts bad news higher.
func (v Verdict) Severity() int {
	severity := 2 * slices.Index(States, v.State)
	if v.CallsPerson() || v.Reason == condition.TaskFailed {
		severity++
	}
	return severity
}

type derivation struct {
	*Facts
	last, next Memory
	cluster    Verdict // apart from its groups
	verdicts   map[groupID]Verdict
}

func verdictOf(state condition.State, reason condition.Reason, format string, args ...any) Verdict {
	return Verdict{Condition: condition.Condition{State: state, Reason: reason}, Phrase: fmt.Sprintf(format, args...)}
}

// about completes a verdict.
func (v Verdict) about(subject string) Verdict {
	v.Message = subject + " " + v.Phrase
	switch {
	case v.State == condition.Progressing, v.onlyWaits:
		v.Remedies = nil
	case v.cause != nil:
		v.Remedies = reasons.For(v.cause.Remedies...)
	default:
		v.Remedies = reasons.Remedies(v.Reason)
	}
	v.Remedies = slices.DeleteFunc(v.Remedies, func(r condition.Remedy) bool {
		erasesWorkingMember := r == reasons.Erase && v.hasWorkingMember
		erasesPrimary := r == reasons.GiveUp && v.mayNamePrimary
		return erasesWorkingMember || erasesPrimary
	})
	return v
}

// ofCluster judges what belongs to no group: the intent, the store and a deletion.
func (d *derivation) ofCluster() Verdict {
	v, isBlocked := d.obstacleOfCluster()
	if !isBlocked {
		v = d.goalOfCluster()
	}
	e := effort{aim: aim{deletes: d.Deleting}, trouble: d.troubleOf(d.Activity), wait: worst(d.waitOfCluster(), d.Activity.Wait, d.hooks().Wait)}
	e.steps = slices.Clone(d.Activity.Steps)
	e.isBusy = d.hooks().Wait.Reason == wait.LateEnsure
	if d.Deleting {
		e.marks = marks{-d.Status.Billed}
		for i := range d.Groups {
			e.steps, e.isBusy = append(e.steps, d.Groups[i].Steps...), e.isBusy || d.Groups[i].Busy
			e.wait = worst(e.wait, d.waitOf(&d.Groups[i]))
		}
	}
	v, d.next.cluster = d.last.cluster.follow(v, e, d.Now)
	return v.about("the cluster")
}

// ofGroup may be called repeatedly. It calls itself for the groups that g waits for, which form no cycle; see awaitedTask
// and rollsOutAfter.
func (d *derivation) ofGroup(g *Group) Verdict {
	if v, isKnown := d.verdicts[g.ID]; isKnown {
		return v
	}
	v, isOwn := d.judge(g)
	t := d.last.groups[g.ID]
	if isOwn {
		v.Group = g.ID
		e := d.effortOf(g)
		e.isBusy = e.isBusy || d.awaitedTask(g).State == condition.Progressing || g.movesUpInQuota(d.last.lookedAt)
		v, t = t.follow(v, e, d.Now)
	} else {
		t = t.skip(d.Now.Sub(d.last.lookedAt))
	}
	t.spell = t.enter(v.State, d.Now)
	v.Since, v.RunBegan = t.since, g.Run.Began
	d.verdicts[g.ID], d.next.groups[g.ID] = v.about(string(g.ID)), t
	return d.verdicts[g.ID]
}

// judge applies the first three rules. isOwn is false for a verdict that is taken from the cluster or another group.
func (d *derivation) judge(g *Group) (v Verdict, isOwn bool) {
	hasPausedItself := d.Status.Hold != "" || d.cluster.Reason == condition.StoreOutdated
	if d.Err != nil || d.hooks().IsNew || d.Managed && hasPausedItself {
		return d.cluster, false
	}
	if recorded := g.Presumption.Recorded; recorded != nil {
		return *recorded, true
	}
	goal := d.goalOf(g)
	if goal.State == condition.Ready {
		return g.withMention(goal), true
	}
	need, waits := d.awaitedBy(g)
	if obstacle, has := d.obstacleOf(g, need.CallsPerson()); has {
		return obstacle, true
	}
	switch {
	case d.Deleting:
		return d.cluster, false
	case waits:
		return need, false
	}
	// A blocked task is not passed on, because provisiond's wait outlasts a task whose upload is stuck, and would fail if
	// the head were blocked with it. The head then stalls after ten minutes of its own.
	if task := d.awaitedTask(g); task.State == condition.Stalled {
		return task.awaitedIn(g.AwaitedTask), false
	}
	return goal, true
}

// awaitedBy returns the worst verdict of the needed groups that g waits for.
func (d *derivation) awaitedBy(g *Group) (worst Verdict, waits bool) {
	for _, needed := range d.awaitedNeeds(g) {
		if d.rollsOutAfter(needed, g) {
			continue
		}
		var v Verdict
		if needed.isOff() {
			v = blocked(condition.NeededGroupOff, "has a count of 0")
			v.Group = needed.ID
		} else {
			v = d.ofGroup(needed)
		}
		if v.State != condition.Ready && (!waits || v.Severity() > worst.Severity()) {
			worst = v.awaitedIn(needed.ID)
			worst.onlyWaits = !needed.isOff() // a group that is off is ready, so it has no remedies
			waits = true
		}
	}
	if earlier := d.awaitedRollout(g); earlier != nil && !waits {
		v := d.ofGroup(earlier)
		v.Phrase = fmt.Sprintf("waits for the rollout of %s, unless you remove its setting \"after\"; %[1]s %s", earlier.ID, v.Phrase)
		v.onlyWaits = true
		return v, v.State != condition.Ready
	}
	return worst, waits
}

// awaitedRollout returns the group whose rollout is all that g waits for, or nil. A group that also has machines to rent or to
// repair has a condition of its own.
func (f *Facts) awaitedRollout(g *Group) *Group {
	isUnstartedTask := g.Task && g.Up == 0 && !g.Busy && !g.Run.Over
	onlyWaits := g.Activity.Wait.Reason == wait.EarlierRollout && g.Activity.Trouble.Detail == "" && g.Down == 0
	if !isUnstartedTask && !onlyWaits || f.Deleting {
		return nil
	}
	return f.group(g.Status.Awaits)
}

// rollsOutAfter reports whether a group that g needs waits for g in turn, because the order of the rollouts runs against the
// needs. g goes first then.
func (f *Facts) rollsOutAfter(needed, g *Group) bool {
	isOrdered := slices.ContainsFunc(f.Groups, func(other Group) bool { return other.Status.Awaits != "" })
	return isOrdered && f.waitsFor(needed, g, make(map[groupID]bool))
}

// awaitedIn turns the verdict on a group into that on another group, which waits for it.
func (v Verdict) awaitedIn(id groupID) Verdict {
	v.Phrase = fmt.Sprintf("waits for %s, which %s", id, v.Phrase)
	v.onlyWaits = true
	return v
}

// awaitedNeeds returns the needed groups that lack something without which g cannot go on.
func (f *Facts) awaitedNeeds(g *Group) (awaited []*Group) {
	wantsNoMachines := g.Count == 0 && !g.Elastic
	isEnding := f.Deleting || g.Run.Over || g.Run.Canceled
	goesOnAlone := isEnding || wantsNoMachines
	if runs := g.Task && g.Up > 0; goesOnAlone || runs && f.Managed {
		return nil
	}
	isUnstartedTask := g.Task && g.Up == 0
	awaitsPrograms := f.Managed || g.Program.Pending || isUnstartedTask
	for _, id := range g.Needs {
		needed := f.group(id)
		if needed == nil || needed == g {
			continue
		}
		// A task does not wait for a deploy that is itself held back until the task is over.
		awaitsProgram := awaitsPrograms && needed.Program.Pending && needed.AwaitedTask != g.ID
		if needed.Up == 0 || awaitsProgram {
			awaited = append(awaited, needed)
		}
	}
	return awaited
}

// awaitedTask returns the verdict of the task that holds up a change of g, such as the drain of a head. The verdict is
// zero if there is no such task, or if the task in turn waits for g, as when the head is silent. Neither can advance then.
func (d *derivation) awaitedTask(g *Group) Verdict {
	task := d.group(g.AwaitedTask)
	if task == nil || d.waitsFor(task, g, make(map[groupID]bool)) {
		return Verdict{}
	}
	return d.ofGroup(task)
}

// waitsFor reports whether g waits for target, directly or through groups that have not been visited yet.
func (f *Facts) waitsFor(g, target *Group, visited map[groupID]bool) bool {
	if g == nil || visited[g.ID] {
		return false
	}
	visited[g.ID] = true
	awaited := append(f.awaitedNeeds(g), f.group(g.AwaitedTask), f.awaitedRollout(g))
	return slices.ContainsFunc(awaited, func(other *Group) bool { return other == target || f.waitsFor(other, target, visited) })
}

func (f *Facts) effortOf(g *Group) effort {
	trouble := f.troubleOf(g.Activity)
	steps, isBusy := g.stepsUnderWay(), g.Busy
	told := g.tenantWaits()
	if i := slices.IndexFunc(told, func(c wait.Cause) bool { return isObstacle(c) && c.Reason.IsFailure }); i >= 0 {
		// Machines that fail only follow from such a failure, and the boot of a test is no progress.
		steps, isBusy = nil, false
		if trouble.Reason == nil || trouble.Reason == wait.MachineFails {
			trouble = told[i]
		}
	}
	if trouble.Detail == "" && len(g.Concerns) > 0 {
		trouble = wait.Cause{Node: string(g.Concerns[0].Node), Detail: g.Concerns[0].Text}
	}
	trouble.Detail = cmp.Or(g.Status.Stalled, trouble.Detail)
	if at := g.Status.ResumesAt; !at.IsZero() {
		trouble = wait.Cause{Reason: wait.Shortage, Detail: g.Status.HaltReason + ", so the rollout waits until " + at.UTC().Format(wording.Minute)}
	}
	if limit, waits := g.troubleAtLimit(); waits && f.Err == nil && f.Status.StoreErr() == nil {
		trouble = limit
	}
	return effort{
		aim:     aim{count: g.Count, program: g.WantedProgram, run: g.Run.Began.UnixNano(), machines: g.Machines},
		marks:   marks{g.machinesUp(), g.Updated, g.Run.Done, -g.surplus()},
		steps:   steps,
		isBusy:  isBusy,
		trouble: trouble,
		wait:    f.waitOf(g),
	}
}

// troubleOf returns the error that best explains why some slots do not advance.
func (f *Facts) troubleOf(a Activity) wait.Cause {
	switch storeErr := f.Status.StoreErr(); {
	case storeErr != nil:
		return wait.Cause{Reason: wait.StoreFails, Detail: storeErr.Error()}
	case errors.Is(f.Err, provisioning.ErrStore):
		return wait.Cause{Reason: wait.StoreFails, Detail: f.Err.Error()}
	case f.Err != nil:
		return wait.Cause{Reason: wait.NotInForce, Detail: f.Err.Error()}
	case a.Wait.Reason == wait.Throttled, a.Wait.Reason == wait.RateLimited: // the lists probably fail for the same reason
	case a.Trouble.Detail == "" && f.ListError != "":
		return wait.Cause{Reason: reasonOfFailedList(f.ListErrorTag), Detail: "the machines cannot be listed: " + f.ListError}
	}
	return a.Trouble
}

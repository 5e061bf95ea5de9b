// This file derives the conditions.

package assess

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/reasons"
)

// Report has the conditions at one moment. It never changes.
type Report struct {
	Whole  Verdict
	Groups map[groupID]Verdict
}

// Verdict is a condition, with what the readers in this repository need besides.
type Verdict struct {
	condition.Condition
	// Phrase is the Message without its subject, such as "has 1 of 3 machines up".
	Phrase string
	// Obstacle is the Reason of Blocked. It is also set during the Grace before that, and is empty otherwise.
	Obstacle reasons.Reason
	// RunBegan tells the results of two runs of a task apart.
	RunBegan time.Time
}

// CallsPerson reports whether there is an Obstacle.
func (v Verdict) CallsPerson() bool { return v.Obstacle != "" }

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
//  1. It is ready if it matches its Want (goal.go).
//  2. It is blocked if there is an obstacle, in the group or in a group that it waits for (obstacle.go).
//  3. If it waits for another group, it is progressing or stalled with that group.
//  4. It is stalled if it has not advanced for StallAfter, whatever the cause (memory.go).
//  5. Otherwise it is progressing.
func Derive(f *Facts, last Memory) (Report, Memory) {
	d := derivation{Facts: f, last: last, verdicts: make(map[groupID]Verdict, len(f.Groups))}
	d.next = Memory{lookedAt: f.Now, groups: make(map[groupID]track, len(f.Groups))}
	d.cluster = d.ofCluster()
	whole := d.cluster
	for i := range f.Groups {
		v := d.ofGroup(&f.Groups[i])
		isCause := v.Group == f.Groups[i].ID && v.Group == whole.Group // it speaks for the groups that wait for it
		if v.Severity() > whole.Severity() || isCause && v.State == whole.State {
			whole = v
		}
	}
	d.next.whole = last.whole.enter(whole.State, f.Now)
	whole.Since = d.next.whole.since
	return Report{whole, d.verdicts}, d.next
}

// Severity orders verdicts by their states, and within a state puts bad news higher.
func (v Verdict) Severity() int {
	severity := 2 * slices.Index(States, v.State)
	if v.CallsPerson() || v.Reason == reasons.TaskFailed {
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

func verdictOf(state condition.State, reason reasons.Reason, format string, args ...any) Verdict {
	return Verdict{Condition: condition.Condition{State: state, Reason: reason}, Phrase: fmt.Sprintf(format, args...)}
}

// about completes a verdict.
func (v Verdict) about(subject string) Verdict {
	if v.Message = subject + " " + v.Phrase; v.State != condition.Progressing {
		v.Remedies = reasons.Remedies(v.Reason)
	}
	return v
}

// ofCluster judges what belongs to no group: the intent, the store and a deletion.
func (d *derivation) ofCluster() Verdict {
	v, isBlocked := d.obstacleOfCluster()
	if !isBlocked {
		v = d.goalOfCluster()
	}
	e := effort{aim: aim{deletes: d.Deleting}, trouble: d.troubleOf(d.Activity)}
	if d.Deleting {
		e.marks, e.steps = marks{-d.Status.Billed}, slices.Clone(d.Activity.Steps)
		for i := range d.Groups {
			e.steps, e.isBusy = append(e.steps, d.Groups[i].Steps...), e.isBusy || d.Groups[i].Busy
		}
	}
	v, d.next.cluster = d.last.cluster.follow(v, e, d.Now)
	return v.about("the cluster")
}

// ofGroup may be called repeatedly. It calls itself for the needed groups, which form no cycle.
func (d *derivation) ofGroup(g *Group) Verdict {
	if v, isKnown := d.verdicts[g.ID]; isKnown {
		return v
	}
	v, isOwn := d.judge(g)
	t := d.last.groups[g.ID]
	if isOwn {
		v.Group = g.ID
		v, t = t.follow(v, d.effortOf(g), d.Now)
	} else {
		t = t.skip(d.Now.Sub(d.last.lookedAt))
	}
	t.spell = t.enter(v.State, d.Now)
	v.Since, v.RunBegan = t.since, g.Run.Began
	d.verdicts[g.ID], d.next.groups[g.ID] = v.about(string(g.ID)), t
	return d.verdicts[g.ID]
}

// judge applies the first three rules. isOwn is false for a verdict that is taken from the cluster or a needed group.
func (d *derivation) judge(g *Group) (v Verdict, isOwn bool) {
	if d.Err != nil || d.Managed && d.cluster.Reason == reasons.StoreOutdated {
		return d.cluster, false
	}
	goal := d.goalOf(g)
	if goal.State == condition.Ready {
		return goal, true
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
	return goal, true
}

// awaitedBy returns the worst verdict of the groups that g waits for.
func (d *derivation) awaitedBy(g *Group) (worst Verdict, waits bool) {
	wantsNoMachines := g.Count == 0 && !g.Elastic
	goesOnAlone := d.Deleting || g.Run.Over || wantsNoMachines
	if runs := g.Task && g.Up > 0; goesOnAlone || runs && d.Managed {
		return Verdict{}, false
	}
	isUnstartedTask := g.Task && g.Up == 0
	awaitsPrograms := d.Managed || g.Program.Pending || isUnstartedTask
	for _, id := range g.Needs {
		var v Verdict
		switch needed := d.group(id); {
		case needed == nil || needed == g:
			continue
		case needed.Up == 0 && needed.Count == 0 && !needed.Elastic:
			v = blocked(reasons.NeededGroupOff, "has a count of 0")
			v.Group = id
		case needed.Up == 0, needed.Program.Pending && awaitsPrograms:
			v = d.ofGroup(needed)
		default:
			continue
		}
		if v.State != condition.Ready && (!waits || v.Severity() > worst.Severity()) {
			v.Phrase = fmt.Sprintf("waits for %s, which %s", id, v.Phrase)
			worst, waits = v, true
		}
	}
	return worst, waits
}

func (f *Facts) effortOf(g *Group) effort {
	trouble := f.troubleOf(g.Activity)
	if trouble.Text == "" && len(g.Concerns) > 0 {
		trouble = Trouble{reasons.NoProgress, g.Concerns[0].Node, g.Concerns[0].Text}
	}
	trouble.Text = cmp.Or(g.Status.Stalled, trouble.Text)
	return effort{
		aim:     aim{count: g.Count, program: g.Program.Wanted, run: g.Run.Began.UnixNano(), machines: g.Machines},
		marks:   marks{g.machinesUp(), g.Program.Have, g.Run.Done, -g.surplus()},
		steps:   slices.Concat(g.Steps, g.Activity.Steps),
		isBusy:  g.Busy,
		trouble: trouble,
	}
}

// troubleOf returns the error that best explains why some slots do not advance.
func (f *Facts) troubleOf(a Activity) Trouble {
	switch storeErr := f.Status.StoreErr(); {
	case storeErr != nil:
		return Trouble{Reason: reasons.StoreFails, Text: storeErr.Error()}
	case f.Err != nil:
		return Trouble{Reason: reasonOfError(f.Err), Text: f.Err.Error()}
	case a.Trouble.Text == "" && f.ListError != "":
		return Trouble{Reason: reasons.ProviderRefuses, Text: "the machines cannot be listed: " + f.ListError}
	}
	return a.Trouble
}

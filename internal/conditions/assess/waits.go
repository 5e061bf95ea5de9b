// This file reads the waits of the slots, and chooses the one that best explains why a group does not advance.

package assess

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/wait"
)

// The weights of waits, from the least telling to the most. A wait for other slots only follows from theirs.
const (
	noWait = iota
	followsOthers
	waitsForOthers
	waitsForCall
	waitsForTime
	waitsForOutside
	waitsForPerson
)

func weightOf(r *wait.Reason) int {
	switch {
	case r == nil:
		return noWait
	case r == wait.Turn, r == wait.LastJob, r == wait.EarlierRollout:
		return followsOthers
	case r == wait.Call, r == wait.Delay:
		return waitsForCall
	case r == wait.Proof: // It is the last step of a boot.
		return waitsForTime
	case r == wait.Inspection: // It may last for a day, and its slot does nothing meanwhile.
		return waitsForOutside
	}
	return [...]int{wait.Others: waitsForOthers, wait.Time: waitsForTime, wait.Outside: waitsForOutside, wait.Person: waitsForPerson}[r.EndedBy]
}

// worst returns the cause with the most weight. Among equals it prefers one with a detail, and then the first.
func worst(all ...wait.Cause) (w wait.Cause) {
	for _, c := range all {
		order := cmp.Compare(weightOf(c.Reason), weightOf(w.Reason))
		if order > 0 || order == 0 && c.Reason != nil && w.Detail == "" && c.Detail != "" {
			w = c
		}
	}
	return w
}

// isObstacle reports whether neither time nor the progress of others ends a wait.
func isObstacle(c wait.Cause) bool { return weightOf(c.Reason) >= waitsForOutside }

// tenantWaits returns the causes that the tenant of g has given.
func (g *Group) tenantWaits() (all []wait.Cause) {
	for _, c := range g.Concerns {
		if c.Wait != nil {
			all = append(all, wait.Cause{Reason: c.Wait, Node: string(c.Node), Detail: c.Text})
		}
	}
	return append(all, g.Waits...)
}

// waitOf returns the worst wait of g, apart from the failures of its slots.
func (f *Facts) waitOf(g *Group) wait.Cause {
	var forTask wait.Cause
	if g.AwaitedTask != "" {
		forTask = wait.Cause{Reason: wait.Users, Detail: "the task " + string(g.AwaitedTask) + " has yet to end"}
	}
	return worst(f.waitOfCluster(), worst(g.tenantWaits()...), g.Activity.Wait, forTask)
}

// waitOfCluster returns what holds up all groups, even those in which no slot has a step to take yet.
func (f *Facts) waitOfCluster() (c wait.Cause) {
	switch s := &f.Status; {
	case f.Err != nil: // It may have no controller.
	case !s.Running:
		c.Reason = wait.NotRunning
	case s.Driver.HookTook >= time.Second:
		c.Reason = wait.EventHook
	case s.Hold == provisioning.HeldListening:
		c.Reason = wait.Listening
	}
	return c
}

// isToldByTenant reports whether a tenant knows better than the controller why a slot has such a wait.
func isToldByTenant(r *wait.Reason) bool {
	return r == wait.DrainHeld || r == wait.HasData || r == wait.Boot || r == wait.Proof
}

// add takes the waits of one slot, and the cause that its tenant has given for it, if any. It returns the reason of the
// slot's failure, or nil.
func (a *Activity) add(e *provisioning.Explanation, told wait.Cause, minReady time.Duration) (failure *wait.Reason) {
	isHeldBack := false // by something that has to end before the failure matters
	for _, w := range e.Waits() {
		c := wait.Cause{Reason: wait.Named(w.Reason), Node: string(e.Node), Detail: w.Detail, Until: w.Until}
		switch {
		case c.Reason.IsPause():
			a.HeldByPause = true
		case c.Reason.IsFailure:
			failure = c.Reason
			a.addFailure(c, e.Paused, isHeldBack)
		case told.Reason != nil && isToldByTenant(c.Reason):
			c.Until = told.Until
		default:
			a.HoldsDrain = a.HoldsDrain || c.Reason == wait.DrainHeld || c.Reason == wait.HasData
			isHeldBack = isHeldBack || isObstacle(c)
			a.Wait = worst(a.Wait, c)
		}
		// A job that the service knows of is progress, however long it takes.
		if (c.Until.After(e.Now) || c.Reason == wait.DrainJob) && !e.Paused {
			a.addTimeLimit(e, c)
		}
	}

	step := Step{Node: e.Node, Attempt: e.Attempt}
	switch hasMachine := e.Stage > provisioning.StageLeaseRequested; {
	case e.Paused, e.Held, isHeldBack:
		return failure
	case hasMachine && e.EndsAt.After(e.Now):
		step.Kind = BootStep
	case e.Ready && !e.Suspected() && e.Now.Sub(e.Since) < minReady:
		step.Kind = MinReadyStep
	default:
		return failure
	}
	a.Steps = append(a.Steps, step)
	return failure
}

func (a *Activity) addFailure(c wait.Cause, isPaused, isHeldBack bool) {
	if c.Reason == wait.CallFails && !isPaused && a.Refusal.Reason == nil {
		a.Refusal = c
	}
	switch {
	case c.Reason == wait.InvalidSpec:
		a.HasBadSpec, a.Trouble = true, c
	case a.Trouble.Reason != nil:
	case isHeldBack: // It is worth quoting, but it is no longer the cause.
		a.Trouble = cmp.Or(a.Trouble, wait.Cause{Node: c.Node, Detail: c.Detail})
	default:
		a.Trouble = c
	}
}

// addTimeLimit adds the step of a wait whose time limit is running, if that wait is part of a change or a repair.
func (a *Activity) addTimeLimit(e *provisioning.Explanation, c wait.Cause) {
	step := Step{Kind: DrainStep, Node: e.Node, Attempt: e.Attempt}
	switch c.Reason {
	case wait.Tolerance, wait.Unlisted:
		step.Kind, step.Try = ToleranceStep, c.Until.UnixNano()
	case wait.Working, wait.DrainUnanswered:
		if e.DrainBy.After(a.LongestDrain.EndsAt) {
			a.LongestDrain = Drain{e.Node, e.DrainBy}
		}
	case wait.DrainHeld, wait.HasData, wait.NewGroups, wait.OrphanSlot, wait.DrainHook, wait.DrainJob, wait.Deregistration:
	default:
		return
	}
	a.Steps = append(a.Steps, step)
}

// stepsUnderWay returns the steps that count as an advance. A tolerance may last for hours, so it must not put off the stall of
// a group in which fewer than half of the machines work, or in which another slot keeps failing.
func (g *Group) stepsUnderWay() []Step {
	steps := slices.Concat(g.Steps, g.Activity.Steps)
	if isDown := 2*g.Up < g.Count; isDown || g.Activity.Trouble.Detail != "" {
		return slices.DeleteFunc(steps, func(s Step) bool { return s.Kind == ToleranceStep })
	}
	return steps
}

// withCauses names a wait and the last failure at the end of a phrase, unless it has them already.
//
// Between its tries, a slot that fails waits for a call or for a delay. That says nothing, and would change the message at
// each look, so the failure takes its place.
func withCauses(phrase string, w, trouble wait.Cause) string {
	if trouble.Reason != nil && trouble.Node != "" && weightOf(w.Reason) <= waitsForCall {
		w = wait.Cause{Reason: trouble.Reason, Node: trouble.Node}
	}
	detail := strings.TrimSuffix(w.Detail, ".")
	if isSaid := detail != "" && strings.Contains(phrase, detail); w.Reason != nil && !w.Reason.IsPause() && !isSaid {
		phrase += "; " + cmp.Or(w.Node, "it") + " waits for " + w.Reason.For + describeHookDeadline(w)
		if isQuoted := trouble.Reason != nil && strings.Contains(trouble.Detail, detail); detail != "" && !isQuoted {
			phrase += ": " + detail
		}
	}
	if !strings.Contains(phrase, strings.TrimSuffix(trouble.Detail, ".")) {
		phrase += "; the last trouble: " + trouble.Detail
	}
	return phrase
}

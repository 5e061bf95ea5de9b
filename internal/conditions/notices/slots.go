// This file turns the waits of the slots into lines.

package notices

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/core/wait"
)

// troubles are the reasons that are amber at once, although they are no failed try and need no person. Any other wait is
// work in progress until its group stalls.
var troubles = []*wait.Reason{
	wait.Unlisted, wait.Verdict, wait.Tolerance, wait.Outage, wait.LastCheck, wait.Brake, wait.MaxUnreplaced, wait.CutOff,
	wait.Account, wait.OverdueCall, wait.DrainOffline, wait.DrainUnanswered, wait.Inspection,
}

// urgencyOfWait returns InProgress for what holds back all slots or a whole rollout, because that has a line of its own.
func urgencyOfWait(r *wait.Reason) Urgency {
	switch {
	case r.IsPause(), r == wait.NotRunning, r == wait.EventHook, r == wait.StoreFails, r == wait.Halted:
		return InProgress
	case r.EndedBy == wait.Person:
		return urgencyOfObstacle(causeOf(r))
	case r.IsFailure, slices.Contains(troubles, r):
		return Amber
	}
	return InProgress
}

func causeOf(r *wait.Reason) condition.Reason { return condition.Reason(r.Stalls) }

// remediesOf leaves out the last resorts, which only a condition offers. A wait for other slots has none, because those have their own.
func remediesOf(r *wait.Reason) []condition.Remedy {
	if r.EndedBy == wait.Others {
		return nil
	}
	return slices.DeleteFunc(reasons.For(r.Remedies...), func(remedy condition.Remedy) bool { return remedy.Erases })
}

// troubleOf returns the first of the most urgent waits of a slot. The reason is nil if all of them are work in progress.
func troubleOf(e *explanation) (worst *wait.Reason, urgency Urgency) {
	for _, w := range e.Waits() {
		if r := wait.Named(w.Reason); urgencyOfWait(r) > urgency {
			worst, urgency = r, urgencyOfWait(r)
		}
	}
	return worst, urgency
}

// IsCalm reports whether a slot is ready, and has no step to take.
func IsCalm(e *explanation) bool {
	return e.Decision.Rule.Name == "steady" && !e.Suspected() && e.AbsentSince.IsZero()
}

// isHeld reports whether the slot has a next step that no pass has taken.
func isHeld(e *explanation) bool { return e.Paused || e.Decision.Action != provisioning.NoAction }

// slotLines returns one line for all slots that look the same to a person, the largest sets first.
func (f *Facts) slotLines() (all []Line) {
	type look struct {
		state   string
		trouble *wait.Reason
		isHeld  bool
	}
	slots := f.Unremarked
	if len(f.Slots) == 0 {
		slots = f.Cluster.Rules
	}
	places := make(map[look]int)
	unshown := f.Status.SeemLost - f.Suspects
	for i := range slots {
		e := &slots[i]
		if IsCalm(e) {
			continue
		}
		trouble, urgency := troubleOf(e)
		key := look{f.StateOf(e), trouble, isHeld(e)}
		if _, has := places[key]; !has {
			places[key] = len(all)
			all = append(all, Line{Urgency: urgency, Group: e.Group, Node: e.Node, Text: sentenceOf(e), State: key.state,
				Summary: Cut(summaryOf(e)), Remedies: f.remediesOfSlot(e, trouble)})
		}
		count := max(e.Slots, 1)
		all[places[key]].Slots += count
		if e.Suspected() {
			unshown -= count
		}
	}
	slices.SortStableFunc(all, func(a, b Line) int { return cmp.Compare(b.Slots, a.Slots) })
	if unshown > 0 {
		all = append(all, lineOf(Amber, "", "Slots whose machine seems lost: %d", unshown))
	}
	return all
}

// remediesOfSlot takes the result of troubleOf.
func (f *Facts) remediesOfSlot(e *explanation, trouble *wait.Reason) (all []condition.Remedy) {
	if trouble != nil && !f.hasAdvice(e.Group) {
		all = remediesOf(trouble)
	}
	offer := func(applies bool, r condition.Remedy) {
		if applies && !slices.Contains(all, r) {
			all = append(all, r)
		}
	}
	_, isKept := waitFor(e, wait.Inspection)
	offer(isKept, reasons.EndInspection)
	offer(!e.Ready && e.LastFailureTag() == tag.BootTimeout, reasons.RaiseTimeout)
	return all
}

func drains(e *explanation) bool { return e.DrainBy.After(e.Now) }

// waitFor returns the first wait of a slot that has one of some reasons.
func waitFor(e *explanation, among ...*wait.Reason) (w provisioning.Wait, has bool) {
	for _, w := range e.Waits() {
		if slices.Contains(among, wait.Named(w.Reason)) {
			return w, true
		}
	}
	return provisioning.Wait{}, false
}

// summaryOf returns what a person has to know besides the state of a slot. For a slot that is getting a machine, that is
// only its last failure, or what its boot waits for.
func summaryOf(e *explanation) string {
	leaves := e.Intent == provisioning.Deleting && e.Stage != provisioning.StageDestroyed
	if _, isKept := waitFor(e, wait.Inspection); isKept || leaves || e.Ready || isHeld(e) || e.Decision.Err != nil {
		return strings.TrimPrefix(Sentence(e), string(e.Node)+": ")
	}
	boot, boots := waitFor(e, wait.Address, wait.Boot)
	for _, w := range e.Waits() {
		switch r := wait.Named(w.Reason); {
		case r == wait.MachineFails && boots:
			return "the last attempt ended: " + w.Detail
		case r == wait.MachineFails && e.FailedReason == "": // the present attempt has no machine yet, and says more
			return strings.TrimPrefix(Sentence(e), string(e.Node)+": ")
		case r.IsFailure:
			return w.Detail
		}
	}
	return boot.Detail
}

// Sentence returns the sentence of a slot without the name of its rule.
func Sentence(e *explanation) string {
	return strings.TrimSuffix(e.String(), fmt.Sprintf(" [%s]", e.Decision.Rule))
}

// sentenceOf returns the sentence of a slot for a list. It has the name of the rule only if all of that fits.
func sentenceOf(e *explanation) string {
	if text := e.String(); len(text) <= MaxText {
		return text
	}
	return Cut(Sentence(e))
}

// This file has the rules for a cluster whose conditions are its only alarm, as with a manager.
//
// Derive asks whether a group has reached its spec. That is what a wait needs to know, but it leaves some trouble unsaid: a group
// is ready by its records while its provider cannot be reached, and a pause is the reason for whatever it holds back. The rules
// here change only what is shown. Manager.Wait goes by the report of Derive, so they make no wait longer, and none fail.

package assess

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/condition"
)

// alarmMemory is what raiseAlarms leaves to the next look. Its zero value suits the first, and a value never changes.
type alarmMemory struct {
	// whole and groups have the states that were shown.
	whole  spell
	groups map[groupID]spell

	storeFailsSince time.Time    // or zero
	pause           *pauseMemory // nil unless a person has paused the cluster
}

// WithoutAlarms returns the conditions that a wait goes by.
func (r Report) WithoutAlarms() Report {
	if r.beforeAlarms == nil {
		return r
	}
	return *r.beforeAlarms
}

// raiseAlarms takes the report that Derive has made from the facts and the memory before, and returns the one to show.
// It replaces only verdicts that would fire no alert.
func raiseAlarms(f *Facts, derived Report, before Memory, last alarmMemory) (Report, alarmMemory) {
	next := alarmMemory{groups: make(map[groupID]spell, len(f.Groups))}
	if f.Status.StoreErr() != nil {
		next.storeFailsSince = last.storeFailsSince
		if next.storeFailsSince.IsZero() {
			next.storeFailsSince = f.Now
		}
	}
	var behindPause Report
	behindPause, next.pause = lookBehindPause(f, before, last.pause)

	shown := Report{Whole: derived.Whole, Groups: make(map[groupID]Verdict, len(f.Groups))}
	if v := behindPause.Whole; shown.Whole.Reason == condition.Paused && v.isAlarm() && v.Group == "" {
		shown.Whole = v
	}
	for i := range f.Groups {
		g := &f.Groups[i]
		v := derived.Groups[g.ID]
		if hidden := behindPause.Groups[g.ID]; v.Reason == condition.Paused && hidden.isAlarm() {
			v = hidden
		} else if blind, is := f.blindnessOf(g, next.storeFailsSince); is && !v.isAlarm() {
			v = blind
		}
		next.groups[g.ID] = last.groups[g.ID].enter(v.State, f.Now)
		v.Since = next.groups[g.ID].since
		if shown.Groups[g.ID] = v; v.outranks(shown.Whole, g.ID) {
			shown.Whole = v
		}
	}
	if len(f.Forgotten) > 0 && !f.Deleting && !shown.Whole.isAlarm() {
		shown.Whole = forgottenRun(f.Forgotten)
	}
	next.whole = last.whole.enter(shown.Whole.State, f.Now)
	shown.Whole.Since = next.whole.since
	return shown, next
}

// isAlarm reports whether the shipped alerts select the verdict. They ignore a pause, which a person has ordered.
func (v Verdict) isAlarm() bool {
	return v.State == condition.Stalled || v.State == condition.Blocked && v.Reason != condition.Paused
}

// outranks reports whether the verdict on a group should replace that on the whole cluster. As in Derive, a group speaks for
// those that wait for it.
func (v Verdict) outranks(whole Verdict, id groupID) bool {
	isCause := v.Group == id && v.Group == whole.Group && v.State == whole.State
	return v.isAlarm() && (!whole.isAlarm() || v.Severity() > whole.Severity() || isCause)
}

// blindnessOf returns a stall if the lists or the commits have failed for StallAfter. The machines of the group may be gone by
// then without anybody knowing, and none could be replaced. The result of a task stays what it is.
func (f *Facts) blindnessOf(g *Group, storeFailsSince time.Time) (v Verdict, isBlind bool) {
	switch {
	case f.Deleting, g.Run.Ended, g.Status.Billed == 0:
		return Verdict{}, false
	case !storeFailsSince.IsZero() && f.Now.Sub(storeFailsSince) >= StallAfter:
		v = verdictOf(condition.Stalled, condition.StoreFails, "is stalled: %v", f.Status.StoreErr())
	case g.ListFailure.Length >= StallAfter:
		v = verdictOf(condition.Stalled, condition.ProviderRefuses,
			"is stalled: its machines cannot be listed, so it may have lost some unnoticed: %s", g.ListFailure.Text)
	default:
		return Verdict{}, false
	}
	return v.ownedBy(g), true
}

// ownedBy completes a verdict whose cause is in g.
func (v Verdict) ownedBy(g *Group) Verdict {
	v.Group, v.RunBegan = g.ID, g.Run.Began
	return v.about(string(g.ID))
}

// listsFail reports whether time alone may stall a group that is ready.
func (f *Facts) listsFail() bool {
	return slices.ContainsFunc(f.Groups, func(g Group) bool { return g.ListFailure.Text != "" })
}

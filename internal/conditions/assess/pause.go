// This file finds the trouble that a pause would hide.
//
// People pause a cluster during an incident, and the alerts ignore the reason Paused. So a paused cluster is judged a second
// time, as if it were not paused, and whatever that finds takes the place of Paused.

package assess

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

// downAfter is how long a paused group has to be down before it calls a person. It outlasts a reboot, because people also pause
// a cluster in order to work on its machines.
const downAfter = 5 * time.Minute

// pauseMemory is what lookBehindPause leaves to the next look. A value never changes.
type pauseMemory struct {
	unpaused Memory
	// stalled has the groups that were stalled when the pause began, and have not advanced since.
	stalled   map[groupID]bool
	downSince map[groupID]time.Time
}

// lookBehindPause returns the conditions that the cluster would have if waiting for the pause were progress. The results are
// zero unless a person has paused it. before is the memory of Derive from before this look.
func lookBehindPause(f *Facts, before Memory, last *pauseMemory) (Report, *pauseMemory) {
	if !f.Status.Paused || f.Status.PauseReason != "" {
		return Report{}, nil
	}
	if last == nil {
		last = &pauseMemory{unpaused: before, stalled: make(map[groupID]bool)}
		for id, t := range before.groups {
			last.stalled[id] = t.state == condition.Stalled
		}
	}
	r, unpaused := Derive(f.withoutPause(last.stalled), last.unpaused)
	next := &pauseMemory{unpaused: unpaused, stalled: make(map[groupID]bool), downSince: make(map[groupID]time.Time)}
	r.Whole = r.Whole.withResume()
	for i := range f.Groups {
		g := &f.Groups[i]
		v := r.Groups[g.ID].withResume()
		next.stalled[g.ID] = last.stalled[g.ID] && v.State == condition.Stalled
		if g.hasGoneDown() && !f.Deleting {
			since, wasDown := last.downSince[g.ID]
			if last.unpaused.groups[g.ID].state == condition.Blocked { // the call for a person must not lapse when its reason changes
				since = f.Now.Add(-downAfter)
			} else if !wasDown {
				since = f.Now
			}
			if next.downSince[g.ID] = since; f.Now.Sub(since) >= downAfter && v.State != condition.Blocked {
				v = blocked(condition.DownInPause, "has %d of %d machines that work, and the pause holds back its repair", g.Up, g.Count).ownedBy(g)
			}
		}
		r.Groups[g.ID] = v
	}
	return r, next
}

// withoutPause returns a copy of the facts in which nothing mentions the pause. Its groups count as busy, so that they do not stall
// merely because they are held back. The exceptions are those that had stalled before, and those whose calls are refused even now.
func (f *Facts) withoutPause(stalled map[groupID]bool) *Facts {
	unpaused := *f
	unpaused.Status.Paused, unpaused.Status.PausedAll = false, false
	unpaused.Groups = slices.Clone(f.Groups)
	for i := range unpaused.Groups {
		g := &unpaused.Groups[i]
		g.Concerns = slices.DeleteFunc(slices.Clone(g.Concerns), func(c Concern) bool { return c.Reason == condition.Paused })
		if refusal := g.Activity.Refusal; refusal.Reason != nil {
			g.Activity.Trouble = refusal
		} else if !stalled[g.ID] {
			g.Busy = true
		}
	}
	return &unpaused
}

// withResume adds the end of the pause to the remedies of a verdict, because the others may have no effect without it.
// It comes before those that erase data.
func (v Verdict) withResume() Verdict {
	if !v.isAlarm() {
		return v
	}
	at := slices.IndexFunc(v.Remedies, func(r condition.Remedy) bool { return r.Erases })
	if at < 0 {
		at = len(v.Remedies)
	}
	v.Remedies = slices.Insert(slices.Clone(v.Remedies), at, reasons.Resume)
	v.Message += " (the cluster is also paused)"
	return v
}

// hasGoneDown reports whether a group has unexpectedly lost more machines than still work, or has nothing but machines that fail.
// That is not so of a group that waits to grow, or whose runners have finished their jobs.
func (g *Group) hasGoneDown() bool {
	onlyFails := g.Up == 0 && g.Casualties.FailingMembers+g.Casualties.FailedBoots > 0
	return !g.Task && g.Count > 0 && g.Up < g.Count && (g.Casualties.Lost > g.Up || onlyFails)
}

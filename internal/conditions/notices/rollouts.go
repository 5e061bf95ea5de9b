// This file has the lines about what holds back a whole group, above all its rollout.

package notices

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/core/wait"
)

const haltBadge = "rollout halted"

func (f *Facts) rolloutLines() (all []Line) {
	rolls := make(map[groupID]bool)
	for _, g := range f.Status.Groups {
		rolls[g.Group] = !g.RolloutSince.IsZero() && g.Halted == 0 && !f.Status.Paused
		if g.Stalled != "" { // it is not cut, because it ends with what to change
			all = append(all, Line{Urgency: Amber, Group: g.Group, Text: fmt.Sprintf("The rollout of %s is stalled: %s", g.Group, g.Stalled)})
		}
		if g.Halted == 0 && g.HaltReason != "" { // the successor of a failed machine may be ready, and no better
			all = append(all, lineOf(Amber, g.Group, "New machines of %s have failed, which counts towards a halt of its rollout. The last failure: %s", g.Group, g.HaltReason))
		}
		if g.HaltTag == tag.BootTimeout {
			all = append(all, lineOf(InProgress, g.Group, "The last new machine of %s has run out of time for its boot", g.Group).offering(reasons.RaiseTimeout))
		}
	}
	slots := f.Slots
	if len(slots) == 0 {
		slots = f.Cluster.Rules
	}
	for group := range ByGroup(slots) {
		all = append(all, f.sharedWaits(group)...)
		if rolls[group[0].Group] && len(f.Slots) > 0 {
			all = append(all, f.rolloutWait(group))
		}
	}
	return all
}

// sharedWaits returns a line for each wait that the slots of a group have in common. A condition names only the worst of them.
func (f *Facts) sharedWaits(group []explanation) (all []Line) {
	id := group[0].Group
	seen := make(map[*wait.Reason]bool)
	for i := range group {
		if e := &group[i]; e.Leaving == "" && !e.Capped { // this spares most slots the list of their waits
			continue
		}
		for _, w := range group[i].Waits() {
			r := wait.Named(w.Reason)
			if seen[r] {
				continue
			}
			seen[r] = true
			switch r {
			case wait.Halted:
				line := lineOf(Red, id, "The rollout of %s is halted.%s The last failure: %s", id, f.describeImage(id), w.Detail)
				all = append(all, line.standingFor(causeOf(r), haltBadge).offering(remediesOf(r)...))
			case wait.Shortage:
				all = append(all, lineOf(Amber, id, "The rollout of %s waits until %s, because %s", id, w.Until.UTC().Format(wording.Minute), w.Detail))
			case wait.SpendingCap:
				line := lineOf(Amber, id, "The spending cap of %v an hour holds back group %s", f.Status.MaxSpendPerHour, id)
				all = append(all, line.standingFor(causeOf(r), "").offering(remediesOf(r)...))
			}
		}
	}
	return all
}

// describeImage returns a sentence that begins with a blank, or "".
func (f *Facts) describeImage(id groupID) string {
	if spec := f.Shape.Group(id); spec != nil && spec.Shape.Image != "" {
		return fmt.Sprintf(" Its image is %q.", spec.Shape.Image)
	}
	return ""
}

// rolloutWait names a slot that the rollout of a group waits for. A drain comes first, because it takes longest.
func (f *Facts) rolloutWait(group []explanation) Line {
	id := group[0].Group
	i := slices.IndexFunc(group, func(e provisioning.Explanation) bool { return drains(&e) })
	if i < 0 {
		i = slices.IndexFunc(group, func(e provisioning.Explanation) bool { return !IsCalm(&e) })
	}
	if i < 0 {
		return lineOf(InProgress, id, "The rollout of %s waits until its new nodes count as up", id)
	}
	line := lineOf(InProgress, id, "The rollout of %s waits for %s (%s)", id, group[i].Node, f.StateOf(&group[i]))
	line.Node = group[i].Node
	return line
}

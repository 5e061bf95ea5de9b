// This file turns the conditions into lines.

package notices

import (
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

// withConditions gives each cause of a stalled or blocked group a line with the remedies of its condition.
func (f *Facts) withConditions(lines []Line) []Line {
	for _, id := range slices.Sorted(maps.Keys(f.Conditions)) {
		c := f.Conditions[id]
		if id == "" && c.Group != "" { // it repeats the condition of that group
			continue
		}
		if f.onlyWaits(id) {
			if isStuck(c) && f.Keepers[id].Outline.WaitsFor != c.Group { // otherwise its keeper says so
				lines = append(lines, lineOf(InProgress, id, "The group %s waits for %s", id, c.Group))
			}
			continue
		}
		line := lineOfCondition(id, c)
		i := slices.IndexFunc(lines, func(other Line) bool {
			return other.cause == c.Reason && (other.Group == "" || other.Group == c.Group)
		})
		switch {
		case i >= 0 && len(line.Remedies) > 0:
			lines[i].Remedies = line.Remedies
			lines[i].Urgency = max(lines[i].Urgency, line.Urgency)
		case i < 0 && (isStuck(c) || c.Reason == condition.ServiceOutage):
			lines = append(lines, line)
		}
	}
	return lines
}

// lineOfCondition does not cut the message, because that may end with what to do.
func lineOfCondition(id groupID, c condition.Condition) Line {
	line := Line{Group: c.Group, Node: c.Node, Text: c.Message, Remedies: c.Remedies, cause: c.Reason}
	switch c.State {
	case condition.Blocked:
		line.Urgency = urgencyOfObstacle(c.Reason)
	case condition.Stalled:
		line.Urgency = Amber
	}
	switch {
	case c.Reason == condition.ServiceOutage:
		// All groups share the cause. A condition has no remedies while it is progressing, but this one cannot wait for a stall.
		line.Urgency = max(line.Urgency, Amber)
		line.Group = ""
		line.Remedies = []condition.Remedy{reasons.CheckNetwork}
	case c.Reason == condition.RolloutHalted:
		line.badge = haltBadge
	case c.Group == "":
		subject := string(id)
		if id == "" {
			subject = "the cluster"
		}
		line.Text = "The cluster" + strings.TrimPrefix(c.Message, subject)
	}
	return line
}

// urgencyOfObstacle leaves some obstacles amber, because scripts rely on the success of "provisiond status -check" for them.
func urgencyOfObstacle(reason condition.Reason) Urgency {
	if reason == condition.InvalidSpec || reason == condition.NeededGroupOff || reason == condition.SpendingCap {
		return Amber
	}
	return Red
}

func isStuck(c condition.Condition) bool {
	return c.State == condition.Stalled || c.State == condition.Blocked
}

// onlyWaits reports whether the cause of a group's condition is in another group, whose own condition says what to do. That is
// not so of a needed group with a count of 0, which is ready.
func (f *Facts) onlyWaits(id groupID) bool {
	c := f.Conditions[id]
	isInOther := id != "" && c.Group != "" && c.Group != id
	return isInOther && (len(c.Remedies) == 0 || f.Conditions[c.Group].Reason == c.Reason)
}

// hasAdvice reports whether a condition says what to do about a group. Advice about its single machines would then mislead.
func (f *Facts) hasAdvice(id groupID) bool {
	c := f.Conditions[id]
	return isStuck(c) || f.onlyWaits(id) || c.Reason == condition.ServiceOutage
}

// groupsWith returns the groups whose conditions have a reason, in order.
func (f *Facts) groupsWith(reason condition.Reason) (names []string) {
	for id, c := range f.Conditions {
		if id != "" && c.Reason == reason {
			names = append(names, string(id))
		}
	}
	slices.Sort(names)
	return names
}

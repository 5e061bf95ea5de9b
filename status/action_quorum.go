// This file warns of what the loss of a member costs its quorum.

package status

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members"
)

// isUpMember reports whether the other members count on a slot, as they do even while it waits for its turn to leave.
func isUpMember(c *provisioning.Controller, slot *provisioning.Explanation) bool {
	return slices.ContainsFunc(members.List(c, slot.Group), func(m members.Member) bool { return m.Key.Node == slot.Node && m.State == members.Up })
}

// warnOfMajority returns sentences about the quorum of a slot, or "". isForced says that the machine goes without its turn.
func (r request) warnOfMajority(slot *provisioning.Explanation, isForced bool) string {
	m := outlineOf(r.controller, slot.Group).Majority
	if m == nil || m.State == membership.Founding {
		return ""
	}
	isUp, tally := isUpMember(r.controller, slot), describeTally(m)
	if !isForced {
		getsNoTurn := !m.Switchover && membership.SparesNoMember(m.Size) // the text of the preview says that
		isShort := m.Up < m.Least || isUp && m.Up == m.Least && m.Up < m.Size
		if getsNoTurn || !isShort {
			return ""
		}
		return fmt.Sprintf("%s cannot spare %s now: %s. So the drain waits until more members are up, and you can take it back until then.", slot.Group, slot.Node, tally)
	}
	switch {
	case m.Size == 1:
		return fmt.Sprintf("%s has only one member, so its data may have no other copy.", slot.Group)
	case m.Up < m.Least:
		return fmt.Sprintf("%s has no majority: %s. So this disk may have the only copy of its latest data.", slot.Group, tally)
	case isUp && m.Up == m.Least:
		return fmt.Sprintf("%s loses its majority, and stops working: %s, and %s is one of those that are up.", slot.Group, tally, slot.Node)
	case isUp && m.Up == m.Least+1, !isUp && m.Up == m.Least:
		return fmt.Sprintf("%s keeps its majority, but can lose no other member until %s has a successor.", slot.Group, slot.Node)
	}
	return ""
}

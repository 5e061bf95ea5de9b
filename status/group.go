// This file describes each group as a person thinks of it: what it is for, whom it needs, and who its members are.

package status

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members"
)

// maxNamedInAll keeps status.json small in a cluster of very many small groups. The later groups have only cells.
const maxNamedInAll = 256

// groupView is an entry of the field groups of status.json.
type groupView struct {
	membership.Outline          // empty unless a keeper of package members has the group
	Members            []member `json:"members,omitempty"` // one for each slot, or none in a large group

	Title    string    `json:"title,omitempty"` // stands in place of the name of a private group
	Verdicts []verdict `json:"verdicts,omitempty"`
	Buttons  []button  `json:"buttons,omitempty"`
	// Troubles says in a few words what is wrong with each group that this one needs.
	Troubles map[provisioning.NodeGroupID]string `json:"troubles,omitempty"`
	// Lingering counts the members that serve while they wait to leave. Their quorum counts them as up, but the status does not.
	Lingering int `json:"lingering,omitempty"`
	// Offline has a letter for each slot, like the field activity. It is "y" if the machine has booted, but its agent is not
	// online. It is empty if there is no such slot.
	Offline string `json:"offline,omitempty"`
}

// groupViews needs the status, the conditions and the fallbacks of v. slots is empty if they are not drawn.
func (h *handler) groupViews(v *view, shape provisioning.ClusterShape, slots []provisioning.Explanation, load workload) map[provisioning.NodeGroupID]*groupView {
	ids := groupIDs(v.Status, shape)
	views := outlinesOf(h.controller, ids)
	room := maxNamedInAll
	for group := range byGroup(slots) {
		id := group[0].Group
		if views[id] == nil { // a pass may have run since the status
			views[id] = new(groupView)
		}
		g := views[id]
		g.Lingering, g.Offline = countLingering(h.controller, group), load.offlineCells(group)
		if len(group) <= min(membership.MaxNamed, room) {
			room -= len(group)
			for i := range group {
				g.Members = append(g.Members, load.memberOf(&group[i], &g.Outline))
			}
		}
	}

	statuses, desired := make(map[provisioning.NodeGroupID]provisioning.GroupStatus), make(map[provisioning.NodeGroupID]bool)
	for _, s := range v.Status.Groups {
		statuses[s.Group] = s
	}
	for i := range shape.Groups {
		desired[shape.Groups[i].GroupID] = true
	}
	for id, g := range views {
		if witnessed, isWitness := seam.WitnessedGroup(id); isWitness {
			g.Title = "Witness for " + string(witnessed)
		}
		g.Verdicts = verdictsOf(h.controller, id, g, statuses[id], v.Conditions[id])
		g.Buttons = h.buttonsOfGroup(id, &g.Outline, statuses[id], desired[id], slices.Contains(v.Fallbacks, id))
		g.Troubles = troublesOf(g, views)
	}
	return views
}

// outlineOf returns the zero value for a group without a keeper.
func outlineOf(c *provisioning.Controller, id provisioning.NodeGroupID) membership.Outline {
	if keeper, ok := core.As[core.Members](c.Tenant(id)); ok {
		return keeper.Outline(c)
	}
	return membership.Outline{}
}

// outlinesOf returns a view for each of some groups, which has only the outline.
func outlinesOf(c *provisioning.Controller, ids []provisioning.NodeGroupID) map[provisioning.NodeGroupID]*groupView {
	views := make(map[provisioning.NodeGroupID]*groupView)
	for _, id := range ids {
		views[id] = &groupView{Outline: outlineOf(c, id)}
	}
	for _, id := range ids { // the group of a scaler has no outline, so only the groups that it needs know of that
		needed := views[id]
		needed.NeededBy = slices.DeleteFunc(needed.NeededBy, func(user provisioning.NodeGroupID) bool { return views[user] == nil })
		for _, user := range needed.NeededBy {
			if v := views[user]; !slices.Contains(v.Needs, id) {
				v.Needs = append(v.Needs, id)
			}
		}
	}
	return views
}

// troublesOf names the groups that a group needs, and that are of no use to it. That includes a quorum without its majority,
// even if a member is up.
func troublesOf(user *groupView, all map[provisioning.NodeGroupID]*groupView) map[provisioning.NodeGroupID]string {
	troubles := make(map[provisioning.NodeGroupID]string)
	for _, id := range user.Needs {
		if needed := all[id]; needed != nil && needed.Majority != nil && needed.Majority.State == membership.Lost {
			troubles[id] = "no majority"
		} else if user.WaitsFor == id {
			troubles[id] = "not up"
		}
	}
	return troubles
}

// countLingering takes the slots of one group.
func countLingering(c *provisioning.Controller, group []provisioning.Explanation) (n int) {
	isHeld := make(map[provisioning.LogicalNodeID]bool)
	for i := range group {
		if group[i].Held {
			isHeld[group[i].Node] = true
		}
	}
	if len(isHeld) == 0 {
		return 0
	}
	for _, m := range members.List(c, group[0].Group) {
		if m.State == members.Up && isHeld[m.Key.Node] {
			n++
		}
	}
	return n
}

// offlineCells returns groupView.Offline for the slots of one group.
func (l workload) offlineCells(group []provisioning.Explanation) string {
	id, hasAny := group[0].Group, false
	if l.jobsOf(id) == nil || l.stale[id] {
		return ""
	}
	runs := runsOf(group, func(e *provisioning.Explanation) byte {
		if w := l.of(e); w.AwaitsAgent || w.Activity == offline {
			hasAny = true
			return 'y'
		}
		return 'n'
	})
	if !hasAny {
		return ""
	}
	return runs
}

// groupIDs returns the groups that are desired or have machines, in order.
func groupIDs(s provisioning.Status, shape provisioning.ClusterShape) (ids []provisioning.NodeGroupID) {
	for i := range s.Groups {
		ids = append(ids, s.Groups[i].Group)
	}
	for i := range shape.Groups {
		ids = append(ids, shape.Groups[i].GroupID)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

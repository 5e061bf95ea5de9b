// This file describes each group as a person thinks of it: what it is for, whom it needs, and who its members are.

package status

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

// maxNamedInAll keeps status.json small in a cluster of very many small groups. The later groups have only cells.
const maxNamedInAll = 256

// groupView is an entry of the field groups of status.json.
type groupView struct {
	membership.Outline          // empty unless a keeper of package members has the group
	Members            []member `json:"members,omitempty"` // one for each slot, or none in a large group
}

// member is a slot of a small group. Its state is in the field slots of status.json.
type member struct {
	Node      provisioning.LogicalNodeID `json:"node"`
	Address   string                     `json:"address,omitempty"` // without a port
	Zone      string                     `json:"zone,omitempty"`
	Image     string                     `json:"image,omitempty"`
	Leaving   provisioning.LeaveReason   `json:"leaving,omitempty"`
	Condition membership.Condition       `json:"condition,omitempty"`
	Phase     membership.Phase           `json:"phase,omitempty"`
}

// groupViews returns the groups that have a keeper, or that are small. slots is empty if they are not drawn.
func groupViews(c *provisioning.Controller, s provisioning.Status, shape provisioning.ClusterShape, slots []provisioning.Explanation) map[provisioning.NodeGroupID]*groupView {
	views := make(map[provisioning.NodeGroupID]*groupView)
	viewOf := func(id provisioning.NodeGroupID) *groupView {
		if views[id] == nil {
			views[id] = new(groupView)
		}
		return views[id]
	}
	ids := groupIDs(s, shape)
	for _, id := range ids {
		if keeper, ok := core.As[core.Members](c.Tenant(id)); ok {
			viewOf(id).Outline = keeper.Outline(c)
		}
	}
	for _, id := range ids { // the group of a scaler has no outline, so only the groups that it needs know of that
		if needed := views[id]; needed != nil {
			needed.NeededBy = slices.DeleteFunc(needed.NeededBy, func(user provisioning.NodeGroupID) bool {
				_, exists := slices.BinarySearch(ids, user)
				return !exists
			})
			for _, user := range needed.NeededBy {
				if v := viewOf(user); !slices.Contains(v.Needs, id) {
					v.Needs = append(v.Needs, id)
				}
			}
		}
	}
	room := maxNamedInAll
	for group := range byGroup(slots) {
		if len(group) > min(membership.MaxNamed, room) {
			continue
		}
		room -= len(group)
		v := viewOf(group[0].Group)
		for i := range group {
			m := memberOf(&group[i], c.Driver(), v.Conditions)
			m.Phase = v.Phases[m.Node]
			v.Members = append(v.Members, m)
		}
	}
	return views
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

func memberOf(e *provisioning.Explanation, nodes nodeSource, conditions map[provisioning.LogicalNodeID]membership.Condition) member {
	m := member{Node: e.Node, Leaving: e.Leaving}
	n, ok := nodes.Node(e.Node)
	isSameAttempt := ok && n.Attempt == e.Attempt // a pass may have run since e
	hasMachine := n.Record.Lease != "" && e.Stage != provisioning.StageDestroyed
	if !isSameAttempt || !hasMachine {
		return m
	}
	m.Zone, m.Image, m.Condition = n.Record.Spec.Shape.Zone, e.Image, conditions[e.Node]
	if at := n.Record.Connection; at != nil {
		m.Address = at.Host
	}
	return m
}

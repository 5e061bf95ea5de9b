// This file lets the rollout of a group wait for those of other groups, as members.Group.After asks.
//
// Suppose that one update gives a control plane and its workers a new image, and that the workers come
// after the control plane. Their slots then have the targets of a halted rollout: working nodes stay, and
// a slot that needs a machine gets the fallback. That ends once the control plane is up with its new
// image, and its last old machine is gone. The wait follows from the two groups, so it is not stored.
// pass_order.go keeps it up to date.

package provisioning

import "slices"

// A rolloutOrder has, for some groups, the groups whose rollouts come first. It has no cycle. Copies of a
// Config share it, so it never changes.
type rolloutOrder map[NodeGroupID][]NodeGroupID

// before returns the groups that come before one, directly or through others, the nearest first.
func (o rolloutOrder) before(group NodeGroupID) (all []NodeGroupID) {
	for queue := slices.Clone(o[group]); len(queue) > 0; queue = queue[1:] {
		if id := queue[0]; !slices.Contains(all, id) {
			all = append(all, id)
			queue = append(queue, o[id]...)
		}
	}
	return all
}

// An orderTracker is the place of a group in the rolloutOrder.
type orderTracker struct {
	// earlier is rolloutOrder.before for the group.
	earlier []NodeGroupID

	// awaited is the result of cluster.findAwaited.
	awaited NodeGroupID
}

// setEarlier ends the wait of a group that no longer has a place in the order. reviewOrder sees to any other.
func (t *orderTracker) setEarlier(earlier []NodeGroupID) {
	t.earlier = earlier
	if len(earlier) == 0 {
		t.awaited = ""
	}
}

func (t *orderTracker) setAwaited(id NodeGroupID) { t.awaited = id }

// awaitsEarlierGroup reports whether the order holds the rollout of nodes back. A group that has no other
// spec to stay with does not wait, which includes one that goes back to its fallback.
func (r *rolloutState) awaitsEarlierGroup(g *desiredGroup, nodes *nodeGroup) bool {
	return nodes.tracker.awaited != "" && !r.finished && r.hasDifferentFallback(g.template)
}

// This file brings the nodes that an earlier release has stored up to date, so that the rules need
// not know which release has written a record.

package provisioning

import "cmp"

// migrate fills in what the record of n lacks. It runs once, before the first pass on a state that
// was loaded, and does nothing to a node that this release has stored.
func (c *cluster) migrate(n *node, now instant) {
	if n.rentedAt == 0 && n.isBilled() {
		n.rentedAt = cmp.Or(n.lastCreateAt, now)
	}
	if n.ready {
		return
	}
	n.downSince = cmp.Or(n.downSince, now)

	// Only a ready node offsets failures. In any other, the field holds the failures of its slot.
	if n.offsetFailures > 0 {
		c.setRolloutState(n.group, n.group.rolloutState.withSlotFailures(n))
		c.change(n, now, func() { n.offsetFailures = 0 })
	}
}

// withSlotFailures returns r with the failures that the record of n has for its slot, if they speak
// against the target.
func (r rolloutState) withSlotFailures(n *node) rolloutState {
	leftInGoodHealth := n.readyAt != 0 && n.failedAt == 0
	if r.haltedAfter == 0 && r.isTargetSpec(n) && !leftInGoodHealth {
		r.failureCount += n.offsetFailures
		if n.failedReason != "" {
			r.setLastFailure(n.failedReason, n.failedTag)
		}
	}
	return r
}

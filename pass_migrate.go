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

	// Only a ready node offsets failures. In any other, the field holds the failures of its slot, which
	// belong in the count of its group if they speak against the target of the rollout.
	if n.offsetFailures > 0 {
		rollout := n.group.rolloutState
		leftInGoodHealth := n.readyAt != 0 && n.failedAt == 0
		if rollout.haltedAfter == 0 && rollout.isTargetSpec(n) && !leftInGoodHealth {
			rollout.failureCount += n.offsetFailures
			rollout.lastFailure = cmp.Or(n.failedReason, rollout.lastFailure)
		}
		c.setRolloutState(n.group, rollout)
		c.change(n, now, func() { n.offsetFailures = 0 })
	}
}

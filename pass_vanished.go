// This file lets a slot forget a machine with data that a restored Store still has, although it was
// destroyed after the backup.
//
// Lists alone need a quarter of an hour to show that such a machine is gone; see state_data.go. The
// tenant may know sooner, from what the other machines say. But it may also be wrong, so the attempt
// ends without any call to the provider. A machine that is really gone needs none. One that turns up
// in a later list is like any other that the Store has forgotten; see pass_adoption.go.

package provisioning

// notVanished is the reason of the EventIgnored for a forgetRequested that cannot be carried out.
const notVanished = "it is no machine with data that the last list lacks"

// vanishedMachines holds the attempts of earlier processes whose machines have data, and are missing
// from the last list of their provider. The loss of a node cannot tell that, because it is reset when
// the node is suspected or begins to leave. The value is true once the slot has forgotten the machine.
type vanishedMachines map[NodeAttemptID]bool

func (v vanishedMachines) has(attempt NodeAttemptID) bool {
	_, has := v[attempt]
	return has
}

func (v vanishedMachines) wasForgotten(attempt NodeAttemptID) bool { return v[attempt] }

// recordListed records whether a list has the machine of n.
func (inv *machineInventory) recordListed(n *node, isListed bool) {
	isInherited := n.attempt < inv.firstAttempt || n.adopted
	if isListed || !isInherited || !n.hasData() {
		delete(inv.vanished, n.attempt)
		return
	}
	if inv.vanished == nil {
		inv.vanished = make(vanishedMachines)
	}
	inv.vanished[n.attempt] = false
}

// recordForgotten records that the slot of a vanished machine has forgotten it.
func (inv *machineInventory) recordForgotten(attempt NodeAttemptID) { inv.vanished[attempt] = true }

// foldForgetting folds a forgetRequested.
func (c *cluster) foldForgetting(o *Observation, now instant) (ignored string) {
	n := c.state.find(o.Node)
	switch {
	case n == nil:
		return UnknownNode
	case n.attempt != o.Attempt:
		return StaleAttempt
	case n.lease == "":
		return NoLease
	case !c.inventory.vanished.has(n.attempt):
		return notVanished
	}
	c.inventory.recordForgotten(n.attempt)
	c.unblock(n, now)
	c.change(n, now, func() {
		n.endAsLost(lossFailure(o.Reason), n.group.tracker.policy, now)
		n.abandonData(now)
		n.dropMachine()
	})
	return ""
}

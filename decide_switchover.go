// This file adapts kept stand-ins to a quorum with switchover; see seam.Terms.Switchover.
//
// The only member of such a group may live in a surge slot, and cover the regular one. That pair is
// forgotten if the store is lost, or if the group leaves the shape for a while. By the usual rules,
// the regular slot would then get a new machine, and the member would be given back. That loses no
// data, but costs a copy of the database and a pause in its writes. So such a member takes the
// regular slot over, as long as that has no machine.

package provisioning

// isMemberWithoutSlot reports whether n may have the data of a group with switchover, and either
// leaves only because its slot is not desired, or has been adopted and is not ready yet. It may take
// over a vacant slot as if it were up.
func (n *node) isMemberWithoutSlot() bool {
	if !n.group.tracker.terms.Switchover {
		return false
	}
	if !n.isLeaving() {
		return n.adopted && !n.ready
	}
	isUntouched := n.isProtected() && !n.leaving.protectionLifted && !n.leaving.exited
	return isUntouched && n.leaving.why == leavesUndesired && (n.readyAt != 0 || n.adopted)
}

// yieldsEmptySlot reports whether n is in a group with switchover and has no machine, so that a
// stand-in may take its slot over.
func (n *node) yieldsEmptySlot() bool { return n.group.tracker.terms.Switchover && !n.isBilled() }

// keepsSlotFrom reports whether leaver keeps its slot from the candidate with this effective index.
// leaver may be nil.
//
// A member that is switched off begins to leave after its tolerance, and gets a successor, which
// cannot copy from it. If that one took the slot over while it boots, the member would have to hand
// over to it as soon as it has recovered.
func (d *rolloutDecision) keepsSlotFrom(candidate int, leaver *node) bool {
	mayRecover := leaver != nil && leaver.group.tracker.terms.Switchover && leaver.isProtected()
	return mayRecover && d.migrations.bootingCandidates.Has(candidate)
}

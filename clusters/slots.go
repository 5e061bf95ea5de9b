// This file chooses the slots of the groups, so that a Spec only has to say how many machines it wants (K9).
//
// A group has the lowest Count slots that are not among its gaps, and only a release makes a gap. Suppose that a group of four
// releases the machine in slot 1. It then has the slots 0, 2 and 3, and a Count of 3. With a Count of 2 it has 0 and 2, and with
// one of 4 it fills the gap. A group with an Except chooses its slots itself, and has no gaps.

package clusters

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/members"
)

// maxReleased is how many releases a cluster remembers, so that a repeated one changes nothing.
const maxReleased = 1000

// A slotHistory is what the releases have left in an entry.
type slotHistory struct {
	// Gaps has the sorted gaps of each group that has some. Those above its highest slot count once it grows again.
	Gaps map[provisioning.NodeGroupID][]int `json:"gaps,omitzero"`
	// Released has the attempts of the machines that were released, the oldest first.
	Released []provisioning.NodeAttemptID `json:"released,omitzero"`
}

// A slotRequest is what a request says about the slots, beyond its Spec. The zero value says nothing.
type slotRequest struct {
	release release
	listed  map[string]provisioning.Machine // for an adoption, whose store may lack gaps
}

// machinesOf returns the machines of a group of the Spec as the controller takes them.
func (e *entry) machinesOf(id provisioning.NodeGroupID) provisioning.NodeGroupSpec {
	machines := e.Spec.Groups[id].Machines
	machines.GroupID = id
	return withGaps(machines, e.Slots.Gaps[id])
}

// withGaps turns a number of machines into a range of slots with exceptions. machines must have no Except if there are gaps.
func withGaps(machines provisioning.NodeGroupSpec, gaps []int) provisioning.NodeGroupSpec {
	for i, gap := range gaps {
		if gap < machines.Count {
			machines.Count++
			machines.Except = gaps[: i+1 : i+1]
		}
	}
	return machines
}

func hasSlot(machines provisioning.NodeGroupSpec, index int) bool {
	return index < machines.Count && !slices.Contains(machines.Except, index)
}

// withSlots returns the union of two sets of slots, in order and in a new slice.
func withSlots(slots []int, more ...int) []int {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(slots, more))))
}

// slotServedBy returns the slot that a machine counts for. A stand-in that was kept has swapped that with the slot that it covers.
func (c *cluster) slotServedBy(id provisioning.NodeGroupID, index int) int {
	if c.controller == nil {
		return index
	}
	for _, cover := range c.controller.Driver().Covers(id) {
		switch index {
		case cover.StandIn:
			return cover.Slot
		case cover.Slot:
			return cover.StandIn
		}
	}
	return index
}

// nextSlots returns the slotHistory that goes with the next Spec. billed has the slots that may have a machine by the records.
func (c *cluster) nextSlots(spec Spec, request slotRequest, billed []provisioning.BilledSlot) (next slotHistory) {
	next.Released = c.entry.Slots.Released
	if attempt := request.release.attempt; attempt != 0 {
		next.Released = append(slices.Clone(next.Released[max(len(next.Released)+1-maxReleased, 0):]), attempt)
	}
	var recorded, found []provisioning.ExternalKey
	for _, slot := range billed {
		recorded = append(recorded, slot.Key)
	}
	for _, machine := range request.listed {
		found = append(found, machine.Key)
	}
	if c.damage != nil { // The gaps are lost with the entry.
		found = append(found, recorded...)
	}

	for id, g := range spec.Groups {
		was := c.entry.Spec.Groups[id].Machines
		if g.isSized() || len(g.Machines.Except) > 0 {
			continue
		}
		gaps := c.entry.Slots.Gaps[id]
		if r := request.release; r.group == id {
			gaps = withSlots(gaps, r.index, r.serves)
		}
		if growth := g.Machines.Count - was.Count; growth > 0 && len(gaps) > 0 {
			gaps = c.fillGaps(id, gaps, growth, recorded)
		}
		if gaps = c.fitGaps(id, g, gaps, found); len(gaps) > 0 {
			next.Gaps = maps.Collect(maps.All(next.Gaps))
			next.Gaps[id] = gaps
		}
	}
	return next
}

// fillGaps returns the gaps that remain when a group grows. It first takes back the slots that a lower Count has given up, as
// far as they still have their machines. It leaves a gap open while the released machine is there, which would otherwise stay.
func (c *cluster) fillGaps(id provisioning.NodeGroupID, gaps []int, growth int, recorded []provisioning.ExternalKey) (open []int) {
	isInUse := make(map[int]bool)
	for _, key := range recorded {
		if group, index, _ := sizing.SlotOf(key.Node); group == id {
			isInUse[index] = true
			isInUse[c.slotServedBy(id, index)] = true
		}
	}
	for next := c.entry.machinesOf(id).Count; growth > 0; next++ {
		if slices.Contains(gaps, next) {
			continue
		}
		if !isInUse[next] {
			break
		}
		growth--
	}
	for _, gap := range gaps {
		if growth > 0 && !isInUse[gap] {
			growth--
		} else {
			open = append(open, gap)
		}
	}
	return open
}

// fitGaps restores the gaps that an old or damaged store lacks. Each machine that was found outside the slots of its group takes
// the place of an empty slot, the highest first.
func (c *cluster) fitGaps(id provisioning.NodeGroupID, g Group, gaps []int, found []provisioning.ExternalKey) []int {
	machines := withGaps(g.Machines, gaps)
	stored := c.entry.machinesOf(id)
	// Of the machines that the store does not know, only the members of a quorum can stay.
	mayKeepAny := g.Members.Membership == members.Quorum || c.damage != nil
	isInUse := make(map[int]bool)
	var outside []int
	for _, key := range found {
		group, index, _ := sizing.SlotOf(key.Node)
		if group != id || slices.Contains(c.entry.Slots.Released, key.Attempt) {
			continue
		}
		index = c.slotServedBy(id, index)
		isInUse[index] = true
		if !hasSlot(machines, index) && (mayKeepAny || hasSlot(stored, index)) {
			outside = append(outside, index)
		}
	}
	outside = withSlots(outside)
	isSuccessor := g.Members.Switchover && slices.Equal(outside, []int{machines.Count}) && !hasSlot(stored, machines.Count)
	if isSuccessor { // It takes the empty slot over by itself.
		return gaps
	}

	end := machines.Count
	for empty := end - 1; empty >= 0 && len(outside) > 0; empty-- {
		if isInUse[empty] || !hasSlot(machines, empty) {
			continue
		}
		var skipped []int
		for ; end <= outside[0]; end++ {
			skipped = append(skipped, end)
		}
		gaps = slices.DeleteFunc(withSlots(gaps, append(skipped, empty)...), func(gap int) bool { return gap == outside[0] })
		outside = outside[1:]
	}
	return gaps
}

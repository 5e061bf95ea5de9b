// This file holds the pairs of stand-ins and the slots that they cover. rollout_cover.go
// has the rules that make and end a pair.

package provisioning

import "iter"

// Cover has the indices of a desired slot and of the stand-in that works in its place.
type Cover struct {
	Slot    int `json:"slot"`
	StandIn int `json:"standIn"`
}

// covers pairs slots. It maps each slot of a pair to the other, and the stand-in is the one
// with the higher index. It is nil if there is no pair.
//
// A value never changes, so snapshots and previews share it with the driver. It is a radix
// tree, and an edit copies only the path to one slot. A rollout edits it once for each node,
// so copying all pairs each time would make its cost quadratic.
type covers struct {
	below    [seatFanOut]*covers // in the inner levels
	partners [seatFanOut]int32   // in the last level: the partner plus 1, or 0
}

const (
	seatBits   = 4
	seatFanOut = 1 << seatBits
	seatShift  = 24 - seatBits // of the first level, so that the tree has room for maxIndex slots
)

// partner returns the other slot of a pair, or the slot itself if it is in none.
func (c *covers) partner(index int) int {
	for shift := seatShift; c != nil && shift > 0; shift -= seatBits {
		c = c.below[(index>>shift)%seatFanOut]
	}
	if c == nil || index >= maxIndex || c.partners[index%seatFanOut] == 0 {
		return index
	}
	return int(c.partners[index%seatFanOut]) - 1
}

// with returns a copy of a subtree in which a slot has another entry.
func (c *covers) with(index int, entry int32, shift int) *covers {
	var next covers
	if c != nil {
		next = *c
	}
	if digit := (index >> shift) % seatFanOut; shift == 0 {
		next.partners[digit] = entry
	} else {
		next.below[digit] = next.below[digit].with(index, entry, shift-seatBits)
	}
	if next == (covers{}) {
		return nil
	}
	return &next
}

// pair pairs two slots that have no partner.
func (c *covers) pair(a, b int) *covers {
	return c.with(a, int32(b)+1, seatShift).with(b, int32(a)+1, seatShift)
}

// part ends the pair of a slot, if it is in one.
func (c *covers) part(index int) *covers {
	partner := c.partner(index)
	if partner == index {
		return c
	}
	return c.with(index, 0, seatShift).with(partner, 0, seatShift)
}

// relieve makes a spare slot a desired one in the place of another.
func (c *covers) relieve(leaver, spare int) *covers {
	empty := c.partner(leaver)
	if c = c.part(leaver); empty == spare {
		return c
	}
	return c.part(spare).pair(c.partner(spare), empty)
}

// differences yields the slots that have another partner in other, in order. It skips the
// subtrees that both share.
func (c *covers) differences(other *covers) iter.Seq[int] {
	return func(yield func(int) bool) { c.compare(other, 0, seatShift, yield) }
}

// compare is differences for the subtrees that begin at the slot first. It returns false if
// yield has.
func (c *covers) compare(other *covers, first, shift int, yield func(int) bool) bool {
	if c == other {
		return true
	}
	var none covers
	if c == nil {
		c = &none
	} else if other == nil {
		other = &none
	}
	for digit := range seatFanOut {
		index := first + digit<<shift
		if c.partners[digit] != other.partners[digit] && !yield(index) {
			return false
		}
		if shift > 0 && !c.below[digit].compare(other.below[digit], index, shift-seatBits, yield) {
			return false
		}
	}
	return true
}

// all yields the slots that have a partner, in order.
func (c *covers) all() iter.Seq[int] { return c.differences(nil) }

// end returns the highest slot that has a partner plus 1.
func (c *covers) end() (end int) {
	for shift := seatShift; c != nil; shift -= seatBits {
		digit := seatFanOut - 1
		for c.below[digit] == nil && c.partners[digit] == 0 { // no subtree is empty
			digit--
		}
		if end += digit << shift; shift == 0 {
			end++
		}
		c = c.below[digit]
	}
	return end
}

func (c *covers) export() (pairs []Cover) {
	for index := range c.all() {
		if partner := c.partner(index); partner > index {
			pairs = append(pairs, Cover{Slot: index, StandIn: partner})
		}
	}
	return pairs
}

// importCovers is the inverse of export. It returns false if the pairs are not valid.
func importCovers(pairs []Cover) (c *covers, ok bool) {
	for _, p := range pairs {
		inRange := p.Slot >= 0 && p.Slot < p.StandIn && p.StandIn < maxIndex
		if !inRange || c.partner(p.Slot) != p.Slot || c.partner(p.StandIn) != p.StandIn {
			return nil, false
		}
		c = c.pair(p.Slot, p.StandIn)
	}
	return c, true
}

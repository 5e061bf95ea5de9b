package slotset

import "iter"

// Limit is the number of slots that Pairs has room for. The index of a paired slot is below it.
const Limit = 1 << indexBits

const (
	indexBits = 24
	digitBits = 4 // Each level of the tree consumes this many bits of an index.
	fanOut    = 1 << digitBits
	rootShift = indexBits - digitBits
)

// Pairs is a set of pairs of slots, in which no slot occurs twice. The other slot of a pair is
// called the partner. A *Pairs is nil if there is no pair, and all methods accept nil.
//
// A value is immutable: Pair and Unpair return a new one. So a driver can share it with snapshots
// and previews. A rollout may edit it once for each node, and copying all pairs each time would
// make the rollout's cost quadratic. It is therefore a radix tree, in which an edit copies only the
// paths to the two slots.
type Pairs struct {
	// children is used in the inner levels. An empty subtree is nil.
	children [fanOut]*Pairs

	// entries is used in the last level. An entry is the partner plus 1, or 0 if there is none.
	entries [fanOut]int32
}

// Partner returns the slot that is paired with index, or index itself if there is none.
func (p *Pairs) Partner(index int) int {
	for shift := rootShift; p != nil && shift > 0; shift -= digitBits {
		p = p.children[(index>>shift)%fanOut]
	}
	if p == nil || index >= Limit || p.entries[index%fanOut] == 0 {
		return index
	}
	return int(p.entries[index%fanOut]) - 1
}

// Pair returns p with the additional pair of a and b. Neither may have a partner yet.
func (p *Pairs) Pair(a, b int) *Pairs {
	return p.withEntry(a, int32(b)+1, rootShift).withEntry(b, int32(a)+1, rootShift)
}

// Unpair returns p without the pair that contains index. If there is none, it returns p itself.
func (p *Pairs) Unpair(index int) *Pairs {
	partner := p.Partner(index)
	if partner == index {
		return p
	}
	return p.withEntry(index, 0, rootShift).withEntry(partner, 0, rootShift)
}

// withEntry returns a copy of the subtree p in which index has the given entry, or nil if that
// leaves the subtree empty. shift is the position of the digit that the level of p consumes.
func (p *Pairs) withEntry(index int, entry int32, shift int) *Pairs {
	var edited Pairs
	if p != nil {
		edited = *p
	}
	digit := (index >> shift) % fanOut
	if shift == 0 {
		edited.entries[digit] = entry
	} else {
		edited.children[digit] = edited.children[digit].withEntry(index, entry, shift-digitBits)
	}
	if edited == (Pairs{}) {
		return nil
	}
	return &edited
}

// All yields both slots of each pair, in ascending order of the slots.
func (p *Pairs) All() iter.Seq[int] { return p.Differences(nil) }

// Differences yields the slots whose Partner differs between p and other, in ascending order. It
// skips the subtrees that the two share, so it is fast if one is an edit of the other.
func (p *Pairs) Differences(other *Pairs) iter.Seq[int] {
	return func(yield func(int) bool) { p.yieldDifferences(other, 0, rootShift, yield) }
}

// yieldDifferences implements Differences for two subtrees whose lowest slot is first. It returns
// false as soon as yield does.
func (p *Pairs) yieldDifferences(other *Pairs, first, shift int, yield func(int) bool) bool {
	if p == other {
		return true
	}
	var empty Pairs
	if p == nil {
		p = &empty
	} else if other == nil {
		other = &empty
	}
	for digit := range fanOut {
		index := first + digit<<shift
		if p.entries[digit] != other.entries[digit] && !yield(index) {
			return false
		}
		if shift > 0 && !p.children[digit].yieldDifferences(other.children[digit], index, shift-digitBits, yield) {
			return false
		}
	}
	return true
}

// End returns the highest slot that has a partner plus 1, or 0 if there is no pair.
func (p *Pairs) End() int {
	end := 0
	for shift := rootShift; p != nil; shift -= digitBits {
		// The search finds a digit, because a subtree that is not nil is not empty.
		digit := fanOut - 1
		for p.children[digit] == nil && p.entries[digit] == 0 {
			digit--
		}
		end += digit << shift
		if shift == 0 {
			end++
		}
		p = p.children[digit]
	}
	return end
}

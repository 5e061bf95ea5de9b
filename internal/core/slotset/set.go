// Package slotset has two collections of the slots of one group. A slot is identified by its
// index, which is not negative. A [Set] is a bit set, and [Pairs] is an immutable pairing of slots.
package slotset

import (
	"encoding/binary"
	"iter"
	"math/bits"
	"slices"
)

const wordBits = 64

// A Set is a set of slots with one bit for each slot, so a look-up takes constant time. The zero
// value is the empty set.
type Set []uint64

// Of returns the set of the given slots, which must be in ascending order.
func Of(slots []int) Set {
	if len(slots) == 0 {
		return nil
	}
	s := make(Set, slots[len(slots)-1]/wordBits+1)
	for _, index := range slots {
		s[index/wordBits] |= 1 << (index % wordBits)
	}
	return s
}

// Has reports whether the slot at index is in s.
func (s Set) Has(index int) bool {
	word := uint(index) / wordBits // Signed division takes longer.
	return word < uint(len(s)) && s[word]>>(uint(index)%wordBits)&1 == 1
}

// Flip removes the slot at index if it is in s, and adds it otherwise.
func (s *Set) Flip(index int) {
	if missing := index/wordBits + 1 - len(*s); missing > 0 {
		*s = append(*s, make(Set, missing)...)
	}
	(*s)[index/wordBits] ^= 1 << (index % wordBits)
}

// Bytes returns the words of s from first to last, each in big-endian byte order. They are part
// of the stored digest of a shape, so this encoding must not change.
func (s Set) Bytes() []byte {
	b := make([]byte, 0, 8*len(s))
	for _, word := range s {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	return b
}

// All yields the slots of s in ascending order.
func (s Set) All() iter.Seq[int] { return s.Differences(nil) }

// Differences yields the slots that are in exactly one of s and other, in ascending order.
func (s Set) Differences(other Set) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range max(len(s), len(other)) {
			var word uint64
			if i < len(s) {
				word = s[i]
			}
			if i < len(other) {
				word ^= other[i]
			}
			for ; word != 0; word &= word - 1 {
				if !yield(i*wordBits + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}

// YieldBackward calls yield for the slots of s in descending order. It stops and returns false as
// soon as yield returns false, so that an iterator can go through several sets in a row.
func (s Set) YieldBackward(yield func(int) bool) bool {
	for i, word := range slices.Backward(s) {
		for word != 0 {
			bit := bits.Len64(word) - 1
			if !yield(i*wordBits + bit) {
				return false
			}
			word &^= 1 << bit
		}
	}
	return true
}

// NextAbsent returns the lowest slot at or above index that is not in s.
func (s Set) NextAbsent(index int) int {
	for s.Has(index) {
		index += bits.TrailingZeros64(^(s[index/wordBits] >> (index % wordBits)))
	}
	return index
}

// AfterAbsent returns the end of the shortest range that begins at index and contains count slots
// that are not in s. The end is exclusive, and it is index itself if count is not positive.
//
// For the set {4, 6}, AfterAbsent(4, 2) is 8, because the first two absent slots are 5 and 7.
func (s Set) AfterAbsent(index, count int) int {
	for count > 0 && index/wordBits < len(s) {
		absent := ^s[index/wordBits] >> (index % wordBits)
		if found := bits.OnesCount64(absent); found < count {
			count -= found
			index += wordBits - index%wordBits // Go on with the next word.
			continue
		}
		for range count - 1 {
			absent &= absent - 1 // Clear the lowest bit.
		}
		return index + bits.TrailingZeros64(absent) + 1
	}
	return index + max(count, 0)
}

// This file reads and writes the Count and Except of a group.

package sizing

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning"
)

// layout says which slots a group desires, and which ones are its surge.
//
// Count is never lowered, so the surge slots stay where they are while the group shrinks.
// Only Except changes.
type layout struct {
	count  int
	except []int // in ascending order
	width  int   // what Count is about to be: at least Max
	seats  seats
}

// seats swaps each stand-in that the group keeps with the slot that it covers. So the stand-in
// is supply, and its slot is a surge slot. Count and Except refer to seats.
type seats map[int]int

func seatsOf(covers []provisioning.Cover) seats {
	s := make(seats, 2*len(covers))
	for _, c := range covers {
		s[c.Slot], s[c.StandIn] = c.StandIn, c.Slot
	}
	return s
}

func (s seats) of(index int) int {
	if seat, swapped := s[index]; swapped {
		return seat
	}
	return index
}

func (l *layout) desires(index int) bool {
	seat := l.seats.of(index)
	_, excepted := slices.BinarySearch(l.except, seat)
	return seat < l.count && !excepted
}

func (l *layout) isSurge(index int) bool { return l.seats.of(index) >= l.width }

// unused yields the seats below the surge that are not desired, in ascending order.
func (l *layout) unused(yield func(seat int) bool) {
	for _, seat := range l.except {
		if !yield(seat) {
			return
		}
	}
	for seat := l.count; seat < l.width; seat++ {
		if !yield(seat) {
			return
		}
	}
}

// differences returns the slots that may have another role in next.
func (l *layout) differences(next *layout) (indices []int) {
	if l.count != next.count || l.width != next.width {
		for i := min(l.count, next.count); i < max(l.width, next.width); i++ {
			indices = append(indices, i)
		}
	}
	a, b := l.except, next.except
	for len(a) > 0 && len(b) > 0 {
		switch {
		case a[0] < b[0]:
			indices, a = append(indices, a[0]), a[1:]
		case a[0] > b[0]:
			indices, b = append(indices, b[0]), b[1:]
		default:
			a, b = a[1:], b[1:]
		}
	}
	return slices.Concat(indices, a, b, slices.Sorted(maps.Keys(l.seats)), slices.Sorted(maps.Keys(next.seats)))
}

// widen raises Count to at least width without adding a slot.
func widen(g *provisioning.NodeGroupSpec, width int) {
	for ; g.Count < width; g.Count++ {
		g.Except = append(g.Except, g.Count)
	}
}

// SetGroup adds a group to a shape, or replaces it and keeps its slots. A new group has none.
// most is [Config.Max].
func SetGroup(shape *provisioning.ClusterShape, group provisioning.NodeGroupSpec, most int) {
	g := shape.Group(group.GroupID)
	if g == nil {
		shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{})
		g = &shape.Groups[len(shape.Groups)-1]
	}
	group.Count, group.Except = g.Count, g.Except
	*g = group
	widen(g, most)
}

package slotset

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	_ "github.com/swactor/provisioning/internal/test/seed"
)

func drawSlots(t *rapid.T, label string) []int {
	return slices.Sorted(slices.Values(rapid.SliceOfDistinct(rapid.IntRange(0, 200), rapid.ID).Draw(t, label)))
}

func TestProp_SetHasItsSlots(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		first, second := drawSlots(t, "first"), drawSlots(t, "second")
		s := Of(first)
		var inOnlyOne []int
		for index := range 300 {
			require.Equal(t, slices.Contains(first, index), s.Has(index))
			if slices.Contains(first, index) != slices.Contains(second, index) {
				inOnlyOne = append(inOnlyOne, index)
			}
		}
		require.Equal(t, first, slices.Collect(s.All()))
		require.Equal(t, inOnlyOne, slices.Collect(s.Differences(Of(second))))
	})
}

func TestBytesKeepTheirStoredForm(t *testing.T) {
	require.Empty(t, Of(nil).Bytes())
	require.Equal(t, []byte{0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 4}, Of([]int{0, 9, 66}).Bytes())
}

func TestProp_NextAbsentSkipsARun(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		from, length := rapid.IntRange(0, 200).Draw(t, "from"), rapid.IntRange(0, 200).Draw(t, "length")
		var s Set
		for i := range length + 5 {
			s.Flip(from + i)
		}
		s.Flip(from + length)
		require.Equal(t, from+length, s.NextAbsent(from))
		require.Equal(t, from+length+5, s.NextAbsent(from+length+1))
	})
}

func TestProp_SetCountsAndWalksBackward(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		slots := drawSlots(t, "slots")
		from, count := rapid.IntRange(0, 300).Draw(t, "from"), rapid.IntRange(-1, 200).Draw(t, "count")
		s, end := Of(slots), from
		for left := count; left > 0; end++ {
			if !s.Has(end) {
				left--
			}
		}
		require.Equal(t, end, s.AfterAbsent(from, count))

		var backward []int
		require.True(t, s.YieldBackward(func(index int) bool { backward = append(backward, index); return true }))
		slices.Reverse(backward)
		require.Equal(t, slots, backward)
	})
}

// The tree behaves like a map, and an edit leaves the earlier value as it was.
func TestProp_PairsAreAMapThatNeverChanges(t *testing.T) {
	index := rapid.OneOf(rapid.IntRange(0, 40), rapid.IntRange(0, Limit-1), rapid.Just(Limit-1))
	rapid.Check(t, func(t *rapid.T) {
		var tree *Pairs
		model := map[int]int{}
		requireSame := func(p *Pairs, m map[int]int) {
			slots, end := slices.Sorted(maps.Keys(m)), 0
			require.Equal(t, slots, slices.Collect(p.All()))
			for _, slot := range slots {
				require.Equal(t, m[slot], p.Partner(slot))
				end = slot + 1
			}
			require.Equal(t, end, p.End())
			require.Equal(t, len(m) == 0, p == nil)
		}
		for range 20 {
			oldTree, oldModel := tree, maps.Clone(model)
			a, b := index.Draw(t, "a"), index.Draw(t, "b")
			for _, slot := range []int{a, b} {
				if partner, paired := model[slot]; paired {
					delete(model, slot)
					delete(model, partner)
				}
				tree = tree.Unpair(slot)
				require.Equal(t, slot, tree.Partner(slot))
			}
			if a != b && rapid.Bool().Draw(t, "pair") {
				tree = tree.Pair(a, b)
				model[a], model[b] = b, a
			}
			requireSame(tree, model)
			requireSame(oldTree, oldModel)

			var differ []int
			for _, slot := range slices.Concat(slices.Collect(tree.All()), slices.Collect(oldTree.All())) {
				if tree.Partner(slot) != oldTree.Partner(slot) {
					differ = append(differ, slot)
				}
			}
			slices.Sort(differ)
			require.Equal(t, slices.Compact(differ), slices.Collect(tree.Differences(oldTree)))
		}
	})
}

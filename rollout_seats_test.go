package provisioning

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// The tree behaves like a map, and an edit leaves the earlier value as it was.
func TestProp_CoversAreAMapThatNeverChanges(t *testing.T) {
	index := rapid.OneOf(rapid.IntRange(0, 40), rapid.IntRange(0, maxIndex-1), rapid.Just(maxIndex-1))
	rapid.Check(t, func(t *rapid.T) {
		var tree *covers
		model := map[int]int{}
		same := func(c *covers, m map[int]int) {
			slots, end := slices.Sorted(maps.Keys(m)), 0
			require.Equal(t, slots, slices.Collect(c.all()))
			for _, slot := range slots {
				require.Equal(t, m[slot], c.partner(slot))
				end = slot + 1
			}
			require.Equal(t, end, c.end())
			require.Equal(t, len(m) == 0, c == nil)
		}
		for range 20 {
			oldTree, oldModel := tree, maps.Clone(model)
			a, b := index.Draw(t, "a"), index.Draw(t, "b")
			for _, slot := range []int{a, b} {
				if partner, paired := model[slot]; paired {
					delete(model, slot)
					delete(model, partner)
				}
				tree = tree.part(slot)
				require.Equal(t, slot, tree.partner(slot))
			}
			if a != b && rapid.Bool().Draw(t, "pair") {
				tree, model[a], model[b] = tree.pair(a, b), b, a
			}
			same(tree, model)
			same(oldTree, oldModel)

			var differ []int
			for _, slot := range slices.Concat(slices.Collect(tree.all()), slices.Collect(oldTree.all())) {
				if tree.partner(slot) != oldTree.partner(slot) {
					differ = append(differ, slot)
				}
			}
			slices.Sort(differ)
			require.Equal(t, slices.Compact(differ), slices.Collect(tree.differences(oldTree)))
		}
		imported, ok := importCovers(tree.export())
		require.True(t, ok)
		same(imported, model)
	})
}

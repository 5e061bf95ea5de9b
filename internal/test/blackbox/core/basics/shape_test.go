package basics_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

func mustExpand(t require.TestingT, shape provisioning.ClusterShape) *provisioning.Desired {
	d, err := provisioning.Expand(shape)
	require.NoError(t, err)
	return d
}

func slotNames(d *provisioning.Desired) []provisioning.LogicalNodeID {
	var names []provisioning.LogicalNodeID
	for spec := range d.All() {
		names = append(names, spec.Node)
	}
	return names
}

func TestExpandNothing(t *testing.T) {
	for _, shape := range []provisioning.ClusterShape{shapeOf(1), shapeOf(1, groupOf("w", 0), groupOf("v", 0))} {
		require.NoError(t, shape.Validate())
		d := mustExpand(t, shape)
		require.Zero(t, d.Len())
		require.Empty(t, slotNames(d))
	}
}

func TestExpandInSlotOrder(t *testing.T) {
	d := mustExpand(t, shapeOf(7, groupOf("w-1", 1), groupOf("w", 11), groupOf("a", 0), groupOf("v", 2)))
	require.Equal(t, provisioning.RunID("r"), d.RunID())
	require.Equal(t, uint64(7), d.Generation())
	require.Equal(t, 14, d.Len())
	require.Equal(t, []provisioning.LogicalNodeID{"v-0", "v-1", "w-0", "w-1", "w-2", "w-3", "w-4", "w-5", "w-6", "w-7", "w-8", "w-9", "w-10", "w-1-0"},
		slotNames(d), "groups by name, indices as numbers")

	for spec := range d.All() { // All stops when the loop ends early
		require.Equal(t, provisioning.LogicalNodeID("v-0"), spec.Node)
		break
	}
}

func mustJSON(t require.TestingT, v any) string {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return string(text)
}

func TestShapeFaults(t *testing.T) {
	long := strings.Repeat("x", provisioning.MaxIDLength)
	group := func(change func(*provisioning.NodeGroupSpec)) provisioning.ClusterShape {
		g := groupOf("w", 1)
		change(&g)
		return shapeOf(1, g)
	}
	for _, c := range []struct {
		shape provisioning.ClusterShape
		fault provisioning.ShapeFault
	}{
		{provisioning.ClusterShape{Generation: 1}, provisioning.ShapeFault{Group: "", Position: -1, Field: "runId", Problem: "must not be empty"}},
		{provisioning.ClusterShape{Generation: 1, RunID: provisioning.RunID(long + "x")}, provisioning.ShapeFault{Group: "", Position: -1, Field: "runId", Problem: "is 254 bytes long, at most 253 are allowed"}},
		{provisioning.ClusterShape{Generation: 1, RunID: "a/b"}, provisioning.ShapeFault{Group: "", Position: -1, Field: "runId", Problem: "must not hold '/'"}},
		{provisioning.ClusterShape{Generation: 1, RunID: "a\x00"}, provisioning.ShapeFault{Group: "", Position: -1, Field: "runId", Problem: "must not hold control characters"}},
		{provisioning.ClusterShape{Generation: 1, RunID: "a\xff"}, provisioning.ShapeFault{Group: "", Position: -1, Field: "runId", Problem: "must be UTF-8"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.RunID = "other" }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "runId", Problem: `belongs to run "other", the shape to run "r"`}},
		{group(func(g *provisioning.NodeGroupSpec) { g.GroupID = "" }), provisioning.ShapeFault{Group: "", Position: 0, Field: "groupId", Problem: "must not be empty"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.GroupID = "w/x" }), provisioning.ShapeFault{Group: "w/x", Position: 0, Field: "groupId", Problem: "must not hold '/'"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.GroupID = "w\n" }), provisioning.ShapeFault{Group: "w\n", Position: 0, Field: "groupId", Problem: "must not hold control characters"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.GroupID = "w\x7f" }), provisioning.ShapeFault{Group: "w\x7f", Position: 0, Field: "groupId", Problem: "must not hold control characters"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.GroupID = "w\u0085" }), provisioning.ShapeFault{Group: "w\u0085", Position: 0, Field: "groupId", Problem: "must not hold control characters"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Count = -1 }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "count", Problem: "is -1, must not be negative"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Count = math.MinInt }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "count", Problem: fmt.Sprintf("is %d, must not be negative", math.MinInt)}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Shape.DiskGB = -5 }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "shape.diskGB", Problem: "is -5, must not be negative"}},
		{shapeOf(1, groupOf("w", 1), groupOf("v", 1), groupOf("w", 2)), provisioning.ShapeFault{Group: "w", Position: 2, Field: "groupId", Problem: "is also the name of groups[0]"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Rollout.Surge = -1 }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "rollout.surge", Problem: "is -1, must not be negative"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Rollout.Surge = provisioning.Percent(101) }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "rollout.surge", Problem: "is 101%, must be 0% to 100%"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Rollout.MaxUnavailable = provisioning.Percent(-1) }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "rollout.maxUnavailable", Problem: "is -1%, must be 0% to 100%"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Rollout = provisioning.Rollout{Surge: 1, HaltAfter: -2} }),
			provisioning.ShapeFault{Group: "w", Position: 0, Field: "rollout.haltAfter", Problem: "is -2, must be 0 to 2147483647, or -1 for never"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Rollout.Surge = provisioning.DefaultMaxNodes }),
			provisioning.ShapeFault{Group: "w", Position: 0, Field: "rollout.surge", Problem: "is 1048576, which with 1 slots is more than 1048576"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Except = []int{1, 2} }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "except", Problem: "has 1, must have slots below the count, which is 1"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Except = []int{-1} }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "except", Problem: "has -1, must have slots below the count, which is 1"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Except = []int{0, 0} }), provisioning.ShapeFault{Group: "w", Position: 0, Field: "except", Problem: "has 0 after 0, must be ascending without duplicates"}},
		{group(func(g *provisioning.NodeGroupSpec) { g.Count, g.Except = 9, []int{1, 8, 3, 2} }),
			provisioning.ShapeFault{Group: "w", Position: 0, Field: "except", Problem: "has 3 after 8, must be ascending without duplicates"}},
	} {
		err := c.shape.Validate()
		require.ErrorIs(t, err, provisioning.ErrInvalidShape)
		refusal, ok := errors.AsType[*provisioning.ShapeError](err)
		require.True(t, ok)
		require.Equal(t, []provisioning.ShapeFault{c.fault}, refusal.Faults)
		require.True(t, strings.HasPrefix(err.Error(), "provisioning: invalid shape: "), err.Error())
		require.Contains(t, err.Error(), c.fault.Problem)
		require.Contains(t, err.Error(), c.fault.Field)
	}

	for _, id := range []string{"w", long, "a b", "größe", "w-0", "..", "\u00a0"} {
		require.NoError(t, provisioning.ClusterShape{RunID: provisioning.RunID(id), Generation: 1, Groups: []provisioning.NodeGroupSpec{groupOf(provisioning.NodeGroupID(id), 1)}}.Validate(), "%q", id)
	}
}

func TestEveryFaultIsListed(t *testing.T) {
	nan, inf := math.NaN(), math.Inf(-1)
	_, err := provisioning.Expand(provisioning.ClusterShape{RunID: "a/b", Groups: []provisioning.NodeGroupSpec{
		{RunID: "x", GroupID: "w", Count: -1, Shape: provisioning.NodeShape{DiskGB: -1, MinGPURAMMB: &nan, MinReliability: &inf}},
		{GroupID: "w", Count: provisioning.DefaultMaxNodes + 1},
	}})
	require.EqualError(t, err, `provisioning: invalid shape: runId: must not hold '/'; `+
		`group "w" (groups[0]) runId: belongs to run "x", the shape to run "a/b"; `+
		`group "w" (groups[0]) count: is -1, must not be negative; `+
		`group "w" (groups[0]) shape.diskGB: is -1, must not be negative; `+
		`group "w" (groups[0]) shape.minGPURAMMB: is NaN, must be a finite number; `+
		`group "w" (groups[0]) shape.minReliability: is -Inf, must be a finite number; `+
		`group "w" (groups[1]) groupId: is also the name of groups[0]; `+
		`groups: hold more than 1048576 slots in all`)
}

func TestDesiredIsOneInAnyOrderOfGroups(t *testing.T) {
	groups := []provisioning.NodeGroupSpec{groupOf("c", 1), groupOf("a", 2), groupOf("b", 0)}
	want := mustExpand(t, shapeOf(1, groups...))
	for _, order := range [][]int{{0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		require.Equal(t, want, mustExpand(t, shapeOf(1, groups[order[0]], groups[order[1]], groups[order[2]])))
	}
}

func TestReleaseAndGrow(t *testing.T) {
	shape := shapeOf(1, groupOf("v", 1), groupOf("w", 5))
	is := func(count int, except ...int) {
		t.Helper()
		require.Equal(t, count, shape.Groups[1].Count)
		require.Equal(t, append([]int{}, except...), append([]int{}, shape.Groups[1].Except...))
		require.NoError(t, shape.Validate())
	}
	require.NoError(t, shape.Release("w-3"))
	is(5, 3)
	require.NoError(t, shape.Release("w-1"))
	is(5, 1, 3)
	require.NoError(t, shape.Release("w-4"))
	is(3, 1)
	for _, unknown := range []provisioning.LogicalNodeID{"w-1", "w-3", "w-4", "x-0", "w", "", "w-x", "w-99999999999999999999"} {
		require.ErrorIs(t, shape.Release(unknown), provisioning.ErrNotDesired, unknown)
	}
	is(3, 1)
	require.NoError(t, shape.Release("w-0"))
	require.NoError(t, shape.Grow("w", 0))
	is(3, 0, 1)
	require.NoError(t, shape.Grow("w", 1))
	is(3, 1)
	require.NoError(t, shape.Grow("w", 3))
	is(5)
	require.ErrorIs(t, shape.Grow("x", 1), provisioning.ErrUnknownGroup)
	require.EqualError(t, shape.Grow("w", -1), `provisioning: invalid shape: group "w" cannot grow by -1`)
	is(5)
	require.Equal(t, groupOf("v", 1), shape.Groups[0])
}

// A released slot goes and all others stay, in any order of calls. A copy of the group
// does not change.
func TestProp_ReleaseAndGrow(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shape := shapeOf(1, groupOf("w", rapid.IntRange(0, 6).Draw(t, "count")))
		want := make([]bool, 100)
		for index := range shape.Groups[0].Count {
			want[index] = true
		}
		for range rapid.IntRange(1, 20).Draw(t, "calls") {
			before, text := shape.Groups[0], mustJSON(t, shape.Groups[0])
			if rapid.Bool().Draw(t, "release") {
				index := rapid.IntRange(0, 9).Draw(t, "slot")
				require.Equal(t, want[index], shape.Release(provisioning.NewLogicalNodeID("w", index)) == nil)
				want[index] = false
			} else {
				more := rapid.IntRange(0, 3).Draw(t, "more")
				require.NoError(t, shape.Grow("w", more))
				for index := 0; more > 0; index++ {
					if !want[index] {
						want[index] = true
						more--
					}
				}
			}
			is := make([]bool, len(want))
			for spec := range mustExpand(t, shape).All() {
				is[spec.Index] = true
			}
			require.Equal(t, want, is)
			g := shape.Groups[0]
			require.False(t, slices.Contains(g.Except, g.Count-1), "the count ends with a desired slot")
			require.Equal(t, text, mustJSON(t, before))
		}
	})
}

package capacity_test

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

func TestBadList(t *testing.T) {
	for _, row := range []struct {
		field string
		spoil func(*p.Capacity)
	}{
		{"alternatives", func(c *p.Capacity) { c.Alternatives = nil }},
		{"alternatives", func(c *p.Capacity) { c.Alternatives = make([]p.Alternative, 65) }},
		{"alternatives[1].name", func(c *p.Capacity) { c.Alternatives[1].Name = "a" }},
		{"alternatives[1].name", func(c *p.Capacity) { c.Alternatives[1].Name = "" }},
		{"alternatives[1].rank", func(c *p.Capacity) { c.Alternatives[1].Rank = -1 }},
		{"alternatives[1].pricePerHour", func(c *p.Capacity) { c.Alternatives[1].PricePerHour = 0 }},
		{"alternatives[1].pricePerHour", func(c *p.Capacity) { c.Alternatives[1].PricePerHour = math.NaN() }},
		{"alternatives[1].shape", func(c *p.Capacity) { c.Alternatives[1].Shape = spotA.Shape }},
		{"alternatives[1].shape.diskGB", func(c *p.Capacity) { c.Alternatives[1].Shape.DiskGB = -1 }},
		{"alternatives[1].shape.zone", func(c *p.Capacity) { c.Alternatives[1].Shape.Zone = "\xff" }},
		{"alternatives[1].shape.zone", func(c *p.Capacity) { c.Alternatives[1].Shape.Zone = "unknown" }},
		{"returnAfterSeconds", func(c *p.Capacity) { c.ReturnAfterSeconds = 1 }},
		{"keepStandIns", func(c *p.Capacity) { c.KeepStandIns = true }},
	} {
		g := p.NodeGroupSpec{GroupID: "w", Capacity: p.Capacity{Alternatives: []p.Alternative{spotA, onDemand}}}
		row.spoil(&g.Capacity)
		_, err := p.NewClusterDriver(p.ClusterShape{RunID: "r", MaxSpendPerHour: 1, Groups: []p.NodeGroupSpec{g}}, p.Config{
			ValidateGroup: func(g p.NodeGroupSpec) []p.ShapeFault {
				return map[string][]p.ShapeFault{"unknown": {{Field: "shape.zone"}}}[g.Shape.Zone]
			}})
		var invalid *p.ShapeError
		require.ErrorAs(t, err, &invalid, row.field)
		require.Len(t, invalid.Faults, 1)
		require.ErrorContains(t, err, `group "w" (groups[0]) capacity.`+row.field+":")
	}
}

func TestShapeKeepsItsList(t *testing.T) {
	list := func() p.NodeGroupSpec {
		return group(1, spotA, p.Alternative{Name: "x", Shape: p.NodeShape{ProviderLabels: map[string]string{"a": "b"}}})
	}
	given := list()
	w := newWorld(t, given).start()
	clear(given.Capacity.Alternatives[1].Shape.ProviderLabels)
	clear(w.c.Shape().Groups[0].Capacity.Alternatives[1].Shape.ProviderLabels)
	require.Equal(t, list(), w.c.Shape().Groups[0])
}

func TestAlternativeInheritsEveryField(t *testing.T) {
	shape, err := p.ParseShape([]byte(`{"runId": "r", "groups": [{"groupId": "w", "count": 1, "rollout": {"surge": 1},
		"capacity": {"returnAfterSeconds": "10m", "alternatives": [{"name": "same"}]},
		"shape": {"image": "i", "instanceType": "t", "region": "r", "zone": "z", "interruptible": true, "maxPricePerHour": 1, "diskGB": 2, "gpuName": "g",
			"minGPURAMMB": 3, "minDownMbps": 4, "minUpMbps": 5, "minReliability": 0.5, "requireVerified": true, "providerLabels": {"a": "b"}}}]}`))
	require.NoError(t, err)
	want := shape.Groups[0].Shape
	for field, value := range reflect.ValueOf(want).Fields() {
		require.False(t, value.IsZero(), "set %s in this test", field.Name)
	}
	desired, err := p.Expand(shape)
	require.NoError(t, err)
	want.Interruptible = false
	require.Equal(t, want, slices.Collect(desired.All())[0].Shape)
}

func TestUnknownGroupHasNoCovers(t *testing.T) {
	require.Empty(t, newWorld(t, group(1, spotA)).start().c.Driver().Covers("unknown"))
}

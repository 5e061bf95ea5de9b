// This file has what a start remembers of the last whole shape. driver_merge.go explains its use.

package provisioning

import (
	"maps"
	"slices"
)

// A baseShape has the groups of the last whole shape, which a start or UpdateDesired has offered.
// It is nil if that shape is not known.
type baseShape map[NodeGroupID]baseSize

// A baseSize is the size that such a shape has given a group. It is zero if a tenant sizes the group.
type baseSize struct {
	Count  int   `json:"count,omitempty"`
	Except []int `json:"except,omitempty"`
}

func sizeOf(g *NodeGroupSpec) baseSize { return baseSize{g.Count, g.Except} }

func (s baseSize) equal(other baseSize) bool {
	return s.Count == other.Count && slices.Equal(s.Except, other.Except)
}

func (b baseShape) equal(other baseShape) bool {
	return (b == nil) == (other == nil) && maps.EqualFunc(b, other, baseSize.equal)
}

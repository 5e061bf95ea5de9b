// This file has what a kind may read beyond its own view: the records of the controller, and the views of the other groups.
// It also tells the members of a group from its orphans, which are the machines of the group that no slot remembers.

package group

import (
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/seam"
)

// Records reads what a controller knows, and changes nothing. Most methods are those of its driver, or of core.Seam.
type Records interface {
	Generation() uint64
	Paused() bool
	ShapeOf(provisioning.NodeGroupID) provisioning.ClusterShape
	EffectiveGroup(provisioning.NodeGroupID) *provisioning.NodeGroupSpec
	Fallback(provisioning.NodeGroupID) (provisioning.NodeGroupSpec, bool)
	StatusOf(provisioning.NodeGroupID) provisioning.GroupStatus
	NodesOf(provisioning.NodeGroupID) []provisioning.ManagedNode

	// These are the functions of package lifecycle.
	Read(*provisioning.ManagedNode) lifecycle.Node
	ReadSlot(provisioning.LogicalNodeID) lifecycle.Node
	InSlot(provisioning.LogicalNodeID) lifecycle.Node

	StandingOf(provisioning.ExternalKey) seam.Standing
	Adoptable(provisioning.NodeGroupID) []provisioning.ExternalKey
	ForgottenKeys() []provisioning.ExternalKey
	AwaitsList(provisioning.NodeGroupID) bool
}

// Of returns the group of a slot, whose name is the group, a hyphen and a number.
func Of(slot provisioning.LogicalNodeID) provisioning.NodeGroupID {
	return provisioning.NodeGroupID(slot[:max(0, strings.LastIndexByte(string(slot), '-'))])
}

// PeersInOrder returns all groups of the keeper in the order of their IDs, including v.
func (v *View) PeersInOrder() (all []*View) {
	for _, id := range slices.Sorted(maps.Keys(v.Peers)) {
		all = append(all, v.Peers[id])
	}
	return all
}

// IsNeededBy reports whether another group needs this one.
func (v *View) IsNeededBy(other *View) bool { return other != v && slices.Contains(other.Needs, v.ID) }

// IsForgotten reports whether a machine belongs to this group, and no slot has it.
func (v *View) IsForgotten(key provisioning.ExternalKey) bool {
	return Of(key.Node) == v.ID && v.ByKey[key] == nil
}

// AddOrphan adds a machine to Orphans if it belongs to this group and is no member. So it ignores a second machine with the key
// of a member, which a repeated create has made.
func (v *View) AddOrphan(key provisioning.ExternalKey) {
	if v.IsForgotten(key) {
		v.Orphans = append(v.Orphans, key)
	}
}

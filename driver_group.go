// This file answers questions about one group, at a cost that does not depend on the others.
// A service with many pools or scalers would otherwise read the whole cluster for each.

package provisioning

import "slices"

// ShapeOf returns the desired state without the other groups. It has no group if this one is
// not desired. The caller may modify it, but must not offer it to UpdateDesired, which would
// delete the others.
func (d *ClusterDriver) ShapeOf(group NodeGroupID) ClusterShape {
	d.in.Lock()
	only := *d.accepted
	d.in.Unlock()
	g := only.group(group)
	if only.groups = nil; g != nil {
		only.groups = []desiredGroup{*g}
	}
	return only.shape()
}

// NodesOf returns copies of the nodes of a group in slot order. Like a Snapshot, they show one
// moment, and passes go on while they are copied.
func (d *ClusterDriver) NodesOf(group NodeGroupID) []ManagedNode {
	state := d.snapshot.take(d, func(s *ClusterState) []*nodeGroup {
		if g := s.group(group); g != nil {
			return []*nodeGroup{g}
		}
		return nil
	})
	return slices.AppendSeq(slices.Grow([]ManagedNode(nil), state.Len()), state.All())
}

// StatusOf returns the entry of a group in [Status.Groups], or the zero value if it has none.
func (d *ClusterDriver) StatusOf(group NodeGroupID) GroupStatus {
	d.world.Lock()
	defer d.world.Unlock()
	if g := d.state.group(group); g != nil && !g.idle() {
		return d.statusOf(g)
	}
	return GroupStatus{}
}

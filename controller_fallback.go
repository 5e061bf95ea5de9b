// This file tells a service which spec a group can go back to.

package provisioning

// Fallback returns a copy of a desired group with the spec that worked, which a halt
// would bring back. Its count and policies are the current ones. To roll back, put it
// into the shape with [Controller.Update].
//
// It returns false if the group is not desired, if no spec has worked yet, or if the
// desired spec has become the fallback; see docs/rollouts.md.
func (c *Controller) Fallback(group NodeGroupID) (NodeGroupSpec, bool) {
	d := c.driver
	d.in.Lock()
	want := d.accepted.group(group)
	d.in.Unlock()
	d.world.Lock()
	defer d.world.Unlock()
	nodes := d.state.group(group)
	if want == nil || nodes == nil || !nodes.rollout.fallsBack(want.template) {
		return NodeGroupSpec{}, false
	}
	back := *want
	back.template = nodes.rollout.worked
	return (&Desired{groups: []desiredGroup{back}}).shape().Groups[0], true
}

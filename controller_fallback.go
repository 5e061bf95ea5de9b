// This file tells a service which spec a group can go back to.

package provisioning

// Fallback returns a copy of a desired group with the spec that worked, which a halt
// would bring back. Its count and policies are the current ones. To roll back, put it
// into the shape with [Controller.Update]. Under a cap, a spec without a price gets the
// highest that is desired, and a single spec becomes an alternative named "fallback".
//
// It returns false if the group is not desired, if no spec has worked yet, or if the
// desired spec has become the fallback; see docs/rollouts.md.
func (c *Controller) Fallback(group NodeGroupID) (NodeGroupSpec, bool) {
	d := c.driver
	d.in.Lock()
	want, capped := d.accepted.group(group), d.accepted.maxSpend > 0
	d.in.Unlock()
	d.world.Lock()
	defer d.world.Unlock()
	nodes := d.state.group(group)
	if want == nil || nodes == nil || !nodes.rollout.fallsBack(want.template) {
		return NodeGroupSpec{}, false
	}
	back := *want
	back.template = nodes.rollout.worked
	spec := (&Desired{groups: []desiredGroup{back}}).shape().Groups[0]
	if capped && !back.template.isList() {
		spec.Capacity.Alternatives = []Alternative{{Name: "fallback", Shape: NodeShape{Interruptible: spec.Shape.Interruptible}}}
	}
	options := demand{want: back.template}.options()
	for i := range spec.Capacity.Alternatives {
		spec.Capacity.Alternatives[i].PricePerHour = options[i].priceUnder(want.template, capped).amount()
	}
	return spec, true
}

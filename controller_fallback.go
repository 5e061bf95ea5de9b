// This file tells a service which spec a group can go back to.

package provisioning

// Fallback returns a copy of a desired group with the spec that worked, which a halt
// would bring back. Its count and policies are the current ones. To roll back, put it
// into the shape with [Controller.Update]. Under a cap, a spec without a price gets the
// highest that is desired, and a single spec becomes an alternative named "fallback".
//
// It returns false if the group is not desired, if no spec has worked yet, or if the
// desired spec has become the fallback.
//
// A group without a fallback takes the first spec that comes up. Without [Rollout.HaltAfter], a
// new spec becomes the fallback as soon as all slots are up with it. With HaltAfter, a machine
// has to have worked with it, its rollout has to be done, and the count of failures has to be
// zero. [Rollout] defines these terms. The special cases are:
//
//   - A last job can be short. So it proves a spec only half an hour after the first machine
//     came up with it, and after the last failure. No new node may be in trouble then, and a
//     spec that has failed has to be tried again. The rollout need not be done, but no old
//     node may be left.
//   - A count that is left when all slots are up is forgiven half an hour after the last
//     failure, if the spec is tried or HaltAfter machines are up.
//   - After a day, neither a count below HaltAfter nor a slot that gets no machine keeps a spec
//     that has worked from becoming the fallback.
//   - If the next spec is offered first, the most common spec among the nodes that have worked
//     becomes the fallback. A spec that was halted is left out. So is an alternative that
//     belongs neither to the last desired list nor to the fallback, because alone it would
//     leave a halted group empty when it is sold out.
//   - After a restart, no node has worked by its age until the second inventory of its provider
//     has arrived, because it may have hung meanwhile.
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

// This file keeps the limits of drains in the store. A limit protects the jobs on the machines of a group, so it
// must not depend on whether the present process knows of it: a deploy may rename the group, remove it, or lack the setting.

package provisioning

import "maps"

// withDrainLimits returns the configuration with the stored limits that it does not overrule. offered is the shape
// of the start.
func (r *restored) withDrainLimits(c Config, offered ClusterShape) Config {
	stored := &r.storage.shape
	if len(offered.Groups) == 0 {
		offered = stored.Shape
	}
	all := c.Retry.DrainTimeout
	setDefault(&c.Retry.DrainTimeout, stored.DrainLimits.All)
	c.GroupRetry = maps.Collect(maps.All(c.GroupRetry))
	for group, limit := range stored.DrainLimits.Groups {
		policy, named := c.GroupRetry[group]
		nodes := r.state.group(group)
		exists := stored.Shape.Group(group) != nil || nodes != nil && !nodes.idle()
		// A limit for all groups was not written with a group in mind that has left the shape.
		if overruled := policy.DrainTimeout != 0 || all != 0 && (offered.Group(group) != nil || all >= limit); overruled || !exists {
			continue
		}
		policy.DrainTimeout = limit
		if c.GroupRetry[group] = policy; !named {
			c.remembered = append(c.remembered, group)
		}
	}
	return c
}

// This file notices the sized groups that have lost their tenant, as after a deploy that renames a pool.

package provisioning

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// withAbandoned adds the groups that an earlier process has sized with a tenant and that have none
// now. Their drains keep the time that their jobs need. A group without slots and nodes is
// forgotten, and so is one that has a size of its own, in the store or in the offered shape.
func (r *restored) withAbandoned(c Config, offered ClusterShape) Config {
	stored := &r.storage.shape
	for _, g := range stored.Sized {
		nodes := r.state.group(g.Group)
		count, slots := sizeOf(stored.Shape.Group(g.Group))
		_, offeredSlots := sizeOf(offered.Group(g.Group))
		unused := slots == 0 && (nodes == nil || nodes.idle())
		if unused || stored.Teardown || slices.Contains(c.tenanted, g.Group) || offeredSlots > 0 || g.isFixed(count, slots) {
			continue
		}
		if !g.Abandoned && slots == count {
			g.Full = count
		}
		g.Abandoned = true
		policy, has := c.GroupRetry[g.Group]
		if !has {
			policy = c.Retry
		}
		policy.DrainTimeout = max(policy.DrainTimeout, g.DrainTimeout)
		c.GroupRetry = maps.Collect(maps.All(c.GroupRetry))
		c.GroupRetry[g.Group], c.abandoned = policy, append(c.abandoned, g)
	}
	return c
}

// resumeSized has the next commit store the sized groups of this process, and warns of those that
// have lost their tenant.
func (d *ClusterDriver) resumeSized() {
	if s, sized := d.storage, d.config.sizedGroups(); !slices.Equal(sized, s.shape.Sized) {
		s.shape.Sized, s.shapeOpen = sized, true
	}
	for _, g := range d.config.abandoned {
		d.reportFailure(Event{Kind: EventTenantFailed, Group: g.Group}, errAbandoned(g.Group))
	}
}

// abandonedErr names the groups that have lost their tenant, and still have its slots or machines.
func (c *Config) abandonedErr(accepted *Desired, groups []GroupStatus) (err error) {
	for _, g := range c.abandoned {
		var count, slots int
		if want := accepted.group(g.Group); want != nil {
			count, slots = want.count, want.size
		}
		billed := slices.ContainsFunc(groups, func(s GroupStatus) bool { return s.Group == g.Group && s.Billed > 0 })
		if (slots > 0 || billed) && !g.isFixed(count, slots) {
			err = errors.Join(err, errAbandoned(g.Group))
		}
	}
	return err
}

func errAbandoned(group NodeGroupID) error {
	return fmt.Errorf("provisioning: the group %q has lost its pool or scaler, so nobody knows its jobs and its machines stay; "+
		"configure that again, and to remove the group, delete it with Update and wait until its machines are gone", group)
}

// This file notices the sized groups that have lost their tenant, as after a deploy that renames a pool.

package provisioning

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// withAbandoned adds the groups that an earlier process has sized with a tenant and that have none
// now. Their drains keep the time that their jobs need. A group without slots and nodes is
// forgotten, and so is one that has a size of its own and no node that still leaves.
func (r *restored) withAbandoned(c Config, offered ClusterShape) Config {
	stored := &r.storage.shape
	for _, g := range stored.Sized {
		nodes := r.state.group(g.Group)
		count, slots := sizeOf(stored.Shape.Group(g.Group))
		_, offeredSlots := sizeOf(offered.Group(g.Group))
		unused := slots == 0 && (nodes == nil || nodes.idle())
		settled := g.isFixed(count, slots) && !hasLeavers(nodes)
		if unused || settled || stored.Teardown || slices.Contains(c.tenanted, g.Group) {
			continue
		}
		switch {
		case offeredSlots > 0:
			g.Full = 0
		case !g.Abandoned && slots == count:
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

func hasLeavers(nodes *nodeGroup) bool {
	if nodes == nil {
		return false
	}
	for n := range nodes.between(0, nodes.end()) {
		if n.hasLeft() {
			return true
		}
	}
	return false
}

// resumeSized has the next commit store the sized groups of this process, and warns of those that
// have lost their tenant.
func (d *ClusterDriver) resumeSized(offered ClusterShape) {
	if s, sized := d.storage, d.config.sizedGroups(); !slices.Equal(sized, s.shape.Sized) {
		s.shape.Sized, s.shapeOpen = sized, true
	}
	for _, g := range d.config.abandoned {
		if _, slots := sizeOf(offered.Group(g.Group)); slots == 0 {
			d.reportFailure(Event{Kind: EventTenantFailed, Group: g.Group}, abandonedError{g.Group})
		}
	}
}

// abandonedErr names the groups that have lost their tenant, and still have its slots or machines.
func (c *Config) abandonedErr(accepted *Desired, groups []GroupStatus) error {
	var lost abandonedError
	for _, g := range c.abandoned {
		var count, slots int
		if want := accepted.group(g.Group); want != nil {
			count, slots = want.count, want.size
		}
		billed := slices.ContainsFunc(groups, func(s GroupStatus) bool { return s.Group == g.Group && s.Billed > 0 })
		if (slots > 0 || billed) && !g.isFixed(count, slots) {
			lost = append(lost, g.Group)
		}
	}
	if lost == nil {
		return nil
	}
	return lost
}

// abandonedError names groups that have lost their tenant.
type abandonedError []NodeGroupID

func (e abandonedError) Error() string { return "provisioning: " + e.Advice() }

// Advice is the text for people. Package status shows it in place of a shape that is not in force.
func (e abandonedError) Advice() string {
	var texts []string
	for _, group := range e {
		texts = append(texts, fmt.Sprintf("the group %q has lost its pool or scaler", group))
	}
	return strings.Join(texts, ", ") + ", so its machines stay; bring that back, and delete the group with Update before you drop it"
}

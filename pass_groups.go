// This file lets a pass go on with other settings of its groups; see controller_reconfigure.go.

package provisioning

import (
	"reflect"
	"slices"
)

// applyGroups makes some settings the working ones. It touches only the nodes for which they differ.
func (c *cluster) applyGroups(is *groupSettings, at instant) {
	if is == c.workingGroups {
		return
	}
	was := c.config.groups()
	c.workingGroups = is
	c.config.setGroups(*is)
	for _, g := range c.state.groups {
		c.configure(g)
		c.reopenAlternatives(g, at)
		isChanged := !was.of(g.id).equal(is.of(g.id))
		if !isChanged && g.id != orphanGroup { // an orphan follows the settings of the group that it was rented for
			continue
		}
		c.touch(g)
		for n := range g.between(0, g.end()) {
			if id := n.groupOfMachine(); was.of(id).data != is.of(id).data {
				c.resumeGate(n, at)
			}
			c.markDirty(n)
		}
	}
}

// reopenAlternatives has a group try those that were sold out again, as a start does. A person who has just had a quota raised
// relies on that.
func (c *cluster) reopenAlternatives(g *nodeGroup, at instant) {
	want := c.working.group(g.id)
	if want == nil || !want.template.isList() {
		return
	}
	for _, a := range (demand{want: want.template}).options() {
		if s := g.tracker.market.supplies.of(a.template); s.closedFor > 0 {
			s.closedFor, s.probe = 0, 0
			c.note(Event{Kind: EventAlternativeOpened, At: at.time(), Group: g.id, Alternative: a.Name})
		}
	}
}

// settingsOfGroup is the part of groupSettings that is about one group.
type settingsOfGroup struct {
	policy                                   RetryPolicy
	data                                     dataSettings
	isSized, keepsOld, comesBack, noFallback bool
}

type dataSettings struct{ isStateful, isRetained, isHeldAtZero bool }

func (s settingsOfGroup) equal(other settingsOfGroup) bool { return reflect.DeepEqual(s, other) }

func (g *groupSettings) of(id NodeGroupID) settingsOfGroup {
	in := func(groups []NodeGroupID) bool { return slices.Contains(groups, id) }
	return settingsOfGroup{
		policy: g.GroupRetry[id], data: dataSettings{in(g.Stateful), in(g.Retained), in(g.Terms.HeldAtZero)},
		isSized: in(g.Sized), keepsOld: in(g.KeepOutdated), comesBack: in(g.Terms.Returning), noFallback: in(g.Terms.NoFallback),
	}
}

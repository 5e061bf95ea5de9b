// This file chooses the nodes to check and the machine that a group keeps.

package provisioning

import (
	"fmt"
	"time"
)

// checkOrders are what passes ask of the checks of a Controller.
type checkOrders struct {
	nodes  []ExternalKey // to be checked from now on; some may be checked already
	groups []firstChecks
}

// firstChecks is a group that waits for GroupChecked, at most for its tolerance.
type firstChecks struct {
	group     NodeGroupID
	tolerance time.Duration
}

// checks reports whether the ready nodes of a group are checked.
func (c *cluster) checks(g *desiredGroup) bool {
	return c.config.checks && g.health.ToleranceSeconds > 0
}

// awaitChecks holds back the turns of the groups that an earlier process has left. Their
// agents may have died meanwhile.
func (c *cluster) awaitChecks(shape *Desired) {
	for _, g := range c.state.groups {
		want := shape.group(g.id)
		g.desired.unchecked = want != nil && c.checks(want) && want.rollout.gradual()
		if g.desired.unchecked && c.toCheck != nil {
			c.toCheck.groups = append(c.toCheck.groups, firstChecks{g.id, want.health.tolerance()})
		}
	}
}

// foldChecked lets a group take turns.
func (c *cluster) foldChecked(id NodeGroupID) {
	if g := c.state.group(id); g != nil {
		g.desired.unchecked, c.reopened = false, true
	}
}

// settleHealth has a node checked if it is ready, and finds a kept one in a given state.
func (c *cluster) settleHealth(n *node) {
	d := &n.group.desired
	if n.isKept() {
		d.kept = n
	}
	if c.toCheck != nil && n.ready && c.checks(&d.want) {
		c.toCheck.nodes = append(c.toCheck.nodes, n.key())
	}
}

// keep keeps the machine of a node that has just failed, if its group has room for it. In an
// outage, all other repairs wait for the successor in a slot that holds a place at the brake.
func (c *cluster) keep(n *node, at instant) {
	if d := &n.group.desired; d.kept == nil && d.want.mayKeep(n) && !d.brake.places[n].strict {
		d.kept, n.leaving.keptUntil = n, at.plus(d.want.health.keepTime())
	}
}

// followKeeping frees the room of a machine that is no longer kept, and adds the events.
// was is from before the change of the node.
func (c *cluster) followKeeping(n *node, was bool, at instant) {
	switch is := n.isKept(); {
	case is && !was:
		reason := fmt.Sprintf("%s is kept for %s", n.machineText(), time.Duration(n.leaving.keptUntil-at))
		c.note(Event{Kind: EventKept, At: at.time(), Node: n.id, Attempt: n.attempt, Reason: reason})
	case was && !is:
		n.group.desired.kept = nil
		c.note(Event{Kind: EventKeepEnded, At: at.time(), Node: n.id, Attempt: n.attempt})
	}
}

// endKeeping has a kept machine given back.
func (c *cluster) endKeeping(n *node, at instant) {
	c.change(n, at, func() { n.endKeeping(n.group.desired.policy, at) })
}

// yieldKept gives up a kept machine whose slot needs a stand-in, which a halt does not rent.
func (c *cluster) yieldKept(g *nodeGroup, at instant) {
	d := &g.desired
	if n := d.kept; n != nil && n.role.leaves && g.rollout.halted > 0 && d.want.surge() > 0 {
		c.endKeeping(n, at)
		c.countRole(n, at)
	}
}

// timeHealth ends what the policy of its group no longer asks of a node.
func (c *cluster) timeHealth(n *node, at instant) {
	switch want := &n.group.desired.want; {
	case n.loss.checked && n.loss.state != LossConfirmed && !c.checks(want): // no check will withdraw or confirm it
		c.change(n, at, n.found)
	case !n.isKept():
	case n.leaving.keptUntil.due(at) || !want.mayKeep(n):
		c.endKeeping(n, at)
	case n.drainBy != 0 && !n.mayFinish(at): // no destroy follows, which would end the drain
		c.change(n, at, func() { n.endDrain(at) })
	}
}

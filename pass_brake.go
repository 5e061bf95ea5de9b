// This file judges suspicions, recognizes outages, and lets nodes through the brake.

package provisioning

import (
	"cmp"
	"maps"
	"slices"
)

// countWitness updates what a node says about an outage. A slot that never had a ready
// node says nothing, or a sold-out group would stop all repairs. One whose node failed
// lately counts as down, because an outage may show itself slowly.
func (c *cluster) countWitness(n *node) {
	down := n.loss.state != NoLoss || c.fallen.has(n)
	change := census{all: recount(&n.witness, down || n.ready), down: recount(&n.down, down)}
	c.census.add(change)
	n.group.desired.census.add(change)
}

// judgeLosses decides about the nodes that have seemed lost for lossWindow. If most of a
// group or of the cluster is down, the usual reason is an outage of the provider, wrong
// credentials or a network cut, and the machines still work.
func (c *cluster) judgeLosses(at instant) {
	isDue := func(n *node) bool { return n.judgedAt().due(at) && n.growing() }
	if !slices.ContainsFunc(c.dirty, isDue) {
		return
	}
	for first := c.fallen.min(); first.at.due(at); first = c.fallen.min() {
		c.fallen.remove(first.node)
		c.countWitness(first.node)
	}
	for _, n := range c.dirty {
		c.countWitness(n)
	}
	for _, n := range c.dirty {
		switch share := c.config.MaxLossShare; {
		case !isDue(n):
		case c.census.isOutage(share) || n.group.desired.census.isOutage(share):
			c.judgeOutage(n.group, at)
		default:
			c.change(n, at, func() { n.judgeLoss(false, n.group.desired.policy, at) })
		}
	}
}

// judgeOutage makes all suspicions of a group part of an outage, including those that
// came before it was seen. So the next one is due after lossWindow at the earliest.
func (c *cluster) judgeOutage(g *nodeGroup, at instant) {
	g.desired.brake.tighten()
	for n := range g.between(0, g.end()) {
		if l := &n.loss; n.growing() && (l.state == LossReported || l.state == LossUnchecked && l.reportedAt != 0) {
			c.change(n, at, func() { n.judgeLoss(true, g.desired.policy, at) })
		}
	}
}

// touchBrake has the brake of a group looked at.
func (c *cluster) touchBrake(g *nodeGroup) {
	if b := &g.desired.brake; !b.touched {
		b.touched = true
		c.braked = append(c.braked, g)
	}
}

// queueAtBrake updates whether a node waits at the brake.
func (c *cluster) queueAtBrake(n *node, at instant) {
	if n.loss.state == NoLoss && n.places[brakeHeap] == 0 {
		return
	}
	d, e := &n.group.desired, &noExit
	if !n.hasLeft() && d.want.uses(int(n.index)) {
		e = d.want.exitOf(n, true, at)
	}
	if d.brake.queue(n, e) {
		c.touchBrake(n.group)
	}
}

// reviewRefusal frees the place of a slot that waits for a refused spec. That can begin
// without a change of its node.
func (c *cluster) reviewRefusal(n *node) {
	b := &n.group.desired.brake
	if _, holds := b.places[n]; holds && n.awaitsRefusedSpec() {
		b.free(n)
		c.touchBrake(n.group)
	}
}

// wakePlaces has the pass look at the slots that hold a place.
func (c *cluster) wakePlaces(g *nodeGroup) {
	for _, n := range slices.SortedFunc(maps.Keys(g.desired.brake.places), compareNodes) {
		c.markDirty(n)
	}
}

// nextAtBrake returns a node that may go now, or nil.
func (c *cluster) nextAtBrake(g *nodeGroup, at instant) (*node, brakeLane) {
	d := &g.desired
	for lane := range brakeLanes {
		n := d.brake.waiting[lane].min().node
		if n != nil && !c.pause().keeps(d.want.exitOf(n, true, at)) && (d.brake.admits(n, lane) || c.config.MaxLossShare >= 1) {
			return n, lane
		}
	}
	return nil, 0
}

// easeBrakes lets the nodes leave for which a place is free.
func (c *cluster) easeBrakes(at instant) {
	for _, n := range c.dirty {
		c.queueAtBrake(n, at)
	}
	if len(c.braked) == 0 {
		return
	}
	slices.SortFunc(c.braked, func(a, b *nodeGroup) int { return cmp.Compare(a.rank, b.rank) })
	for _, g := range c.braked {
		d := &g.desired
		for n, lane := c.nextAtBrake(g, at); n != nil; n, lane = c.nextAtBrake(g, at) {
			d.brake.take(n, lane)
			c.change(n, at, func() { n.leaveFor(d.want.exitOf(n, true, at).why, d.policy, at) })
		}
	}
}

// settleBrakes asks for another pass if this one has freed a place that a node waits for.
// A brake starts anew when the trouble is over.
func (c *cluster) settleBrakes(at instant) {
	if len(c.braked) == 0 {
		return
	}
	c.braked = slices.DeleteFunc(c.braked, func(g *nodeGroup) bool {
		d := &g.desired
		if n, _ := c.nextAtBrake(g, at); n != nil {
			c.ownPassQueued = true
			return false
		}
		if d.brake.touched = false; d.suspected == 0 && !d.brake.replaces() {
			d.brake = brake{}
		}
		return true
	})
}

// noteSuspicion adds an event if a node has begun or ceased to seem lost. was is from
// before its change.
func (c *cluster) noteSuspicion(n *node, was bool, at instant) {
	switch is := n.loss.state != NoLoss; {
	case is && !was:
		c.note(Event{Kind: EventSuspected, At: at.time(), Node: n.id, Attempt: n.attempt, Reason: n.loss.reason})
	case was && !is && !n.hasLeft():
		c.note(Event{Kind: EventSuspicionEnded, At: at.time(), Node: n.id, Attempt: n.attempt})
	}
}

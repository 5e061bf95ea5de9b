// This file tells the loss of a few machines from an outage. state_health.go describes the states
// that a node goes through when it seems lost.

package provisioning

import "slices"

// An outageDetector counts the nodes that are down, in each group and in the whole cluster.
//
// If one node of 100 falls silent, its machine is probably broken. If 80 do, the likely cause is a
// network cut, expired credentials or trouble at the provider, and replacing them would destroy
// machines that still work. Config.MaxLossShare draws the line.
//
// A node is down if it seems lost, or if its slot is in recentlyFailed. It is compared with the
// nodes that are down or ready. A slot does not count merely because it has yet to get a ready node,
// or else a group that is sold out would look like an outage and stop all repairs.
//
// The detector also owns groupTracker.outageCounts, and the flags inOutageCounts and down of each
// node.
type outageDetector struct {
	// counts is the sum of the outageCounts of all groups.
	counts outageCounts

	// recentlyFailed holds the slots whose ready node has failed, and that have not been ready
	// since. An outage may show itself one node at a time, so such a slot still counts as down
	// for lossTimeout. The heap is ordered by the end of that time. Expired entries stay until
	// refresh is called.
	recentlyFailed nodeHeap
}

func newOutageDetector() outageDetector {
	return outageDetector{recentlyFailed: nodeHeap{kind: recentlyFailedHeap, less: byTime}}
}

// recordFailure records that n was ready and has failed. The counts follow at the next update.
func (d *outageDetector) recordFailure(n *node, now instant) {
	d.recentlyFailed.put(n, now.Plus(lossTimeout))
}

// recordReady records that n is ready, so that an earlier failure in its slot is over. The counts
// follow at the next update.
func (d *outageDetector) recordReady(n *node) { d.recentlyFailed.remove(n) }

// forgetFailure stops counting the slot of n as down because of an earlier failure.
func (d *outageDetector) forgetFailure(n *node) {
	d.recentlyFailed.remove(n)
	d.update(n)
}

// update adjusts the counts of the cluster and of the group of n to the present state of n.
func (d *outageDetector) update(n *node) {
	down := n.loss.state != NoLoss || d.recentlyFailed.has(n)
	change := outageCounts{
		all:  setFlag(&n.inOutageCounts, down || n.ready),
		down: setFlag(&n.down, down),
	}
	d.counts.add(change)
	n.group.tracker.outageCounts.add(change)
}

// refresh brings the counts up to date in the middle of a pass. dirty holds the nodes that may have
// changed since their last update.
func (d *outageDetector) refresh(dirty []*node, now instant) {
	for oldest := d.recentlyFailed.min(); oldest.at.Due(now); oldest = d.recentlyFailed.min() {
		d.forgetFailure(oldest.node)
	}
	for _, n := range dirty {
		d.update(n)
		d.forgetKeptStandIn(n.group)
	}
}

// forgetKeptStandIn stops counting a failed stand-in of g whose slot exists only because its
// machine is kept for inspection. If it counted, Health.KeepFailedSeconds could turn the next
// single loss into an outage, and so put its repair off for an hour.
func (d *outageDetector) forgetKeptStandIn(g *nodeGroup) {
	kept := g.tracker.keptForInspection
	if kept == nil {
		return
	}
	want := &g.tracker.want
	if !want.inShape(want.effectiveIndex(int(kept.index))) && d.recentlyFailed.has(kept) {
		d.forgetFailure(kept)
	}
}

// isOutage reports whether g or the whole cluster has an outage. maxShare is Config.MaxLossShare.
func (d *outageDetector) isOutage(g *nodeGroup, maxShare float64) bool {
	return d.counts.isOutage(maxShare) || g.tracker.outageCounts.isOutage(maxShare)
}

// classifyLosses decides, for each node whose wait in the state LossReported is over, whether it is
// a single loss or part of an outage.
func (c *cluster) classifyLosses(now instant) {
	isDue := func(n *node) bool { return n.lossClassifiedAt().Due(now) && n.isLive() }
	if !slices.ContainsFunc(c.work.dirty, isDue) {
		return
	}
	c.outages.refresh(c.work.dirty, now)
	for _, n := range c.work.dirty {
		if !isDue(n) {
			continue
		}
		if c.outages.isOutage(n.group, c.config.MaxLossShare) && !c.isSingledOutByWitness(n) {
			c.declareOutage(n.group, now)
		} else {
			c.change(n, now, func() { n.classifyLoss(false, n.group.tracker.policy, now) })
		}
	}
}

// declareOutage treats the suspected nodes of g as part of an outage. That includes those whose own
// wait is not over yet, and those that were taken for single losses and are waiting at the brake.
//
// This visits every node of the group. But it leaves no node in LossReported that would lead here, so it is not
// called for the group again until a new suspicion has waited out its tolerance.
func (c *cluster) declareOutage(g *nodeGroup, now instant) {
	g.tracker.brake.enterOutage()
	for n := range g.between(0, g.end()) {
		takenForSingleLoss := n.loss.state == LossUnchecked && n.loss.reportedAt != 0
		isUndoubted := n.loss.state == LossReported || takenForSingleLoss
		if n.isLive() && isUndoubted && !c.isSingledOutByWitness(n) {
			c.change(n, now, func() { n.classifyLoss(true, g.tracker.policy, now) })
		}
	}
}

// emitSuspicion emits an event if a change has made n seem lost, or has cleared it of that
// suspicion. wasSuspected is from before the change.
func (c *cluster) emitSuspicion(n *node, wasSuspected bool, now instant) {
	suspected := n.loss.state != NoLoss
	switch {
	case suspected && !wasSuspected:
		c.emit(Event{Kind: EventSuspected, At: now.AsTime(), Node: n.id, Attempt: n.attempt, Reason: n.loss.reason})
	case wasSuspected && !suspected && !n.isLeaving():
		c.emit(Event{Kind: EventSuspicionEnded, At: now.AsTime(), Node: n.id, Attempt: n.attempt})
	}
}

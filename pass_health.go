// This file applies the Health policy of each group to a running cluster. It says which nodes a
// Controller should monitor, and which failed machine is kept for inspection.

package provisioning

import (
	"fmt"
	"time"
)

// monitoringRequests holds the nodes that a Controller should begin to monitor. A pass makes no
// calls itself, so it leaves its requests here, and the Controller takes them out.
type monitoringRequests struct {
	// enabled is false if the driver has no Controller. Nothing is collected then.
	enabled bool

	// toCheck holds the requests for health checks.
	toCheck checksToStart

	// canFollow is true if the backend is a Follower. toFollow then holds the nodes whose
	// bootstrap an earlier process has started, and for which Follow has yet to be called.
	canFollow bool
	toFollow  []*node
}

// checksToStart holds the health checks that passes have asked a Controller for.
type checksToStart struct {
	// nodes are to be checked regularly from now on. A node is added each time that a pass looks
	// at it, so some of them may be known to the Controller already.
	nodes []ExternalKey

	// groups are waiting for their first checks after a restart.
	groups []firstChecks

	// unproven has the groups of nodes whose failed checks do not count yet.
	unproven map[NodeGroupID]bool
}

// firstChecks asks a Controller to deliver GroupChecked once each node of the group has been
// checked, or when tolerance has passed.
type firstChecks struct {
	group     NodeGroupID
	tolerance time.Duration
}

// enable starts collecting requests. canFollow says whether the backend is a Follower.
func (m *monitoringRequests) enable(canFollow bool) {
	m.enabled = true
	m.canFollow = canFollow
}

// requestChecks asks for regular checks of n, if it is ready and its group is checked.
func (m *monitoringRequests) requestChecks(n *node, config *Config) {
	if !m.enabled || !n.ready || !config.checksNodesOf(&n.group.tracker.want) {
		return
	}
	m.toCheck.nodes = append(m.toCheck.nodes, n.key())
	if !n.group.heedsFailedChecks() {
		if m.toCheck.unproven == nil {
			m.toCheck.unproven = make(map[NodeGroupID]bool)
		}
		m.toCheck.unproven[n.group.id] = true
	}
}

// requestFirstChecks asks for a GroupChecked for the group.
func (m *monitoringRequests) requestFirstChecks(want *desiredGroup) {
	if m.enabled {
		m.toCheck.groups = append(m.toCheck.groups, firstChecks{group: want.id, tolerance: want.health.tolerance()})
	}
}

// requestFollow asks for a call of Follow, if n comes from an earlier process and nothing reports
// about it to this one yet.
func (m *monitoringRequests) requestFollow(n *node) {
	if m.canFollow && n.resumed && !n.getsReports && n.canBeFollowed() {
		n.getsReports = true
		m.toFollow = append(m.toFollow, n)
	}
}

// takeChecks removes and returns the requests for health checks.
func (m *monitoringRequests) takeChecks() checksToStart {
	taken := m.toCheck
	m.toCheck = checksToStart{}
	return taken
}

// takeFollows removes and returns the nodes for which Follow is to be called. They may have changed
// since they were added.
func (m *monitoringRequests) takeFollows() []*node {
	taken := m.toFollow
	m.toFollow = nil
	return taken
}

// checksNodesOf reports whether the ready nodes of a group get health checks. That takes a backend
// that is a Checker, and a group that is desired or has data.
func (c *Config) checksNodesOf(want *desiredGroup) bool {
	return c.hasChecker && (want.health.ToleranceSeconds > 0 || c.terms[want.id].Stateful)
}

// heedsFailedChecks reports whether a failed check counts against a node of g; see
// Health.ToleranceSeconds.
func (g *nodeGroup) heedsFailedChecks() bool {
	want := &g.tracker.want
	return g.rolloutState.checkHasPassed || want.stated.Health.ToleranceSeconds > 0 || want.template == nil
}

// foldCheckPassed folds a checkPassed.
func (c *cluster) foldCheckPassed(id NodeGroupID) {
	if g := c.state.group(id); g != nil && g.tracker.want.template != nil {
		next := g.rolloutState
		next.recordPassedCheck()
		c.setRolloutState(g, next)
	}
}

// awaitFirstChecks is called in the first pass after a restart. Agents may have died while no
// process was running, and their nodes still look ready. A rollout that relied on them could take
// down the last nodes that work. So each checked group with a rolling update replaces no working
// node until foldGroupChecked is called for it.
func (c *cluster) awaitFirstChecks(desired *Desired) {
	for _, g := range c.state.groups {
		want := desired.group(g.id)
		mustWait := want != nil && c.config.checksNodesOf(want) && want.rollout.isRolling()
		g.tracker.setAwaitsFirstChecks(mustWait)
		if mustWait {
			c.monitoring.requestFirstChecks(want)
		}
	}
}

// foldGroupChecked ends the wait that awaitFirstChecks has begun for a group.
func (c *cluster) foldGroupChecked(id NodeGroupID) {
	if g := c.state.group(id); g != nil {
		g.tracker.setAwaitsFirstChecks(false)
		c.gate.requestRecheck()
	}
}

// refreshHealth requests health checks for n if it needs them. If its machine is kept for
// inspection, it also tells the group, which does not know that after the state was loaded.
func (c *cluster) refreshHealth(n *node) {
	if n.isKeptForInspection() {
		n.group.tracker.recordKept(n)
	}
	c.monitoring.requestChecks(n, &c.config)
}

// applyHealthPolicy ends a suspicion or an inspection of n that has lost its basis, because its
// time is over or because the Health of the group has changed.
func (c *cluster) applyHealthPolicy(n *node, now instant) {
	want := &n.group.tracker.want
	suspectedByCheck := n.loss.checked && n.loss.state != LossConfirmed
	switch {
	case suspectedByCheck && !c.config.checksNodesOf(want):
		// Only another check could withdraw or confirm the suspicion, and none will come.
		c.change(n, now, n.clearLoss)

	case !n.isKeptForInspection():
		// The other cases are about a kept machine.

	case n.leaving.keptUntil.Due(now) || !want.mayKeepForInspection(n):
		c.endInspection(n, now)

	case n.drainBy != 0 && !n.withinDrainLimit(now):
		// A drain that has run out usually ends when the next call of the cleanup is
		// dispatched. For a kept machine, there is no such call yet.
		c.change(n, now, func() { n.endDrain(now) })
	}
}

// endInspection lets the cleanup of the kept machine of n go on.
func (c *cluster) endInspection(n *node, now instant) {
	c.change(n, now, func() { n.endInspection(n.group.tracker.policy, now) })
}

// endInspectionIfHalted ends the inspection in g if the rollout has halted while the slot of the kept
// machine needs a stand-in. A halted rollout rents none, so the group would stay one node short.
func (c *cluster) endInspectionIfHalted(g *nodeGroup, now instant) {
	kept := g.tracker.keptForInspection
	if kept == nil || !kept.rolloutRole.needsStandIn {
		return
	}
	if g.rolloutState.haltedAfter > 0 && g.tracker.want.surge() > 0 {
		c.endInspection(kept, now)
		c.countRole(kept, now)
	}
}

// recordInspectionChange is called when the machine of n has begun or ceased to be kept. It emits
// the event. In the second case, the group can keep another machine from now on.
func (c *cluster) recordInspectionChange(n *node, now instant) {
	if n.isKeptForInspection() {
		reason := fmt.Sprintf("%s is kept for %s", n.describeMachine(), time.Duration(n.leaving.keptUntil-now))
		c.emit(Event{Kind: EventKept, At: now.AsTime(), Node: n.id, Attempt: n.attempt, Reason: reason})
		return
	}
	n.group.tracker.forgetKept()

	// A pool or a scaler shrinks its group without being asked, so this end needs an explanation.
	var reason string
	if !n.group.tracker.want.inUse(int(n.index)) {
		reason = "the group no longer needs its slot"
	}
	c.emit(Event{Kind: EventKeepEnded, At: now.AsTime(), Node: n.id, Attempt: n.attempt, Reason: reason})
}

// This file finds out which rollout waits for which. decide_order.go explains the rule.

package provisioning

// reviewOrder lets the rollouts begin or cease to wait for each other.
func (c *cluster) reviewOrder() {
	if len(c.config.order) == 0 {
		return
	}
	for _, g := range c.state.groups {
		if awaited := c.findAwaited(g); awaited != g.tracker.awaited {
			g.tracker.setAwaited(awaited)
			c.rollouts.markDirty(g)
			c.work.requestPass()
		}
	}
}

// findAwaited returns the nearest group before g that is rolling out. It returns "" if there is none, or if
// g has nothing that could wait. A task always has, because its keeper holds the start of each run.
func (c *cluster) findAwaited(g *nodeGroup) NodeGroupID {
	tracker, state := &g.tracker, &g.rolloutState
	if len(tracker.earlier) == 0 || tracker.want.template == nil {
		return ""
	}
	isSettled := state.finished && state.continuesWith(tracker.want.template)
	if isSettled && !tracker.terms.NoFallback {
		return ""
	}
	for _, id := range tracker.earlier {
		if other := c.state.group(id); other != nil && other.isRollingOut() {
			return id
		}
	}
	return ""
}

// isRollingOut reports whether a desired group has yet to be up with its spec, or still has a machine with
// another one.
func (g *nodeGroup) isRollingOut() bool {
	tracker, state := &g.tracker, &g.rolloutState
	want := &tracker.want
	restsAfterFailure := tracker.terms.Gang && state.lastFailure != "" // A gang has no slots between two tries.
	switch {
	case want.template == nil, want.size == 0 && !restsAfterFailure:
		return false
	case !state.finished && state.fallback != nil:
		return true
	case tracker.billed <= tracker.roles.updatedUp: // This is the usual case, which needs no look at the nodes.
		return false
	}
	for n := range g.between(0, g.end()) {
		if n.isBilled() && !n.matchesSpec(want.template) {
			return true
		}
	}
	return false
}

// awaitedGroup returns [GroupStatus.Awaits].
func (g *nodeGroup) awaitedGroup() NodeGroupID {
	if tracker := &g.tracker; tracker.terms.NoFallback || g.rolloutState.awaitsEarlierGroup(&tracker.want, g) {
		return tracker.awaited
	}
	return ""
}

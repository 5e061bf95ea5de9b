// This file keeps a removed group in service until the groups that came with its removal are up.
//
// Suppose that one edit renames "web" to "front". Nothing says that the second group succeeds the first,
// but if the old machines went at once, nothing would serve while the new ones boot. So under a Controller
// the working machines of a removed group wait at the gate for each group that has been added since.

package provisioning

import "time"

const (
	// successorWait is the longest time for which a removed group serves on.
	successorWait = time.Hour

	// soldOutSuccessorWait is that time while a new group is sold out, because it may need the hosts of the old one.
	soldOutSuccessorWait = 10 * time.Minute
)

// removedGroups holds the groups whose rolloutState says servesOn, in their order.
type removedGroups struct{ groups []*nodeGroup }

func (r *removedGroups) add(g *nodeGroup) { r.groups = append(r.groups, g) }

// take empties the set, and returns what it has held.
func (r *removedGroups) take() (groups []*nodeGroup) {
	groups, r.groups = r.groups, nil
	return groups
}

// noteUndesired is called for each group that a new desired state lacks. It begins the wait of one that was desired
// until now, or goes on with it. The tenant of a sized group has no work for its machines any more.
func (c *cluster) noteUndesired(g *nodeGroup, now instant) {
	if state := &g.rolloutState; c.config.hasDefaults() && state.hasPolicy && !state.sized {
		c.setRolloutState(g, rolloutState{servesOn: true, changedAt: now})
	}
	if g.rolloutState.servesOn {
		c.removed.add(g)
	}
}

// reviewRemovedGroups ends the waits that are over. The rollouts must be up to date.
func (c *cluster) reviewRemovedGroups(now instant) {
	for _, g := range c.removed.take() {
		if c.servesUntil(g).Ahead(now) {
			c.removed.add(g)
			continue
		}
		c.setRolloutState(g, rolloutState{})
		c.gate.requestRecheck()
		c.work.requestPass()
	}
}

// nextRemoval returns the time at which the first of the waits ends at the latest, or 0.
func (c *cluster) nextRemoval() (first instant) {
	for _, g := range c.removed.groups {
		first = earliest(first, c.servesUntil(g))
	}
	return first
}

// servesUntil returns when the removed group g stops waiting if nothing changes, or 0 if it waits for no group.
func (c *cluster) servesUntil(g *nodeGroup) (until instant) {
	if !g.rolloutState.servesOn || g.tracker.billed == 0 {
		return 0
	}
	removedAt := g.rolloutState.changedAt
	for _, other := range c.state.groups {
		tracker, state := &other.tracker, &other.rolloutState
		// The rollout of a new group is finished from the start, and its first machine that is up gives it a fallback.
		isComingUp := tracker.roles.updatedRegularUp < tracker.want.size && (state.finished || state.fallback == nil)
		switch {
		case !isComingUp || state.changedAt < removedAt:
		case tracker.want.size == 1 && tracker.want.statedSurge() == 0:
			if g.tracker.billed == 1 {
				return 0 // It may be the same service, which must never run twice.
			}
		case tracker.roles.atQuota > 0 || c.isHeldBackByCap(other):
			return 0 // It needs the room of the old machines.
		case tracker.roles.soldOut > 0 || tracker.facts().awaitsPlacement:
			until = earliest(until, removedAt.Plus(soldOutSuccessorWait))
		default:
			until = earliest(until, removedAt.Plus(successorWait))
		}
	}
	return until
}

// awaitsNewGroups reports whether the step would take down a working machine of a group that serves on. A machine with
// data stays anyway.
func (d decision) awaitsNewGroups(n *node) bool {
	return n.group.rolloutState.servesOn && d.action == BeginDelete && n.ready && !n.isLeaving() && n.loss.state == NoLoss && !n.hasData()
}

// This file turns the announced end of a lease into the times at which its node leaves.

package provisioning

import "time"

const (
	// standInLead is how long before a node has to go a stand-in is rented. With the
	// default timeouts, a machine that comes up at all does so in less.
	standInLead = instant(time.Hour)
	// noticeSlack is how inexact a notice may be. A loss this close to the announced end
	// is that end, and a notice that moves the end by less is a repetition.
	noticeSlack = 5 * time.Minute
)

// foldLeaseEnds stores when the provider will take the machine. With a Drainer it also
// stores the last call: DrainTimeout before the end, but not before half of the notice
// has passed, which leaves time for a stand-in.
func (n *node) foldLeaseEnds(o *Observation, p *RetryPolicy, now instant) string {
	switch {
	case o.At.IsZero() && o.In <= 0:
		return UnknownObservation
	case n.lease == "":
		return NoLease
	case n.hasLeft() && n.drainBy == 0:
		return AlreadyFailed
	}
	t, end := n.ofItsOwn(), nearestInstant(o.At)
	if o.At.IsZero() {
		end = now.plus(o.In)
	}
	before := t.loss.leaseEndsAt
	t.loss.leaseEndsAt = end
	if n.hasLeft() || p.DrainTimeout < 0 || end <= now {
		return ""
	}
	lastCall := end - min(instant(p.DrainTimeout), (end-now)/2)
	if t.leaving.lastCall != 0 && end <= before.plus(noticeSlack) { // it moves no more than the end does
		lastCall = min(lastCall, t.leaving.lastCall+max(end-before, 0))
	}
	t.leaving.lastCall = lastCall
	return ""
}

// noticedAt returns from when a node with a notice waits for its turn, or 0. A node with
// a short lease first works for three quarters of its time. Otherwise each successor
// would be replaced as soon as it is ready.
func (g *desiredGroup) noticedAt(n *node) instant {
	if !n.ready || n.loss.leaseEndsAt == 0 || !g.rollout.gradual() {
		return 0
	}
	if last := n.leaving.lastCall; last != 0 {
		return last - min(standInLead, (last-n.readyAt)/4)
	}
	return max(n.loss.leaseEndsAt-standInLead, 1)
}

// endWasAnnounced reports whether a loss at now is the end of the lease.
func (l *loss) endWasAnnounced(now instant) bool {
	return l.leaseOver || l.leaseEndsAt.due(now.plus(noticeSlack))
}

// lossWhileLeaving returns what a node that leaves keeps of its loss: the notice, for as
// long as it drains.
func (n *node) lossWhileLeaving() loss {
	if n.drainBy == 0 {
		return loss{}
	}
	return loss{leaseEndsAt: n.loss.leaseEndsAt}
}

// This file says what a group can offer to jobs that another group could run too.

package sizing

import "time"

const (
	// A slot has stalled once it has been without a machine and without a create for so long. One refusal is
	// not enough, because the next alternative may have a machine. A slot that has met none may be waiting for
	// an inventory or for the probe of another slot, which takes up to half a minute.
	stallAfterSetback = 5 * time.Second
	stallAfter        = 40 * time.Second

	// A group that has passed its jobs on makes no more attempts, so it cannot learn that its trouble is over.
	// It gets one job again after these times. A refusal delays that job by seconds, but a failure by a boot.
	retryStalledAfter = time.Minute
	retryFailedAfter  = 5 * time.Minute
	// forgetStallAfter keeps an old stall from sending the next burst to a dearer group.
	forgetStallAfter = 5 * time.Minute
)

// tryRecord is how the attempts of a slot have fared.
type tryRecord struct {
	refusals     int // since it last had a machine
	refusedAt    time.Time
	failedBootAt time.Time
	seenTrying   int // refusals, if the last Offer has found a create under way; otherwise 0
}

func (r *tryRecord) note(n *Node) {
	switch news := n.setback; {
	case news.Reason == Failing:
		r.failedBootAt = news.at
	case n.rented:
		r.refusals = 0
	case news.isRefusal() && news.at.After(r.refusedAt):
		r.refusals, r.refusedAt = r.refusals+1, news.at
	}
}

// hasStalled covers whatever keeps the controller from renting, such as a provider that is sold out, a
// quota, the cap or a long restart delay. A create without an answer may have made a machine, so it gets more time.
func (g *Group) hasStalled(s *slot, now time.Time) bool {
	switch {
	case s.counted.kept == 0, s.rented:
		return false
	case s.isUnanswered():
		return s.overdue
	case s.refusals > g.view.tries+1: // each alternative has had its turn
		return true
	case s.bareSince.IsZero():
		return false
	case s.setback.Reason != "":
		return now.Sub(s.bareSince) >= stallAfterSetback
	}
	return g.view.capped || now.Sub(s.bareSince) >= stallAfter
}

// spins reports whether the slot is refused so often that each Offer finds another create under way. A create
// usually keeps its job, because it may succeed. But this slot would keep it for ever.
func (g *Group) spins(s *slot) bool {
	return s.seenTrying > 0 && s.refusals > max(s.seenTrying, g.view.tries+1)
}

// Offer returns how many machines are idle or on their way, and how many more the group can rent now.
// takesJob judges the machine of an open slot, of which the user may have later news than its load.
func (g *Group) Offer(now time.Time, takesJob func(index int) bool) (free, room int) {
	var rentedAt time.Time
	for _, s := range g.all {
		if g.hasStalled(s, now) {
			g.stalledAt = now
		} else if s.rented && s.rentedAt.After(rentedAt) {
			rentedAt = s.rentedAt
		}
	}
	failing := g.failure.at.After(g.bootedAt)
	blocked := g.view.Err != nil || g.view.paused || g.rests || g.total.inDoubt > g.view.tries ||
		now.Sub(g.stalledAt) < retryStalledAfter || failing && now.Sub(g.failure.at) < retryFailedAfter
	tried := false // an attempt is under way
	vacant := 0    // slots that are about to be released, unless a job needs them
	for _, s := range g.all {
		comes := false
		switch use := s.use(); {
		case s.counted.kept == 0:
		case use == open:
			comes = !g.isSoldOut(s, now) && takesJob(s.index)
		case use == starting && s.standing.Finished: // as a free machine, it would get the jobs of a cheaper group
			vacant++
		case use == starting:
			comes = !blocked || !s.ended && (s.rented || s.isUnanswered() || s.firstCall && !g.spins(s))
		}
		s.seenTrying = s.refusals * one(s.firstCall)
		tried = tried || comes && (s.use() == starting || s.unproven)
		// The next attempt in a slot that has failed would keep its job from a group that works.
		free += one(comes && !(failing && s.failedBootAt.After(g.bootedAt)))
	}
	switch room = max(0, g.config.Max-g.total.taken+vacant); {
	case blocked:
		room = 0
	case failing, now.Sub(g.stalledAt) < forgetStallAfter && g.stalledAt.After(rentedAt): // one attempt shows whether the trouble is over
		room = min(room, one(!tried))
	}
	return free, room
}

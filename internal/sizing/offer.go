// This file says what a group can offer to jobs that another group could run too.

package sizing

import "time"

// A group that has passed its jobs on makes no more attempts, so it cannot learn that its trouble is over.
// It gets jobs again after these times. A refusal costs such a job seconds, but a machine that fails costs
// it a boot.
const (
	retryRefusedAfter = time.Minute
	retryFailedAfter  = 5 * time.Minute
)

// Offer returns how many machines are idle or on their way, and how many more the group can rent now.
// takesJob judges the machine of an open slot, of which the user may have later news than its load.
func (g *Group) Offer(now time.Time, takesJob func(index int) bool) (free, room int) {
	if g.view.capped {
		g.cappedAt = now
	}
	failing := g.failure.at.After(g.bootedAt)
	blocked := g.view.Err != nil || g.view.paused || g.total.refused > 0 || g.total.inDoubt > g.view.tries ||
		now.Sub(g.cappedAt) < retryRefusedAfter || now.Sub(g.refusal.at) < retryRefusedAfter ||
		failing && now.Sub(g.failure.at) < retryFailedAfter
	onTheirWay := 0
	for _, s := range g.all {
		var coming bool
		switch use := s.use(); {
		case s.counted.kept == 0:
		case use == open:
			coming = takesJob(s.index)
		case use == starting && s.rented && !s.ended:
			coming = true
		case use == starting:
			coming = !blocked || s.firstCall && s.setbackAt.IsZero()
		}
		onTheirWay += one(coming)
		// The next attempt in a slot that has failed would keep its job from a group that works.
		free += one(coming && !(failing && s.setbackAt.After(g.bootedAt)))
	}
	switch room = max(0, g.config.Max-g.total.taken); {
	case blocked:
		room = 0
	case failing: // one machine is enough to find out whether they work again
		room = min(room, one(onTheirWay == 0))
	}
	return free, room
}

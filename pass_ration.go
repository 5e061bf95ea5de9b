// This file rations the look-ups of booting machines while few of them find an endpoint.
//
// A provider with an hourly budget refuses nothing until the budget is gone, and 1,000
// nodes that poll every 2 s use up 3,600 requests in seconds. So a few nodes look for all,
// and each one that finds its endpoint lets two more look. Once most machines are up, the
// look-ups double with each round trip.

package provisioning

import "time"

const (
	freeLookups      = 200 // that may find nothing before the rationing begins
	lookupsPerFind   = 2
	turnsPerInterval = 10 // in one EndpointProbeInterval, while nothing is found
	longestRound     = 60 // intervals in which all nodes get a turn, however many wait
)

// ration is how many look-ups a site may make out of turn.
type ration int

// rationed reports whether the lane exists only to ration look-ups. After a refusal, the
// provider's own limit sets the pace.
func (l *lane) rationed() bool { return l.Refused == 0 }

// foldRation counts the answer to the look-up of a booting machine.
func (c *cluster) foldRation(n *node, o *Completion) {
	left, known := c.rations[n.site()]
	if !known {
		left = freeLookups
	}
	l, most := c.laneAt(n, LookupEndpoint), ration(freeLookups)
	if l != nil {
		most += ration(l.byAge.Len())
	}
	switch {
	case n.endpoint != nil || o.Class == ClassLeaseLost:
		left = min(left+lookupsPerFind, most)
	case o.Class == ClassNone && l == nil: // in a lane, the look-up was paid for with its turn
		if left--; left == 0 {
			c.openLane(n, LookupEndpoint)
		}
	}
	if c.rations == nil {
		c.rations = make(map[site]ration)
	}
	c.rations[n.site()] = left
}

// takeRations removes the nodes that may look now from a rationed lane.
func (c *cluster) takeRations(l *lane, at instant) (chosen []*node) {
	for l.byAge.Len() > 0 && (!l.Next.ahead(at) || c.rations[l.site] > 0) {
		n := l.choose(true)
		chosen = append(chosen, n)
		if l.Next.ahead(at) {
			c.rations[l.site]--
			continue
		}
		interval := n.group.desired.policy.EndpointProbeInterval
		gap := interval / time.Duration(max(turnsPerInterval, l.byAge.Len()/longestRound))
		l.Next = max(l.Next, at-instant(interval)).plus(gap) // a late pass makes up for one interval
	}
	return chosen
}

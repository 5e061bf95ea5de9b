// This file says which machines fit under the spending cap, and lets sized groups take turns there.
//
// Money that becomes free goes to the waiting slots in slot order. That is fair among fixed groups,
// which stop asking once they are complete. But a pool with a long queue asks again for each machine
// that it gives back, so a pool after it in the order would never get one.

package provisioning

import "slices"

// capTurn sets money aside for the next machine of a sized group. It is zero if none waits.
type capTurn struct {
	group *nodeGroup
	price money
}

func (c *cluster) affords(g *nodeGroup, a *alternative) bool {
	if c.working.maxSpend == 0 {
		return true
	}
	m := &c.market
	left := moneyOf(c.working.maxSpend) - m.spend - m.freed
	if c.yieldsTurn(g, left+m.freed) {
		left -= m.turn.price
	}
	return c.priceOf(g, a) <= left
}

// yieldsTurn reports whether a group has to leave the money of the turn alone. It need not if all
// its own machines and the unspent money together would not pay for the turn, because it would
// then wait in vain.
func (c *cluster) yieldsTurn(g *nodeGroup, unspent money) bool {
	turn := c.market.turn
	return turn.group != nil && turn.group != g && unspent+g.desired.market.spend >= turn.price && slices.Contains(c.config.sized, g.id)
}

// nextCapTurn returns the turn of the waiting sized group that was served longest ago. A group gets
// no turn while it would not get a machine anyway, as when it is sold out.
func (c *cluster) nextCapTurn(at instant) (turn capTurn) {
	if c.working.maxSpend == 0 {
		return turn
	}
	listed := func(a *alternative) bool { return !c.awaitsListing(a.template) }
	for _, id := range c.config.sized {
		g := c.state.group(id)
		if g == nil || turn.group != nil && turn.group.desired.market.served <= g.desired.market.served {
			continue
		}
		m := &g.desired.market
		i := slices.IndexFunc(m.unmet, func(d demand) bool { return d.below == noRank }) // a return can wait
		if i < 0 {
			continue
		}
		if a, waits := m.supplies.choose(m.unmet[i].options(), listed, false, longestClosed, at); a != nil && !waits {
			turn = capTurn{g, c.priceOf(g, a)}
		}
	}
	return turn
}

// takeCapTurn notes that the next attempt begins in a group.
func (c *cluster) takeCapTurn(g *nodeGroup) {
	g.desired.market.served = c.state.NextAttemptID
	if c.market.turn.group == g {
		c.market.turn = capTurn{}
	}
}

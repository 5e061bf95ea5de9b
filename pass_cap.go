// This file says which machines fit under the spending cap, and lets sized groups take turns there.
//
// Money that becomes free goes to the waiting slots in slot order. That is fair among fixed groups,
// which stop asking once they are complete. But a pool with a long queue asks again for each machine
// that it gives back, so a pool after it in the order would never get one.

package provisioning

import (
	"slices"
	"time"
)

// savingTime is how long a turn saves money up after the last machine was given back. If none follows, the
// rest is probably in machines that stay, such as warm ones, and the others would wait in vain.
const savingTime = 15 * time.Minute

// capTurn sets money aside for the next machine of a sized group. It is zero if none waits.
type capTurn struct {
	group      *nodeGroup
	price      money
	savesUntil instant // 0 once it only comes first if the unspent money is enough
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

// yieldsTurn reports whether a group has to leave the money of the turn alone. It saves up only if
// its own machines and the unspent money together could pay for the turn.
func (c *cluster) yieldsTurn(g *nodeGroup, unspent money) bool {
	turn := c.market.turn
	if turn.savesUntil != 0 {
		unspent += g.desired.market.spend
	}
	return turn.group != nil && turn.group != g && unspent >= turn.price && slices.Contains(c.config.sized, g.id)
}

// endSpending lets the next pass spend what this one has given back.
func (c *cluster) endSpending(at instant) {
	if c.market.freed > 0 {
		c.market.savesUntil = at.plus(savingTime)
	}
	c.market.freed, c.market.turn = 0, c.nextCapTurn(at)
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
			turn = capTurn{g, c.priceOf(g, a), c.market.savesUntil.ifAhead(at)}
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

//go:build proof

// This file is the Settle of the job system that names its agents. It follows that of slurm.Cloud, and so does
// what the scaler says even if that ends a job.

package judge

import (
	"context"
	"slices"
	"time"

	"github.com/swactor/provisioning/agents"
)

const (
	shortagePatience = time.Minute     // until a wanted name is handed back
	shortagePause    = 5 * time.Minute // for which the names stay closed then
)

// A move is what Settle does to a node.
type move string

const (
	leaves    move = ""
	closesIt  move = "closes"
	setsDown  move = "sets down"  // closes it, and requeues its job
	givesBack move = "gives back" // and powers it down
	reopens   move = "reopens"
)

// situation is what the move of a node depends on, besides the node.
type situation struct {
	agents.Supply
	now     time.Duration
	overdue map[*node]bool // wanted, and no machine has been coming for too long
	isShort bool           // the spare names would fare no better
}

func (c *namerClient) Settle(ctx context.Context, supply agents.Supply) error {
	c.takeTurn("settle " + string(c.systemClient.group))
	surveyed := c.surveyed // older than the supply
	s := c.situationOf(surveyed, supply)
	return c.call(ctx, " settle "+string(c.systemClient.group), func() error {
		c.noteSupply(supply)
		moves := make(map[*node]move)
		for _, n := range c.nodes {
			// A name that seems to have no holder may have got one since the supply.
			if _, held := supply.Holders[n.name]; held || supply.Final || s.move(n, c.view(n)) == s.move(n, surveyed[n]) {
				moves[n] = s.move(n, c.view(n))
			}
		}
		c.judgeMoves(moves, supply)
		for _, n := range c.nodes {
			c.apply(n, moves[n], s.isShort)
		}
		return nil
	})
}

func (c *namerClient) situationOf(surveyed map[*node]nodeState, supply agents.Supply) *situation {
	var unserved, blocked []*node
	for _, hasJob := range []bool{true, false} { // the order of Wanted
		for _, n := range c.nodes {
			switch fate, held := supply.Holders[n.name]; {
			case !surveyed[n].isWanted(), surveyed[n].hasJob != hasJob:
			case !held && supply.Shortage != "":
				unserved = append(unserved, n)
			case held && fate == agents.Lost:
				blocked = append(blocked, n)
			}
		}
	}
	unserved = unserved[min(supply.Coming, len(unserved)):]
	s, since := &situation{Supply: supply, now: c.now, overdue: map[*node]bool{}}, map[*node]time.Duration{}
	for _, n := range slices.Concat(unserved, blocked) {
		if since[n] = c.lackingSince[n]; since[n] == 0 {
			since[n] = c.now
		}
		s.overdue[n] = c.now-since[n] >= shortagePatience
	}
	c.lackingSince, s.isShort = since, slices.ContainsFunc(unserved, func(n *node) bool { return s.overdue[n] })
	for _, n := range unserved {
		s.overdue[n] = s.isShort
	}
	return s
}

func (s *situation) move(n *node, is nodeState) move {
	switch fate, held := s.Holders[n.name]; {
	case held && fate == agents.Alive:
	case held && fate == agents.Lost && is.power == up:
		if is.hasJob || is.closedBy != theScaler {
			return setsDown
		}
	case held && fate == agents.Gone && (is.power == up || is.power == starting && !is.hasJob):
		return givesBack
	case is.power == up && is.isOpen():
		return closesIt
	case is.power == up && !is.hasJob, is.isWanted() && (s.Final || s.overdue[n]):
		return givesBack
	case is.power == up, is.isWanted():
	case s.Final && is.isOpen(), !held && is.isSpare() && s.isShort:
		return closesIt
	case !held && is.power == off && !is.isOpen() && !s.Final && !s.isShort && s.now >= is.pausedUntil:
		return reopens
	}
	return leaves
}

func (c *namerClient) apply(n *node, m move, isShort bool) {
	switch m {
	case leaves:
		return
	case reopens:
		c.logf("%s is reopened", n.name)
		n.closedBy = nobody
		c.after(0, c.attendAll)
		return
	}
	if isShort && n.power != up {
		n.pausedUntil = c.now + shortagePause
	}
	c.closeNode(n, theScaler)
	n.closedBy = theScaler
	switch m {
	case setsDown:
		c.requeue(n)
	case givesBack:
		c.powerDown(n)
	}
}

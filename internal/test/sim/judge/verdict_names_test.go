//go:build proof

// This file says what the users of a job system that names its agents would not accept, and draws its stories.

package judge

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning/agents"
)

const (
	sharedName     offence = "names with two machines"
	needlessLoss   offence = "jobs requeued although their machine lives or is coming"
	closedInVain   offence = "agents closed although their machine stays"
	openWithoutEnd offence = "names left open for a group that has ended"
	emptyAdvice    offence = "advice to set what is set already"
)

func TestProp_NamedAgents(t *testing.T) {
	played := judge(t, namerStories, length{full: 500, short: 5})
	played.hasIncidents(oneIn(100), namerIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(30))
	played.hasCases(oneIn(20), "job that was bound to a name", "name with a second holder", "job handed back in a shortage",
		"job requeued from a lost machine", "survey of a former leader", "rollout that lacks a name")
}

// namerStories are those of failing agents, in a job system that names them.
var namerStories = rapid.Custom(func(t *rapid.T) story {
	s := agentStories.Draw(t, "failing agents")
	s.incidents = namerIncidents
	s.scheduler.drain, s.scheduler.lags = closes, false
	s.scheduler.names = &namesSetting{agentTimeout: oneOf[time.Duration](t, 5, 30) * time.Minute}
	s.pool.MaxUses, s.pool.JobsPerMachine, s.pool.Warm = 0, 1, min(s.pool.Warm, s.pool.Max)
	some := []incident{"good image", "burst"}
	for i, own := range []incidents{ownNamerIncidents, ownNamerIncidents, ownAgentIncidents, ownAgentIncidents} {
		names := slices.Sorted(maps.Keys(own))
		some = append(some, names[(rapid.IntRange(0, len(names)).Draw(t, "incident")+int(s.seed%1013)*(i+1))%len(names)])
	}
	s.drawSteps(t, slices.DeleteFunc(some, func(what incident) bool { return namerIncidents[what] == nil })...)
	return s
})

var ownNamerIncidents = incidents{
	"dismissed agent": (*world).dismissAgent,
	"broken agent":    onMachine((*world).breakAgent),

	"burst that is sold out":  func(w *world, s step) bool { return begin(soldOut)(w, s) && w.burst(s) },
	"rollout of a full group": (*world).rollOutWhenFull,
	"loss of a busy machine": func(w *world, s step) bool {
		busy := w.agentsThat(w.busy)
		return len(busy) > 0 && w.loseSilently(busy[s.pick%len(busy)], s)
	},
}

var namerIncidents = func() incidents {
	all := maps.Clone(agentIncidents)
	delete(all, "agents that linger") // they are single-use
	maps.Copy(all, ownNamerIncidents)
	return all
}()

// rollOutWhenFull submits more jobs than there are names, and sets a new image once they run.
func (w *world) rollOutWhenFull(step) bool {
	for range 4 * w.pool.Max {
		w.submit()
	}
	w.run(6 * time.Minute)
	w.newImage(w.groups[0], sound)
	return true
}

// rangeStanding is what the verdict needs to know about the names of a group.
type rangeStanding struct {
	endedAt time.Duration // the last instant of uptime at which the operator wanted to be rid of the group, or 0

	advisedAt time.Duration // in uptime; when the operator last followed the advice of the scaler, or 0
}

// nodeStanding is what the verdict needs to know about a name.
type nodeStanding struct {
	holder *machine // the last one that has got it
	isLent bool     // by the last supply of a leader

}

// judgeLoan judges the name that a machine has just got.
func (w *world) judgeLoan(m *machine, name string) {
	n := w.node(name)
	w.logf("%v is %s", m, n.name)
	if n.holder != nil {
		w.verdict.seen["name with a second holder"]++
	}
	if n.holder != nil && n.holder.isBilled() {
		w.charge(sharedName, "%v gets %s, which %v has", m, n.name, n.holder)
	}
	n.holder = m
}

func (c *namerClient) noteSupply(supply agents.Supply) {
	for _, n := range c.nodes {
		if _, held := supply.Holders[n.name]; c.caller.leads() {
			n.isLent = held
		}
	}
}

// judgeClosing judges a call that keeps jobs from an agent that is up. A name outlasts its machine, so a call that
// was meant for an earlier holder would hit this one.
func (c *namerClient) judgeClosing(does move, n *node) {
	m := c.agentOf(n)
	c.judgeCaller(string(does), c.system.registrations[n.name])
	if c.caller.leads() && n.isOpen() && c.isConnected(m) && !m.leaving && !c.operator.tearsDown && c.fit(m) {
		c.charge(closedInVain, "the scaler %s %s, which is %v", does, n.name, m)
	}
}

// judgeMoves judges what one Settle is about to do.
func (c *namerClient) judgeMoves(moves map[*node]move, supply agents.Supply) {
	g := c.world.group(c.systemClient.group)
	mayEnd := supply.Final && (c.hasEnded(g) || c.endedAt != 0 && c.recent(c.endedAt))
	var handedBack *node
	stayWanted := 0
	for _, n := range c.nodes {
		m, does := c.agentOf(n), moves[n]
		hasHolder := n.holder != nil && n.holder.connectedAt == 0 && c.isComing(n.holder)
		switch ends := does == setsDown || does == givesBack; {
		case does == leaves, does == reopens:
			if n.isWanted() && !hasHolder {
				stayWanted++
			}
		case m != nil && ends && c.busy(m):
			c.charge(needlessLoss, "Settle %s %s, where %v has a job; the supply is %+v", does, n.name, m, supply)
		case m != nil:
			if c.judgeClosing(does, n); ends && m.claims > 0 {
				c.verdict.seen["job requeued from a lost machine"]++
			}
		case n.bound == nil, mayEnd:
		case hasHolder, supply.Final, c.caller.deposed != nil:
			c.charge(needlessLoss, "Settle hands %s back from %s, whose last holder is %v; the supply is %+v", n.bound.id, n.name, n.holder, supply)
		default:
			if _, held := supply.Holders[n.name]; !held { // or no machine could have it
				handedBack = n
				c.verdict.seen["job handed back in a shortage"]++
			}
		}
	}
	// The supply is older than a machine that was rented during the call.
	coming := g.count(func(m *machine) bool {
		return m.agentName == "" && c.isComing(m) && m.answeredAt != 0 && c.now-m.answeredAt > time.Minute
	})
	if handedBack != nil && coming > stayWanted {
		c.charge(needlessLoss, "Settle hands %s back, although %d machines are coming for %d names; the supply is %+v", handedBack.bound.id, coming, stayWanted, supply)
	}
}

// isComing reports whether the library has no reason to doubt that the agent of a machine will connect.
func (w *world) isComing(m *machine) bool {
	return m.health == running && m.image.flaw == sound && !m.leaving && !m.stopped && !m.spent && !m.hangs && !m.retired &&
		m.silentAt == 0 && (m.readyAt != 0 || w.boots(m))
}

func (w *world) hasEnded(g *group) bool {
	return w.operator.tearsDown || g.farewell != "" || w.during(groupRemoved)
}

// watchRange is called once a minute.
func (w *world) watchRange(r *nameRange) {
	g := w.group(r.group)
	if w.hasEnded(g) {
		r.endedAt = w.uptime
	}
	w.heedScaler(r, g)
}

// namesRest reports whether each name without a machine can be bound to a job, unless its group has ended, and then none can.
func (w *world) namesRest() bool {
	isStuck := func(r *nameRange, n *node) bool {
		g := w.group(r.group)
		isFree := !g.hasLostScaler() && !slices.Contains(w.held, n.holder)
		return isFree && (n.isLent || n.isOpen() == w.hasEnded(g))
	}
	return !w.namesAgents() || w.nodeThat(isStuck) == nil
}

// heedScaler lets the operator follow the advice for a stand-in that finds no free name. The scaler gets some
// minutes to withdraw it.
func (w *world) heedScaler(r *nameRange, g *group) {
	if g != w.groups[0] || !w.serves() || r.advisedAt != 0 && w.uptime-r.advisedAt < 3*reactionTime {
		return
	}
	err := w.process.scalers[0].Stats().Err
	if err == nil || !strings.Contains(err.Error(), "set rollout.maxUnavailable") {
		return
	}
	w.logf("the operator reads: %v", err)
	switch r.advisedAt = w.uptime; {
	case g.spec.Rollout.MaxUnavailable == 0:
		w.verdict.seen["rollout that lacks a name"]++
		g.spec.Rollout.MaxUnavailable = 1
	case g.spec.Capacity.ReturnAfterSeconds > 0:
		g.spec.Capacity.ReturnAfterSeconds = 0
	default:
		w.charge(emptyAdvice, "%v", err)
	}
	w.reshaped(g)
}

// judgeNamesAtTheEnd looks for a name to which a job could be bound after the teardown.
func (w *world) judgeNamesAtTheEnd() {
	if n := w.nodeThat(func(r *nameRange, n *node) bool { return n.isOpen() && w.hasScaler(n.name) }); n != nil {
		w.charge(openWithoutEnd, "%s is open after the teardown", n.name)
	}
}

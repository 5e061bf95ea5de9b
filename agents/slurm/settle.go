// This file moves each node of a Cloud one step towards what the scaler has for it.
//
// All that has to last is in the reasons of the nodes, so the service or slurmctld may crash between any two
// calls (N4).

package slurm

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/agents"
)

// The reasons of a Cloud. Later releases have to know them, so they must not change.
const (
	scalerMark = "scaler: "
	keptMark   = "kept: "                         // before the words of an administrator, once the machine has gone
	pauseMark  = scalerMark + "no machine until " // before a time, a blank and the cause

	lostReason     = scalerMark + "its machine is lost"
	goneReason     = scalerMark + "its machine is gone"
	strangerReason = scalerMark + "no machine is known to be this node"
	finalReason    = scalerMark + "its group is removed"
)

// step is a change of a node. The zero value changes nothing.
type step struct {
	state, reason string // for scontrol update
	powerDown     bool   // afterwards
}

func closeNode(reason string) step { return step{state: "drain", reason: reason} }

// setDown requeues the jobs of a node. The words of an administrator stay, and so keep the node closed.
func setDown(n node, reason string) step {
	switch {
	case n.closedBy() == administrator:
		reason = keptMark + cmp.Or(strings.TrimPrefix(n.reason, keptMark), "closed")
	case strings.HasPrefix(n.reason, pauseMark):
		reason = n.reason
	}
	return step{state: "down", reason: reason}
}

// giveBack also takes the node back to POWERED_DOWN, from where it can be opened again.
func giveBack(n node, reason string) step {
	s := setDown(n, reason)
	s.powerDown = true
	return s
}

// reopen does not use state=resume. A powered-down node would gain NOT_RESPONDING by that, and would never get a
// job again after a restart of slurmctld.
var reopen = step{state: "idle"}

// settleMemory only saves calls or delays a step, so a restart may lose it.
type settleMemory struct {
	lackingSince map[string]time.Time // of the wanted nodes for which no machine is coming
	saved        map[string]string    // the nodes that slurmctld has stored as up, and when their slurmd began
}

// situation is what the step of a node depends on, besides the node.
type situation struct {
	agents.Supply
	now      time.Time
	overdue  map[string]bool // the wanted nodes that have waited for too long
	shortage string          // the reason with which they are handed back
	isShort  bool            // the spare nodes would fare no better
}

// Settle powers the nodes of destroyed machines down and opens them again, requeues the jobs of lost machines, and
// hands back the nodes for which no machine is coming.
func (c *Cloud) Settle(ctx context.Context, supply agents.Supply) error {
	c.settling.Lock()
	defer c.settling.Unlock()
	c.mu.Lock()
	surveyed := c.surveyed
	c.mu.Unlock()
	if surveyed == nil {
		return errors.New("slurm: the nodes cannot be updated until a survey has succeeded")
	}
	s := c.situationOf(surveyed, supply, time.Now())
	steps := s.steps(surveyed)
	// A step needs a fresh list, because a job or an administrator may have come since the survey. So does the
	// last word about a machine, whose slurmd may have registered just before its end.
	if len(steps) > 0 || supply.Final || slices.Contains(slices.Collect(maps.Values(supply.Holders)), agents.Gone) {
		fresh, _, err := c.read(ctx, withNodes)
		if err != nil {
			return err
		}
		earlier := steps
		steps = s.steps(fresh)
		// The fresh list is newer than the supply, so a node that seems to have no holder may just have got one. The
		// survey is at most a moment newer, which is too short for a machine to get a name and to register.
		maps.DeleteFunc(steps, func(name string, next step) bool {
			_, held := supply.Holders[name]
			return !held && !supply.Final && next != earlier[name]
		})
	}
	if err := c.apply(ctx, steps); err != nil {
		return err
	}
	return c.save(ctx, surveyed, supply)
}

// situationOf finds out which nodes have waited for a machine in vain.
func (c *Cloud) situationOf(nodes cluster, supply agents.Supply, now time.Time) *situation {
	var unserved, blocked []string
	refusal := ""
	for _, name := range c.names {
		fate, held := supply.Holders[name]
		switch n := nodes[name]; {
		case held && n.is("INVALID_REG") && n.closedBy() == slurmItself:
			refusal = n.reason
		case !n.isWanted():
		case !held && supply.Shortage != "":
			unserved = append(unserved, name)
		case held && fate == agents.Lost: // its machine is kept for inspection, or cannot be destroyed
			blocked = append(blocked, name)
		}
	}
	nodes.sortByUrgency(unserved)
	unserved = unserved[min(supply.Coming, len(unserved)):]

	s := &situation{Supply: supply, now: now, overdue: make(map[string]bool)}
	since := make(map[string]time.Time)
	for _, name := range slices.Concat(unserved, blocked) {
		since[name] = cmp.Or(c.memory.lackingSince[name], now)
		s.overdue[name] = now.Sub(since[name]) >= c.config.Patience
	}
	c.memory.lackingSince = since
	if s.isShort = slices.ContainsFunc(unserved, func(name string) bool { return s.overdue[name] }); s.isShort {
		for _, name := range unserved {
			s.overdue[name] = true
		}
	}
	// If Slurm has refused a machine, for example as too small, it would refuse the next one too.
	s.isShort = s.isShort || refusal != ""
	s.shortage = pauseMark + now.Add(c.config.Pause).UTC().Format(time.RFC3339) + " (" + cmp.Or(refusal, supply.Shortage, "failing") + ")"
	return s
}

func (s *situation) steps(nodes cluster) map[string]step {
	steps := make(map[string]step)
	for name, n := range nodes {
		var next step
		if fate, held := s.Holders[name]; held {
			next = s.stepWithHolder(name, n, fate)
		} else {
			next = s.stepWithout(name, n)
		}
		if next != (step{}) {
			steps[name] = next
		}
	}
	return steps
}

func (s *situation) stepWithHolder(name string, n node, fate agents.Fate) step {
	hadMachine := n.isUp() || n.started // slurmctld may have forgotten in a crash that it was up
	reason := goneReason
	switch {
	case n.is("INVALID_REG") && s.isShort:
		reason = s.shortage
	case fate == agents.Lost:
		reason = lostReason
	}
	switch {
	case fate == agents.Alive:
	case fate == agents.Gone && hadMachine:
		return giveBack(n, reason)
	case hadMachine && (!n.is("DOWN") || n.closedBy() == slurmItself): // ReturnToService could end Slurm's own DOWN
		return setDown(n, reason)
	case hadMachine:
	case fate == agents.Gone && n.is("POWERING_UP") && !n.awaited && n.is("IDLE"): // or it would rent a machine for no job
		return giveBack(n, reason)
	case s.Final:
		return s.stepWithout(name, n)
	case n.isWanted() && s.overdue[name] && !n.pinned:
		return giveBack(n, reason)
	}
	return step{} // a node that powers up waits for the next machine, so its job is not even requeued
}

func (s *situation) stepWithout(name string, n node) step {
	byAdministrator := n.closedBy() == administrator
	switch {
	case n.isUp() && n.is("POWER_DOWN"): // Slurm is about to act
	case n.isUp() && n.isOpen():
		return closeNode(strangerReason)
	case n.isUp() && !n.hasJob() && (n.is("DOWN") || !byAdministrator):
		return giveBack(n, goneReason)
	case n.isUp(), n.started:
	case n.is("POWERING_UP") && n.is("POWER_DOWN") && n.is("IDLE") && !n.awaited:
		// Slurm obeys an administrator's power_down only after the boot, for which it would wait until ResumeTimeout.
		return step{state: "power_down_force"}
	case byAdministrator && !n.isWanted():
	case n.isWanted() && s.Final:
		return giveBack(n, finalReason)
	case n.isWanted() && s.overdue[name] && !n.pinned: // N3
		return giveBack(n, s.shortage)
	case n.isWanted():
	case n.is("POWERING_UP") && !n.isOpen() && !n.is("POWER_DOWN"): // it has got a job just before it was closed
		return giveBack(n, goneReason)
	case s.Final && n.isOpen():
		return closeNode(finalReason)
	case s.Final:
	case n.isSpare() && n.is("NOT_RESPONDING"): // somebody has resumed it; see reopen
		return step{powerDown: true}
	case n.isSpare() && s.isShort: // or Slurm would try one node after the other before it turns to another type
		return closeNode(s.shortage)
	case n.is("POWERED_DOWN") && !n.isOpen() && !s.isShort && !n.pausesAt(s.now):
		return reopen
	}
	return step{}
}

// pausesAt reports whether a node was closed in a shortage whose pause is not over.
func (n node) pausesAt(now time.Time) bool {
	rest, pauses := strings.CutPrefix(n.reason, pauseMark)
	text, _, _ := strings.Cut(rest, " ")
	until, err := time.Parse(time.RFC3339, text)
	return pauses && err == nil && now.Before(until)
}

// apply makes one call for each kind of step. It closes nodes first, so that the requeued jobs find them closed.
func (c *Cloud) apply(ctx context.Context, steps map[string]step) error {
	var kinds []step
	var poweredDown []string
	names := make(map[step][]string)
	for _, name := range c.names {
		kind := steps[name]
		if kind.powerDown {
			poweredDown, kind.powerDown = append(poweredDown, name), false
		}
		if kind.state == "" {
			continue
		}
		if names[kind] == nil {
			kinds = append(kinds, kind)
		}
		names[kind] = append(names[kind], name)
	}
	order := []string{"drain", "down", "idle"}
	slices.SortStableFunc(kinds, func(a, b step) int { return slices.Index(order, a.state) - slices.Index(order, b.state) })
	for _, kind := range kinds {
		settings := []string{"state=" + kind.state}
		if kind.reason != "" {
			settings = append(settings, "reason="+kind.reason)
		}
		if err := update(ctx, names[kind], settings...); err != nil {
			return err
		}
	}
	return update(ctx, poweredDown, "state=power_down")
}

// save makes slurmctld store its nodes after one has come up, by an update that changes nothing. By itself it
// does so only every five minutes, and after a crash in that time the node would be powering up again.
func (c *Cloud) save(ctx context.Context, nodes cluster, supply agents.Supply) error {
	up, newest := make(map[string]string), ""
	for _, name := range c.names {
		if fate, held := supply.Holders[name]; held && fate == agents.Alive && nodes[name].isUp() {
			if up[name] = nodes[name].fields["SlurmdStartTime"]; up[name] != c.memory.saved[name] {
				newest = name
			}
		}
	}
	if newest != "" {
		if err := update(ctx, []string{newest}, "nodeaddr="+nodes[newest].fields["NodeAddr"]); err != nil {
			return err
		}
	}
	c.memory.saved = up
	return nil
}

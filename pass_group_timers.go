// This file wakes a group for a deadline that belongs to none of its nodes, such as its next probe.

package provisioning

import (
	"cmp"
	"slices"
)

// groupTimers holds the next deadline of each group that has one. Only groups in trouble do.
type groupTimers struct{ deadlines map[*nodeGroup]instant }

// update sets the deadline of g from its rolloutState.
func (t *groupTimers) update(g *nodeGroup, now instant) {
	state := &g.rolloutState
	var at instant
	if state.leeway != (leeway{}) || state.shortage != (shortage{}) {
		at = firstAhead(now, state.leeway.probeAt, g.resumesAt(), state.shortage.haltsAt())
	}
	switch {
	case at == 0:
		delete(t.deadlines, g)
	case t.deadlines == nil:
		t.deadlines = map[*nodeGroup]instant{g: at}
	default:
		t.deadlines[g] = at
	}
}

// next returns the earliest deadline, or 0.
func (t *groupTimers) next() (first instant) {
	if len(t.deadlines) == 0 { // Even an empty map takes long to range over.
		return 0
	}
	for _, at := range t.deadlines {
		first = earliest(first, at)
	}
	return first
}

// wakeDueGroups has the rollouts and the brakes of the groups looked at whose deadline has come.
func (c *cluster) wakeDueGroups(now instant) {
	if !c.groupTimers.next().Due(now) {
		return
	}
	var due []*nodeGroup
	for g, at := range c.groupTimers.deadlines {
		if at.Due(now) {
			due = append(due, g)
		}
	}
	slices.SortFunc(due, func(a, b *nodeGroup) int { return cmp.Compare(a.sortIndex, b.sortIndex) })
	for _, g := range due {
		c.rollouts.markDirty(g)
		c.brakes.markDirty(g)
	}
}

// This file has the working copy of a group in which a batch is put together.

package permit

import "github.com/swactor/provisioning/internal/supervise/program"

// reading is a group with the state of each slot.
type reading struct {
	*Group
	entries  []entry
	isProven bool
}

type entry struct {
	*Slot
	position int
	state    State
	restarts bool // it has used its permit for the wanted release, or is in the batch
	wasDown  bool // before that restart
}

func (g *Group) read() *reading {
	r := &reading{Group: g, entries: make([]entry, len(g.Slots)), isProven: g.isProven()}
	for i := range g.Slots {
		s := &g.Slots[i]
		r.entries[i] = entry{Slot: s, position: i, state: g.StateOf(s), restarts: g.hasUsedPermit(s), wasDown: s.Permit.WasDown}
	}
	return r
}

// isInBatch reports whether an earlier reconcile has chosen a slot.
func (r *reading) isInBatch(e *entry) bool { return e.Permit.Release == r.Release }

// rank orders the slots of one state. The first is known to be faulty. Then come those with a permit, so that
// a batch does not change at each reconcile.
func (e *entry) rank() int {
	switch {
	case e.FailsAlone:
		return 0
	case e.Permit != program.Permit{}:
		return 1
	}
	return 2
}

// keepsPlaceWhileFetching reports whether working slots wait for the download of this one, which is the cheaper canary. That
// ends once it is sick, because whatever ails it may also keep it from fetching.
func (e *entry) keepsPlaceWhileFetching() bool {
	isDown := e.state <= Down || e.hasPermit() && e.state != Ready
	return e.Fetch == Fetching && isDown && e.Health != Sick
}

func (e *entry) waitsIf(holds bool, why Reason) Wait {
	if holds {
		return Wait{why, e.position}
	}
	return Wait{}
}

// awaitAny lets e wait for the first other slot that holds it up.
func (r *reading) awaitAny(e *entry, why Reason, holdsUp func(*entry) bool) Wait {
	for i := range r.entries {
		if other := &r.entries[i]; other != e && holdsUp(other) {
			return Wait{why, i}
		}
	}
	return Wait{}
}

func (r *reading) countOthers(e *entry, counts func(*entry) bool) (n int) {
	for i := range r.entries {
		if other := &r.entries[i]; other != e && counts(other) {
			n++
		}
	}
	return n
}

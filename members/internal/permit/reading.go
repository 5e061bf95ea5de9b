// This file has the working copy of a group in which a batch is put together.
//
// Whether a slot may restart depends on the slots that were chosen before it, but nothing is granted until the batch is
// complete. So Next notes its choices in a reading, where the rules see them, and leaves the Group as it is.

package permit

import "github.com/swactor/provisioning/internal/supervise/program"

// reading is a group with the state of each slot.
type reading struct {
	*Group
	entries  []entry
	isProven bool
}

// entry is a slot in a reading.
type entry struct {
	*Slot
	position int
	state    State
	restarts bool // it has used its permit for the wanted release, or is in the batch
	wasDown  bool // it was down before that restart
}

// read returns a reading of g in which only the used permits count as restarts.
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

// These ranks order the slots of one state in the queue, the lowest first.
const (
	rankFaulty    = iota // it is known to be faulty
	rankPermitted        // it has a permit, and goes ahead so that a batch does not change at each reconcile
	rankOther
)

func (e *entry) rank() int {
	switch {
	case e.FailsAlone:
		return rankFaulty
	case e.Permit != program.Permit{}:
		return rankPermitted
	}
	return rankOther
}

// keepsPlaceWhileFetching reports whether working slots wait for the download of this one, which is the cheaper canary. That
// ends once it is sick, because whatever ails it may also keep it from fetching.
func (e *entry) keepsPlaceWhileFetching() bool {
	isDown := e.state <= Down || e.hasPermit() && e.state != Ready
	return e.Fetch == Fetching && isDown && e.Health != Sick
}

// waitsIf returns a Wait about e itself if the condition holds, and the zero Wait otherwise.
func (e *entry) waitsIf(holds bool, why Reason) Wait {
	if holds {
		return Wait{why, e.position}
	}
	return Wait{}
}

// awaitAny returns a Wait about the first other slot that holds e up, or the zero Wait if none does.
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

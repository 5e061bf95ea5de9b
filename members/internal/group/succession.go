// This file passes a view on to the next tenant of its group, which may have other settings.
//
// Without that, each change of the settings would lose all that the machines have reported. The new view takes the state of the
// old one in TakeOver, and Resume then accounts for the time in which neither has listened.

package group

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// HasProgramOf reports whether two views have the same program, or none.
func (v *View) HasProgramOf(other *View) bool {
	if v.Own == nil || other.Own == nil {
		return v.Own == other.Own
	}
	return v.Own.Digest == other.Own.Digest
}

// TakeOver moves all that the old view, was, knows into v. The old view is left with copies of its machines, because a call may
// still be using it.
func (v *View) TakeOver(was *View) {
	v.facts = was.facts
	v.Program = was.Program.Clone()
	if v.Own == nil {
		v.programFacts = programFacts{Neighbors: was.Neighbors}
	}

	// These belong to v now.
	was.Machines = nil
	was.ByKey = make(map[provisioning.ExternalKey]*machine.Machine)
	was.Orphans = nil
	was.Forgotten = nil
	for _, m := range v.Machines {
		copied := new(*m) // The copy is made before AwaitProgram changes m.
		was.Machines = append(was.Machines, copied)
		was.ByKey[m.Key] = copied
		if !v.HasProgramOf(was) {
			m.AwaitProgram()
		}
	}
}

// Resume puts a view back to work after TakeOver, once reports arrive again. stored is the memo in the store, and gap is for how
// long nobody has listened.
func (v *View) Resume(stored Memo, gap time.Duration, hasNewController bool) {
	v.IsStored = v.IsStored && v.Stored.Equal(stored) // This needs the old v.Stored, so it comes first.
	v.Stored = stored
	v.resumedAt = v.Now
	for _, m := range v.Machines {
		m.Contact.Resume(gap, hasNewController)
	}
	if gap >= machine.ReportInterval { // A machine may seem silent only because of the gap.
		v.ListenAnew()
	}
}

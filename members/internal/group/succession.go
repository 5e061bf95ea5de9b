// This file passes a view on to the next tenant of its group, which may have other settings.

package group

import (
	"slices"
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

// TakeOver takes all that another view knows. That one is left with copies, because a call may still be using it.
func (v *View) TakeOver(was *View) {
	v.facts = was.facts
	v.Program, v.platforms = was.Program.Clone(), slices.Clone(was.platforms)
	if v.Own == nil {
		v.programFacts = programFacts{Neighbors: was.Neighbors}
	}
	was.Machines, was.ByKey, was.Orphans, was.Forgotten = nil, make(map[provisioning.ExternalKey]*machine.Machine), nil, nil
	for _, m := range v.Machines {
		same := new(*m)
		was.Machines, was.ByKey[m.Key] = append(was.Machines, same), same
		if !v.HasProgramOf(was) {
			m.AwaitProgram()
		}
	}
}

// Resume follows TakeOver once reports arrive again. stored is the memo in the store, and gap is for how long nobody has listened.
func (v *View) Resume(stored Memo, gap time.Duration, hasNewController bool) {
	v.Stored, v.IsStored, v.resumedAt = stored, v.IsStored && v.Stored.Equal(stored), v.Now
	for _, m := range v.Machines {
		m.Contact.Resume(gap, hasNewController)
	}
	if gap >= machine.ReportInterval { // a machine may seem silent only because of that
		v.ListenAnew()
	}
}

// This file lets the wanted program replace those that a restored store does not know (M20).
//
// ConfirmProgram covers the programs that machines have reported. ConfirmAllPrograms also covers the machines that report
// later, but must never cover a program that is deployed later. The next process cannot tell a restart from the restore of a
// snapshot, so it goes by the revision with which a machine has started its command. Hooks have no revision. So if a machine
// differs only in its hooks and is first heard by another process, it still holds its group.

package group

import (
	"slices"

	"github.com/swactor/provisioning/members/internal/machine"
)

// maxKnown keeps the memo small while programs are confirmed without a person, whatever the machines report.
const maxKnown = 256

// ConfirmProgram lets the wanted program replace the unknown ones that machines have reported, on the word of a person. It
// does nothing if there are none.
func (v *View) ConfirmProgram() {
	if p := &v.Program; v.HasUnknownProgram() {
		v.beginChange()
		p.Known = append(p.Known, p.Unknown...)
		p.Unknown = nil

		// The programs that were good may be older than the data, so no machine may fall back to them.
		p.Good = nil
		p.Previous = ""
	}
}

// ConfirmAllPrograms is ConfirmProgram for all programs that the machines have now, also if they report them only later.
func (v *View) ConfirmAllPrograms() {
	v.ConfirmProgram()
	v.confirmsAll = true

	// An unheard machine may have any revision that the store has lost. The time in seconds is above all of those.
	p := &v.Program
	p.Revision = max(p.Revision+1, v.Wall.Unix())
	p.Confirmed = p.Revision
}

// applyConfirmation confirms the unknown programs if ConfirmAllPrograms covers them. They all come from the report r.
func (v *View) applyConfirmation(r *machine.Report) {
	switch p, command := &v.Program, r.Release.RunDigest; {
	case len(p.Known) >= maxKnown:
	case v.confirmsAll: // This process has had the store ever since, so no machine can have a later program.
		v.ConfirmProgram()
	case r.Revision < p.Confirmed && slices.Contains(p.Unknown, command):
		// The machine may have fetched the hooks of a later program. They stay unknown, so that other machines with them hold the group.
		p.Unknown = []string{command}
		p.Superseded = append(p.Superseded, command)
		v.ConfirmProgram()
	}
}

// excusesHooks reports whether a machine still runs a command that was confirmed by its revision, so that its hooks do not matter.
func (v *View) excusesHooks(r *machine.Report) bool {
	return r.Revision < v.Program.Confirmed && slices.Contains(v.Program.Superseded, r.Release.RunDigest)
}

// This file names the reason for which a quorum calls a person. The reason chooses the remedies.

package quorum

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/reasons"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// reasonOfSilence is for a machine that does not report.
func reasonOfSilence(m *machine.Machine) reasons.Reason {
	switch {
	case m.Doubt.IsMissing(&m.Leave):
		return reasons.MembersMissing
	case m.Adopted && !m.Contact.IsHeard() && !m.SeemsOff():
		return reasons.MembersUnheard
	}
	return reasons.MembersOff
}

// reasonOfOutage chooses the trouble that is easiest to mend. The members that report may fail only for lack of the others.
func reasonOfOutage(silent []*machine.Machine) reasons.Reason {
	for _, r := range []reasons.Reason{reasons.MembersUnheard, reasons.MembersOff, reasons.MembersMissing} {
		if slices.ContainsFunc(silent, func(m *machine.Machine) bool { return reasonOfSilence(m) == r }) {
			return r
		}
	}
	return reasons.MembersFail
}

// reasonToStay returns "" for a member that goes on by itself.
func (q *Quorum) reasonToStay(m *machine.Machine, s stay) reasons.Reason {
	switch {
	case s == stay{why: group.WhyPaused} && m.Passes(q.Now):
		return reasons.Paused
	case !s.needsPerson:
		return ""
	case q.IsRetained:
		return reasons.DataRetained
	case q.SparesNone() && m.Passes(q.Now):
		return reasons.NoSpareMember
	case s == q.whyAwaitHandover(m):
		return reasons.NeedsReboot
	case m.Scripted && !m.Reports(q.Now):
		return reasonOfSilence(m)
	case q.SparesNone() || !q.owesHandover(m):
		return reasons.MembersFail
	case m.Scripted && m.Report.Handover == machine.HandoverUnknown:
		return reasons.NeedsReboot
	}
	return reasons.HandoverFails
}

// reasonToKeep is for a machine that is not among the members.
func (q *Quorum) reasonToKeep(key provisioning.ExternalKey) reasons.Reason {
	switch {
	case q.IsRetained:
		return reasons.DataRetained
	case slices.Contains(q.Orphans, key):
		return reasons.ForgottenMachine
	}
	return reasons.MembersOff
}

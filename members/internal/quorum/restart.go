// This file lets the members of a quorum restart one at a time when a needed group has moved (M3).
//
// The script decides whether its command has lost all addresses of a group, and restarts it at the order run. The
// keeper cannot know that, because it may not have seen the start. So after each change of the addresses, a working
// member gets the order wait, and in its turn a permit: one answer with the order run. That answer has a version of its
// own, so the next report shows whether it has arrived. This also works with the script of an earlier release.

package quorum

import (
	"fmt"

	"github.com/swactor/provisioning/members/internal/machine"
)

// mayBeStranded reports whether the order run may restart the command of a member of a quorum.
func (q *Quorum) mayBeStranded(m *machine.Machine) bool {
	return m.Command.Runs() && !m.Changes && m.Listing.RanWith() != q.List.Needed
}

// whyNotRestart says why such a member has to keep running, or returns "". A member that does not work cannot be missed.
func (q *Quorum) whyNotRestart(m *machine.Machine) string {
	if !m.Report.Served || m.Health.IsFailing() {
		return ""
	}
	if holder := q.TurnHolder(); holder != nil && holder != m {
		return fmt.Sprintf("it is the turn of %s to leave", holder.Key.Node)
	}
	return q.censusWithout(m, true).flaw // until they have applied the list, a member that is gone still counts for the majority
}

// awaitsRestart reports whether this process has seen the addresses change, and the member may not act on that yet.
func (q *Quorum) awaitsRestart(m *machine.Machine) bool {
	return m.Listing.RanWith() != "" && q.mayBeStranded(m) && q.whyNotRestart(m) != ""
}

// GateRestart returns the order and the version of the list for a machine that is to run.
func (q *Quorum) GateRestart(m *machine.Machine) (machine.Order, string) {
	m.Listing.ConfirmPermit(m.Report.Have)
	switch {
	case q.WithholdsList(): // a command that starts now gets the addresses of an earlier list
		if m.Listing.RunWith(""); q.mayBeStranded(m) {
			return machine.OrderWait, m.Report.Have
		}
		return machine.OrderRun, m.Report.Have
	case !q.mayBeStranded(m):
		m.Listing.RunWith(q.List.Needed)
		return machine.OrderRun, q.List.Version
	case q.whyNotRestart(m) != "":
		return machine.OrderWait, q.List.Version
	}
	version := q.List.Version + "-restart"
	m.Listing.Permit(version, q.List.Needed)
	m.Command.AllowRestart()
	return machine.OrderRun, version
}

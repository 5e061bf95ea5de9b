// This file lets the members of a quorum restart one at a time when a needed group has moved (M3).
//
// The script decides whether its command has lost all addresses of a group, and restarts it at the order run. The
// keeper cannot know that, because it may not have seen the start. So after each change of the addresses, a working
// member gets the order wait, and in its turn a permit: one answer with the order run. That answer has a version of its
// own, so the next report shows whether it has arrived. This also works with the script of an earlier release.

package quorum

import (
	"slices"

	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// mayBeStranded reports whether the order run may restart the command of a member of a quorum.
func (q *Quorum) mayBeStranded(m *machine.Machine) bool {
	return m.Command.Runs() && !m.Changes && m.Listing.RanWith() != q.List.Needed
}

// whyNotRestart says why such a member has to keep running, or returns "". A member that has never served cannot be missed.
func (q *Quorum) whyNotRestart(m *machine.Machine) string {
	if !m.Report.Served {
		return ""
	}
	g := permit.Group{Change: permit.NewAddresses, Release: "addresses", IsQuorum: true, Budget: 1}
	for _, member := range q.Machines {
		s := q.SlotOf(member)
		if q.isRestarting(member) {
			s.Permit.Release = g.Release
		}
		g.Slots = append(g.Slots, s)
	}
	g.Slots = append(g.Slots, make([]permit.Slot, q.Vacant)...)
	return q.DescribeWait(g.Ask(slices.Index(q.Machines, m)))
}

// isRestarting reports whether a member is down for new addresses or for a deploy, and has yet to use its time to start.
func (q *Quorum) isRestarting(m *machine.Machine) bool {
	if q.Memo.Restart.Attempt == m.Attempt() {
		return !q.hasRestarted(m)
	}
	hasHadItsTime := q.IsSick(m) || m.Program.Track().Crashes > 0 || !m.Reports(q.Now)
	return (m.Report.Stopped || m.Program.Switches()) && m.Report.Served && !hasHadItsTime
}

// hasRestarted reports whether the permit of a member for new addresses is over. Its check may be broken, or may need
// the other members to restart too, so the time is limited.
func (q *Quorum) hasRestarted(m *machine.Machine) bool {
	works := m.Passes(q.Now) && !m.Command.MayRestart()
	return works || q.Now.Since(q.Memo.Restart.GrantedAt) >= group.SickTime
}

// reviewRestart passes the permit for new addresses on among the members that fail their checks. Their health cannot show a
// new process which of them is starting, so that permit is stored before it is used.
func (q *Quorum) reviewRestart() {
	isHolder := func(m *machine.Machine) bool { return m.Attempt() == q.Memo.Restart.Attempt && !q.hasRestarted(m) }
	if slices.ContainsFunc(q.Machines, isHolder) {
		return
	}
	q.Memo.Restart = group.AddressPermit{}
	for _, m := range q.Machines {
		if q.needsStoredPermit(m) && q.mayBeStranded(m) && q.whyNotRestart(m) == "" {
			q.Memo.Restart = group.AddressPermit{Attempt: m.Attempt(), GrantedAt: q.Now}
			return
		}
	}
}

func (q *Quorum) needsStoredPermit(m *machine.Machine) bool {
	return m.Report.Served && m.Reports(q.Now) && m.Program.Track().Unwell.HasRun(group.FailingTime, q.Now)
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
	case q.whyNotRestart(m) != "", q.needsStoredPermit(m) && q.Stored.Restart.Attempt != m.Attempt():
		return machine.OrderWait, q.List.Version
	}
	version := q.List.Version + "-restart"
	if hasSeenChange := m.Listing.RanWith() != ""; hasSeenChange && m.Report.Served {
		q.Memo.Restart = group.AddressPermit{Attempt: m.Attempt(), GrantedAt: q.Now}
	}
	m.Listing.Permit(version, q.List.Needed)
	m.Command.AllowRestart()
	return machine.OrderRun, version
}

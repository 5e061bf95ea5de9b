// This file lets the members of a quorum restart one at a time when a needed group has moved (M3).
//
// A command is stranded if it has lost all addresses of a needed group. The script decides that, and restarts the command at
// the order run. The keeper cannot know it, because it may not have seen the start. If all members got that order at once, the
// database could go down. So after each change of the addresses, a working member gets the order wait, and when it is next, a
// permit: one answer with the order run. That answer has a version of its own, so the next report shows whether it has
// arrived. This also works with the script of an earlier release. GateRestart gives these orders.
//
// Members that are down without the group restart together. If their check needs a majority, as that of etcd does, the
// first could not pass alone, and each would use up its time to start while the database is down. But a member whose check
// fails for another reason may still vote, so this file also keeps the evidence of why a check fails.

package quorum

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// mayBeStranded reports whether the command of a member may run with outdated addresses of the needed groups, so that the order
// run may restart it.
func (q *Quorum) mayBeStranded(m *machine.Machine) bool {
	return m.Command.Runs() && !m.Changes && m.Listing.RanWith() != q.List.Needed
}

// failsFor reports whether a member that has served has been failing its checks for that long. The time in which a needed
// group is down does not count.
func (q *Quorum) failsFor(m *machine.Machine, d time.Duration) bool {
	return m.Report.Served && m.Reports(q.Now) && m.Program.Track().Unwell.HasRun(d, q.Now)
}

// noteFailedFirst remembers the members that fail although they have the present addresses, until they pass a check. The
// silence of a lost head shows well within SilentAfter, so the failures that it causes are not among them.
func (q *Quorum) noteFailedFirst() {
	var failed []provisioning.NodeAttemptID
	for _, m := range q.Machines {
		begins := q.List.Needed != "" && !q.mayBeStranded(m) && q.failsFor(m, machine.SilentAfter)
		if begins || q.hasFailedFirst(m) && !m.Passes(q.Now) {
			failed = append(failed, m.Attempt())
		}
	}
	q.Memo.FailedFirst = failed
}

func (q *Quorum) hasFailedFirst(m *machine.Machine) bool {
	return slices.Contains(q.Memo.FailedFirst, m.Attempt())
}

// noteOutlivedNeed records whether all members work without a needed group that is down. If their check asks for all members,
// it fails on the others as soon as the first restarts, and that must not make them follow at once.
func (q *Quorum) noteOutlivedNeed() {
	q.needDown.Set(q.NeedIsDown, q.Now)
	if q.needDown.HasRun(machine.SilentAfter, q.Now) {
		q.outlivedNeed = !slices.ContainsFunc(q.Machines, func(m *machine.Machine) bool { return !m.Passes(q.Now) })
	} else if !slices.ContainsFunc(q.Machines, q.mayBeStranded) {
		q.outlivedNeed = false
	}
}

// isDownWithoutNeed reports whether a member that may be stranded fails its checks, and nothing else explains that.
func (q *Quorum) isDownWithoutNeed(m *machine.Machine) bool {
	return q.failsFor(m, group.FailingTime) && !q.hasFailedFirst(m) && !q.outlivedNeed
}

// whyNotRestart says why a member that may be stranded has to keep running, or returns "". A member that has never served,
// or that is down, cannot be missed.
func (q *Quorum) whyNotRestart(m *machine.Machine) string {
	if !m.Report.Served || q.isDownWithoutNeed(m) {
		return ""
	}
	if q.IsRetained && len(q.Machines) < 3 { // without slots, it cannot tell whether it has always been so small
		return "the group is missing from the desired state, and cannot spare a member"
	}

	// Package permit has the rules for restarts, so describe the group to it as if the addresses were a deploy.
	g := permit.Group{Change: permit.NewAddresses, Release: "addresses", IsQuorum: true, Budget: 1}
	for _, member := range q.Machines {
		s := q.SlotOf(member)
		if q.isRestarting(member) {
			s.Permit.Release = g.Release
		}
		g.Slots = append(g.Slots, s)
	}
	g.Slots = append(g.Slots, make([]permit.Slot, q.Vacant)...)
	return q.CauseOf(g.Ask(slices.Index(q.Machines, m))).Detail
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

// needsStoredPermit reports whether a member fails its checks but may still vote, so that it restarts only with the permit of
// reviewRestart.
func (q *Quorum) needsStoredPermit(m *machine.Machine) bool {
	return q.failsFor(m, group.FailingTime) && !q.isDownWithoutNeed(m)
}

// awaitsRestart reports whether this process has seen the addresses change, and the member may not act on that yet.
func (q *Quorum) awaitsRestart(m *machine.Machine) bool {
	return m.Listing.RanWith() != "" && q.mayBeStranded(m) && q.whyNotRestart(m) != ""
}

// GateRestart returns the order and the version of the list for a machine that is to run. A member that may be stranded gets
// the order wait until it may restart. It then gets its permit, which GateRestart records.
func (q *Quorum) GateRestart(m *machine.Machine) (machine.Order, string) {
	m.Listing.ConfirmPermit(m.Report.Have) // first, because a permit that has arrived changes mayBeStranded
	switch {
	case q.WithholdsList(): // a command that starts now gets the addresses of an earlier list
		m.Listing.RunWith("") // before mayBeStranded, which reads it
		if q.mayBeStranded(m) {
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

// This file waits for the members that the store has forgotten, and has the controller take them back (M16).
//
// After a restore, our list of members may lack a machine that is in fact a member. A change command that got this list would
// remove it from the database. So while such a machine is expected back, expectReturns withholds the list. Corrections tells
// the controller which machines to take back, as adopt.go decides.

package quorum

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// expectReturns withholds the list for that long, because it may lack a member.
func (q *Quorum) expectReturns(within time.Duration) { q.ReturnsUntil = q.Now + clock.Instant(within) }

// ExpectOrphans withholds the list while a forgotten machine is expected back. If no member has served, it also counts the
// forgotten machines as orphans before the provider's lists have confirmed them. adoptable has the machines that could return
// now.
func (q *Quorum) ExpectOrphans(adoptable []provisioning.ExternalKey) {
	// After another restart, a forgotten machine can be taken back only once it is an orphan. The lists must not lose it before that.
	forgotten := q.Records.ForgottenKeys()
	isExpected := func(key provisioning.ExternalKey) bool { return group.Of(key.Node) == q.ID && q.IsExpectedBack(key) }

	// With switchover, a standby takes a list without its upstream for the order to become the primary (M22).
	mayLackPrimary := q.Switchover && (len(q.Orphans) > 0 || slices.ContainsFunc(forgotten, q.IsForgotten))
	awaitsSlots := q.Slots == 0 && len(q.Orphans) > 0 // they can return only once the group is back in the shape
	if mayLackPrimary || awaitsSlots || slices.ContainsFunc(slices.Concat(adoptable, forgotten), isExpected) {
		q.expectReturns(machine.ReportInterval) // it may return between the two readings of a look
	}

	// The process that has found the store to be old may have had no slot for these machines. Without a member that
	// has served, a new one would begin a second database beside them.
	q.Unconfirmed = nil
	if slices.ContainsFunc(q.Machines, (*machine.Machine).HasServed) {
		return
	}
	for _, key := range forgotten {
		if !slices.Contains(q.Orphans, key) {
			q.AddOrphan(key)
			q.Unconfirmed = append(q.Unconfirmed, key)
		}
	}
}

// Corrections returns the observations that put forgotten machines into their slots, and those that make the controller forget
// the members that have left since its store was backed up (M23).
func (q *Quorum) Corrections() []provisioning.Observation {
	all := q.adoptions()
	for _, m := range q.Dismissed() {
		all = append(all, provisioning.Observation{Kind: core.Forget, Node: m.Key.Node, Attempt: m.Attempt(),
			Reason: "the provider does not list it, and the other members say that it has left"})
	}
	return all
}

// adoptions returns an observation for each forgotten machine that goes back into its slot now. None does while a slot is
// contested.
func (q *Quorum) adoptions() (all []provisioning.Observation) {
	if q.Slots == 0 {
		return nil
	}
	forgotten := q.Records.Adoptable(q.ID)
	if q.ContestedSlot(forgotten) != "" {
		return nil
	}
	for _, key := range forgotten {
		record := q.Records.InSlot(key.Node)
		if returns, beatsNone := q.JudgeReturn(key, &record); returns {
			all = append(all, provisioning.Observation{Kind: core.Adopt, Node: key.Node, Attempt: key.Attempt, Checked: beatsNone})
		}
	}
	return all
}

// HearStranger withholds the list if a machine reports that may have been dismissed by mistake. No successor may join before a
// list of the provider has brought it back, because only a person could choose between the two.
func (q *Quorum) HearStranger(key provisioning.ExternalKey) {
	if q.MayBeOld && q.MayBeDismissed(key) {
		q.expectReturns(machine.ReportLife)
	}
}

// Preview withholds the list if a report shows that its machine knows of a member that the provider has yet to tell us of, as
// with expired credentials.
func (q *Quorum) Preview(r machine.Report) {
	if q.KnowsAddress(&r) || q.KnowsMore(&r) && q.Records.AwaitsList(q.ID) {
		q.expectReturns(machine.ReportLife)
	}
}

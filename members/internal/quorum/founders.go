// This file lets a quorum with switchover be founded although the controller has rented a stand-in (M6, M22). A stand-in is a
// machine beyond the count, which is to succeed a member.
//
// The controller rents one for any member that leaves, because it cannot know whether that member has data. That is right even
// for a founder, which may still become healthy and then needs a successor. But if the founder goes without ever having been
// healthy, its slot gets a new machine, and the stand-in would be a founder too many.

package quorum

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// clearWayForFounders returns the verdicts that end a wait between the founders and a stand-in, which never starts before the
// group has been up. The stand-in goes if nobody needs it any more. A founder that waits for it leaves first, as without switchover.
func (q *Quorum) clearWayForFounders() []group.Verdict {
	if q.Memo.WasUp || q.Paused || len(q.Orphans) > 0 || !slices.ContainsFunc(q.Machines, (*machine.Machine).StandsIn) {
		return nil
	}
	var spare, due []*machine.Machine
	for _, m := range q.Machines {
		switch {
		case m.Leaves(), q.isKeptUnchecked(m):
			// It is on its way already, or may have data.
		case m.Surge == seam.SpareStandIn && !m.Command.IsAdmitted():
			spare = append(spare, m)
		case m.Surge == seam.AwaitsStandIn && !q.isOutdatedFounder(m): // otherwise its program gets a chance first
			due = append(due, m)
		}
	}
	return slices.Concat(
		group.VerdictsOn(spare, provisioning.RetireRequested, "it was rented as a successor, but its quorum has never been up, so there is nothing to copy"),
		group.VerdictsOn(due, provisioning.RetireRequested, "it is due to be replaced, and its quorum has never been up"),
	)
}

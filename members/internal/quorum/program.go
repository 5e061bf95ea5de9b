// This file lets the members of a quorum take turns when their program changes (M20).

package quorum

import (
	"fmt"

	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

func (q *Quorum) IsBehind(m *machine.Machine) bool {
	return (q.Rolls(m) || q.needsRescue(m)) && q.HasOtherRelease(m)
}

// needsRescue reports whether a member of a quorum is down with a program that has never been good on its image. It gets the
// correction even if that image is old, because it may have to vote or to hand over before it can be replaced.
func (q *Quorum) needsRescue(m *machine.Machine) bool {
	if m.Footing.Pinned != "" || m.Leaves() && !q.IsHeld(&m.Node) {
		return false
	}
	isAtFault := q.BlamesCommand(m) || q.IsFaulty(m) // otherwise it may only lack a majority
	failsChecks := q.IsSick(m) && isAtFault
	isDown := failsChecks || m.Program.Track().Crashes > 1 || m.IsUnderWay()
	mayHaveData := m.Report.Served || m.Adopted
	return isDown && mayHaveData && q.HasDoubtfulCommand(m)
}

// WhyNoTurn says why a quorum cannot do without the command of a member now, or returns "".
func (q *Quorum) WhyNoTurn(m *machine.Machine) string {
	if q.IsSick(m) {
		return q.whyNotSpareSick(m)
	}
	if holder := q.TurnHolder(); holder != nil {
		return fmt.Sprintf("it is the turn of %s to leave", holder.Key.Node)
	}
	return q.censusWithout(m, true).flaw
}

// whyNotSpareSick allows for a check that is at fault, so that the member still votes. The checks of the others then fail too,
// so it is enough that the commands of a majority run. A member that failed while the check still worked does not count,
// unless m did too.
func (q *Quorum) whyNotSpareSick(m *machine.Machine) string {
	hasTriedCheck := q.Now.Since(m.Program.Track().FetchedAt) >= group.SteadyTime // the new one may pass
	if !m.Report.Served || q.SparesNone() || q.BlamesCommand(m) && hasTriedCheck {
		return ""
	}
	voting := 0
	for _, other := range q.Machines {
		runs := other.Reports(q.Now) && other.Command.Runs() && !other.Report.SetsUp
		isUndisturbed := !other.Report.Stopped && !other.Command.MayRestart() && q.TurnHolder() != other
		mayVote := other.Report.Served && runs && (q.IsFaulty(m) || !q.IsFaulty(other))
		if other != m && mayVote && isUndisturbed {
			voting++
		}
	}
	if voting < q.censusWithout(m, false).majority {
		return fmt.Sprintf("%s may work although it fails its checks, and the others are too few without it. "+
			"If the database is down anyway, use \"restart -together %s\"", m.Key.Node, q.ID)
	}
	return ""
}

// restartsAsPlanned reports whether a change explains each member that is down, as in a quorum of one. If that change
// fails, it has a concern of its own.
func (q *Quorum) restartsAsPlanned() bool {
	if !q.IsChanging() || q.HasUnknownProgram() || q.outage.HasRun(q.Tolerance, q.Now) {
		return false
	}
	for _, m := range q.Machines {
		if !m.Reports(q.Now) && m.HasServed() && !q.MayYetReport(m) {
			return false
		}
	}
	return true
}

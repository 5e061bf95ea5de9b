// This file says what a deploy means for a quorum, apart from the order of the restarts, which package permit decides (M20).
//
// A machine with an old image normally keeps its command until it is replaced. But if a bad program has broken a member, the
// quorum may need that member before it can replace anything, so the member gets the correction.

package quorum

import "github.com/swactor/provisioning/members/internal/machine"

// IsBehind reports whether a member has yet to restart for the wanted release.
func (q *Quorum) IsBehind(m *machine.Machine) bool {
	return q.Plain.IsBehind(m) || q.needsRescue(m) && q.HasOtherRelease(m)
}

// needsRescue reports whether a member of a quorum is down with a program that has never been good on its image. It gets the
// correction even if that image is old, because it may have to vote or to hand over before it can be replaced.
func (q *Quorum) needsRescue(m *machine.Machine) bool {
	isLetGo := m.Leaves() && !q.IsHeld(&m.Node)
	if q.Own == nil || m.Footing.Pinned != "" || isLetGo {
		return false
	}
	isAtFault := q.HasUntriedCommand(m) || q.IsFaulty(m) // otherwise it may only lack a majority
	failsChecks := q.IsSick(m) && isAtFault
	mayExitForHandover := q.TurnHolder() == m && q.owesHandover(m) && !q.HasUntriedCommand(m)
	keepsExiting := m.Program.Track().Crashes > 1 && !mayExitForHandover
	isDown := failsChecks || keepsExiting || m.IsUnderWay()
	mayHaveData := m.Report.Served || m.Adopted
	return isDown && mayHaveData && q.HasDoubtfulCommand(m)
}

// restartsAsPlanned reports whether a change of the program explains each member that is down, as when the only member of a
// quorum restarts. If that change fails, it has a concern of its own.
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

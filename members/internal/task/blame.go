// This file says when the failure of a try gets its verdict, and whether it counts against a machine (M15).

package task

import (
	"slices"

	"github.com/swactor/provisioning/members/internal/gang"
	"github.com/swactor/provisioning/members/internal/machine"
)

func (t *Task) Progress() gang.Progress {
	p := gang.Progress{Done: t.Run.Done, Round: machine.Round{Number: t.Run.Round, Layout: t.Run.Layout}, Over: t.Run.Over}
	if t.Run.Reuses {
		p.Run = t.Run.Began.UnixMilli()
	}
	return p
}

// AwaitsVerdict reports whether a share or a gang has failed so recently that the loss of a head may not show yet.
// Only a task waits for that, because a failure uses up one of its restarts.
func (t *Task) AwaitsVerdict(m *machine.Machine) bool {
	if t.blame.ExcuseDelay() == 0 {
		return false
	}
	return t.hasRecentFault(m) || t.Ranks != nil && slices.ContainsFunc(t.Machines, t.hasRecentFault)
}

func (t *Task) hasRecentFault(m *machine.Machine) bool {
	mayBeExcused := t.Now.Since(m.Fault().SeenAt) < t.blame.ExcuseDelay() || t.mayLoseNeed
	return m.Fault().IsFailure() && !m.Fault().IsForgiven() && mayBeExcused
}

// judgeShare gives the failure of a share its verdict, once.
func (t *Task) judgeShare(m *machine.Machine) {
	if m.Fault().IsForgiven() {
		t.CountExcused(m)
	}
	if !m.Fault().IsOpen() || t.AwaitsVerdict(m) {
		return
	}
	m.Tries.NoteJudged()
	t.blame.CountFault(m)
	t.CountFailure(m)
	// Nothing tells a single machine from its program, and if most shares fail, they would on any machine.
	if t.Count > 1 && 2*len(t.Run.Failures) <= t.Count {
		t.blame.CountAgainst(m)
	}
}

// MayBeBlamed is false if the first fault of a round says nothing about its machine.
func (t *Task) MayBeBlamed(suspect *machine.Machine, faulty int) bool {
	// A launcher such as mpiexec exits for the fault of any rank, while the commands of the others only wait for it.
	isLauncher := t.settings.Leader && suspect.Index == 0 && suspect.Fault().Kind == machine.FaultExit
	return t.Count > 1 && (!isLauncher || faulty > 1)
}

// This file says when the failure of a try gets its verdict, and whether it counts against a machine (M15). Workers also exit
// when the machine of their head is lost or reboots, and that must cost neither a restart nor a machine. So a task with needs
// waits before it judges a failure. The gang judges whole rounds, and asks the task through gang.Job. A share is judged here,
// by judgeShare.

package task

import (
	"slices"

	"github.com/swactor/provisioning/members/internal/gang"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Progress tells the gang which ranks are done, and in which round.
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

// hasRecentFault reports whether the command of m has failed, and a needed group may yet turn out to be the cause.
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
	// This comes after CountFailure, so that Failures includes this share.
	if t.Count > 1 && 2*len(t.Run.Failures) <= t.Count {
		t.blame.CountAgainst(m)
	}
}

// MayBeBlamed reports whether the first fault of a round says anything about its machine, the suspect. faulty is the number
// of ranks that have a fault.
func (t *Task) MayBeBlamed(suspect *machine.Machine, faulty int) bool {
	// A launcher such as mpiexec exits for the fault of any rank, while the commands of the others only wait for it.
	isLauncher := t.settings.Leader && suspect.Index == 0 && suspect.Fault().Kind == machine.FaultExit
	return t.Count > 1 && (!isLauncher || faulty > 1)
}

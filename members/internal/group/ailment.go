// This file decides whether the command of a machine works. The page, its events and the metrics all read that from here.
//
// It only reports. The rules that restart or replace a machine allow for much that a person still wants to see, such as the
// failures of workers whose head is down.

package group

import "github.com/swactor/provisioning/members/internal/machine"

// warmUpTime is how long a command that was restarted on purpose may run without a good check before that is worth a warning.
const warmUpTime = 4 * machine.ReportInterval

// Fitness says how the command of a machine is doing.
type Fitness uint8

const (
	// Fit means that nothing speaks against the machine, so its record says whether it works.
	Fit Fitness = iota
	// Starts means that the command does not work yet, which is expected.
	Starts
	// Fails means that the command should work, and does not.
	Fails
)

// FitnessOf judges a machine. The first case that matches decides.
func (v *View) FitnessOf(m *machine.Machine) Fitness {
	state := v.StateOf(&m.Node)
	track := m.Program.Track()
	switch {
	case v.IsFinite && state == machine.Suspected && v.hasConcernAbout(m):
		return Fails
	case v.IsFinite: // The command of a task ends on purpose, so only the task can tell a failure.
		return Fit
	case state == machine.Up, state == machine.Leaving, m.Passes(v.Now):
		return Fit
	case !m.Scripted && state == machine.Suspected:
		return Fails
	case !m.Scripted, !m.WasReady && state == machine.Starting:
		return Fit // The record shows its boot.
	case track.Crashes > 0:
		return Fails
	case !m.Report.Served && state == machine.Starting:
		return Starts
	case v.restartsOnPurpose(m) && !v.NeedIsDown && !track.Unwell.HasRun(warmUpTime, v.Now):
		return Starts
	}
	return Fails
}

// restartsOnPurpose reports whether a deploy or a switchover explains why the command of a machine does not pass its check.
func (v *View) restartsOnPurpose(m *machine.Machine) bool {
	getsProgram := v.IsChanging() && v.IsOnTrial(m) || v.RestartsForProgram(m)
	return getsProgram || v.restartsForSwitchover(m)
}

func (v *View) hasConcernAbout(m *machine.Machine) bool {
	_, has := v.Kind.ConcernOf(m)
	return has
}

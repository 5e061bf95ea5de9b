// This file defines Job, which lets the same rounds and the same blame serve two kinds of work. A task ends, and has a
// limited number of restarts. Any other gang starts again whatever its commands do.

package gang

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Job is the work of the ranks or the shares. A task is one, and a gang that runs for ever has [endless].
type Job interface {
	Progress() Progress
	// IsOver reports whether the command of a slot must not start again.
	IsOver(index int) bool
	// HasExcuse reports whether a needed group explains a fault of a machine's present try.
	HasExcuse(m *machine.Machine) bool
	// AwaitsVerdict reports whether such an excuse may still show.
	AwaitsVerdict(m *machine.Machine) bool
	// MayBeBlamed reports whether the first fault of a round says anything about its machine, the suspect. faulty is the
	// number of ranks that have a fault.
	MayBeBlamed(suspect *machine.Machine, faulty int) bool
	// CountFailure records a round that has failed without an excuse. first is the suspect, or else the first rank to fail.
	CountFailure(first *machine.Machine)
	// CountExcused records a round whose failure is excused. first is a rank whose fault has been forgiven.
	CountExcused(first *machine.Machine)
}

// Progress says how far a job is.
type Progress struct {
	// Run tells this run from an earlier one on the same machines, and is 0 if there was none.
	Run int64
	// Done has the attempt that has succeeded in each slot. It holds only for Round, and is read-only.
	Done  map[int]provisioning.NodeAttemptID
	Round machine.Round
	Over  bool
}

// endless is the job of a gang that starts again whatever its commands do.
type endless struct{ g *Gang }

func (endless) Progress() Progress { return Progress{} }

func (endless) IsOver(int) bool { return false }

func (e endless) HasExcuse(*machine.Machine) bool { return e.g.NeedIsDown }

func (endless) AwaitsVerdict(*machine.Machine) bool { return false }

func (endless) MayBeBlamed(suspect *machine.Machine, _ int) bool {
	return suspect.Fault().IsFailure()
}

func (e endless) CountFailure(first *machine.Machine) { e.g.blameProgram(first) }

func (endless) CountExcused(*machine.Machine) {}

// This file has what is known about a slot, and the function that sums it up.
//
// Failed checks alone do not say whether a restart is safe. A command that keeps exiting serves nobody, but a member of a
// quorum whose check is broken may still vote. So the caller supplies the facts as a Slot, and StateOf reduces them to a
// State, which says how much a restart would put at risk.

package permit

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/program"
)

// Slot is one place in a group. It outlasts its machines, and so does its permit.
type Slot struct {
	Machine provisioning.NodeAttemptID // or 0
	Health  Health
	Version Version
	History History
	Fetch   Fetch

	// These are about its command.
	MayHaveStarted bool // on this machine, at any time
	HasServed      bool // it has passed a check on this machine, with any release
	Runs           bool // it is not in its setup, stopping, or between two runs
	IsOrdered      bool // the last answer has told it to restart, so it may have stopped since its report
	WasStopped     bool // by an order, and it has not passed a check since
	KeepsExiting   bool // it has exited at least twice
	FailsAlone     bool // it has kept failing while it lacked no majority, and has not passed since

	// These are about its place in the cluster.
	IsSurplus    bool // the group no longer has this slot
	IsSoldOut    bool // it was refused a machine for a reason that lasts
	IsUncounted  bool // it has lost a canary, and Group.IsAtLimit does not reflect that yet
	IsInUse      bool // a restart would end any work of the groups that need it
	AwaitsOthers bool // it waits for other machines, so it cannot pass its check
	MayBeLost    bool // its machine is interruptible, leaves as planned, or has worked with the wanted release
	LacksList    bool // it has not applied the present list of its quorum
	LeavesNext   bool // it has the turn to leave its quorum

	// These are stored.
	Permit program.Permit
	Timer  program.Timer
}

// Health is what the recent reports of a machine show.
type Health uint8

const (
	Absent  Health = iota // the slot has no machine in service
	Unheard               // the service has just started, and the machine has had no time to report
	Silent                // it does not report
	Sick                  // its command has run for two minutes without passing a check
	Failing               // its command has run for three checks without passing one
	Pending               // it does not pass, but it is too early to tell
	Passing
	Steady // it has passed for long enough
)

// Version says whether a machine has started the wanted release.
type Version uint8

const (
	Unknown Version = iota // it has started nothing yet, or has not told this process
	Kept                   // it has another release, and cannot take this one, for example because its image is too old
	Behind                 // it has another release, and has to restart
	Wanted
)

// History is how the present command of a slot has fared on any machine.
type History uint8

const (
	Untried History = iota // it is not known to work, so failed checks are probably its fault
	Trusted                // it has passed a check in a quorum, or the check was failing before it came
	Good                   // it has been steady on all machines
)

// Fetch says whether a machine has downloaded the wanted program.
type Fetch uint8

const (
	Fetched Fetch = iota
	Fetching
	FetchFails
)

// State says what a restart of a slot would put at risk. A later state has more to lose.
type State uint8

const (
	Unreachable State = iota // there is no machine that could take an order
	Broken                   // it is down, and has no good command to come back with
	Down                     // it is down, but may come back by itself
	Doubtful                 // it runs and keeps failing its check, probably by its own fault
	Unready                  // it runs and keeps failing its check, but the check may be at fault, so it may serve or vote
	Starting                 // it has only just begun to run or to fail
	Ready                    // it passes its check
)

// StateOf returns what a restart of a slot would put at risk. That gives the slot its place in the queue, and chooses the
// rules that apply to it.
func (g *Group) StateOf(s *Slot) State {
	hasYetToWork := s.hasRestarted() || s.WasStopped || !s.HasServed
	staysIdle := !s.Runs && (s.WasStopped || s.KeepsExiting)
	// A member that may vote gets more time, because the check that comes with the new program may pass.
	keepsFailing := s.Health == Sick || s.Health == Failing && !g.risksMajority()
	flaps := s.Timer.IsOld && s.Timer.Failing >= g.Tolerance && s.Runs
	hasFailedBefore := s.FailsAlone && !(s.hasPermit() && s.Version == Wanted) // its restart may have cured that
	failsSinceLastDeploy := s.WasStopped && s.hasOldRelease()

	// The first case that matches decides.
	switch {
	case s.Health <= Silent:
		return Unreachable
	case s.Health >= Passing:
		return Ready
	case hasYetToWork && s.History == Untried, staysIdle && s.History != Good:
		return Broken
	case staysIdle, !s.HasServed && s.Health == Sick:
		return Down
	case !keepsFailing && !flaps:
		return Starting
	case s.History == Untried, hasFailedBefore, failsSinceLastDeploy:
		return Doubtful
	}
	return Unready
}

// DoubtsCheck reports whether nothing but a broken check may be wrong with a slot. If it restarts, further failed checks
// say nothing against the wanted release, which becomes [Trusted].
func (g *Group) DoubtsCheck(s *Slot) bool {
	return g.StateOf(s).fails() && s.History != Untried && !s.FailsAlone
}

// fails reports whether a slot in this state runs, and keeps failing its check.
func (s State) fails() bool { return s == Doubtful || s == Unready }

// hasPermit reports whether the present machine has got a permit, for any release, and has not been steady since.
func (s *Slot) hasPermit() bool { return s.Machine != 0 && s.Permit.Attempt == s.Machine }

// hasRestarted reports whether the present machine has a permit, for any release, with which it may have restarted.
func (s *Slot) hasRestarted() bool { return s.hasPermit() && s.Permit.WasUsed }

// isStopped reports whether an order has ended the command, which has not started again.
func (s *Slot) isStopped() bool { return s.WasStopped && !s.Runs }

// hasUsedPermit reports whether the restart of a slot for the wanted release may have begun. Until then the permit can be
// revoked. It also holds for an empty slot that has lost its canary.
func (g *Group) hasUsedPermit(s *Slot) bool {
	isUntouched := s.hasOldRelease() && !s.IsOrdered && !s.isStopped()
	return s.Permit.Release == g.Release && !isUntouched
}

func (s *Slot) hasOldRelease() bool { return s.Version == Kept || s.Version == Behind }

// awaitsRestart reports whether a slot has to restart, and has a machine that can take the order.
func (s *Slot) awaitsRestart() bool { return s.Version == Behind && s.Health > Silent }

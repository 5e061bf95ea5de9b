// This file keeps enough servers of a plain group at work while a person drains them.
//
// The controller begins a requested drain at once, and a deploy does not ask the controller before a restart. So a loop that
// drains each slot of a group, or one drain during a deploy, could stop every server. Two rules prevent that:
//
//   - The drain is held until the group can spare the machine; see IsDrainedAtWork and WhyNotSpared.
//   - If the drain comes first, the deploy spares the last server instead; see expectsRelief.

package group

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// vacancyTime is how long a deploy waits for a slot to get a machine. The wait needs a limit, because the destroy or the creates
// of that slot may keep failing.
const vacancyTime = 10 * time.Minute

// Successors says whether a group can get other machines.
type Successors struct {
	Refused  int  // the slots that the provider or the spending cap refuses a machine
	IsHalted bool // see StandsStill
}

// StandsStill reports whether a rollout is halted or waits for another. Its group then rents no stand-in, and repairs itself
// with its old spec.
func StandsStill(s provisioning.GroupStatus) bool { return s.Halted > 0 || s.Awaits != "" }

// IsDrainedAtWork reports whether a person has drained a server that may still work, and that nothing forces to go now. Such a
// drain can wait until the group can spare the machine.
func (v *View) IsDrainedAtWork(m *machine.Machine) bool {
	isDrained := m.Scripted && m.Leave.Requested
	mustGoNow := !m.Desired || m.HasNotice() || v.Ends
	mayWork := v.staysAtWork(m) || v.MayYetReport(m) && !m.Leave.Busy
	return v.hasServers() && isDrained && !mustGoNow && mayWork
}

// hasServers reports whether the machines of the group serve independently and for good, unlike those of a quorum, a gang, a task
// or a sidecar.
func (v *View) hasServers() bool { return !v.IsCoupled && !v.IsFinite && !v.Sidecar }

// expectsRelief reports whether the only working server can expect a second one, which we call its relief. That is so if some
// desired slot has no machine in service, and is not sold out. A deploy then waits before it restarts that server. It does not
// if the machines belong to a scaler, or if MaxUnavailable covers all slots. d may be nil.
func (v *View) expectsRelief(d *deploy, around Surroundings) bool {
	if d == nil || !v.hasServers() || v.Slots <= v.budget || around.IsScaled() {
		return false
	}
	isFilled := make(map[int]bool)
	working := 0
	for i, m := range v.Machines {
		isFilled[m.Index] = d.Slots[i].Health != permit.Absent
		if d.StateOf(&d.Slots[i]) == permit.Ready {
			working++
		}
	}
	if working != 1 {
		return false
	}
	for index := range v.spec.Count {
		if isDesired(v.spec, index) && !isFilled[index] && !around.IsSoldOut(index) {
			return true
		}
	}
	return false
}

// WhyNotSpared says why the group cannot do without a machine yet, or returns "". With 3 slots and a MaxUnavailable of 1, for
// example, two other machines have to be at work. A slot that is refused a machine lowers that number. But one other machine is
// always needed, unless MaxUnavailable covers all slots and no stand-in is to be expected.
func (v *View) WhyNotSpared(m *machine.Machine, successors Successors) string {
	needed := v.Slots - v.budget - successors.Refused
	getsStandIn := v.hasSurge && successors == Successors{}
	if v.Slots > v.budget || getsStandIn {
		needed = max(needed, 1)
	}
	others := 0
	for _, other := range v.Machines {
		if other != m && v.staysAtWork(other) {
			others++
		}
	}
	if others >= needed {
		return ""
	}
	return fmt.Sprintf("its group needs %d at work without it, and has %d; it stops when enough others work, or if you force its drain", needed, others)
}

// staysAtWork reports whether a machine works, and is not about to stop or restart. It still counts while a drain that a person
// has asked for is held.
func (v *View) staysAtWork(m *machine.Machine) bool {
	isWithHooks := m.Departure.IsCleared() || m.Leave.GivenToHook || m.Leave.AwaitsEnsure
	isLetGo := m.Leave.Busy || m.Departure.IsReleased() || m.Departure.IsUnlisted() || isWithHooks
	goesAnyway := m.Leaves() && !m.Leave.Requested
	_, mayRestart := v.permitOf(m)
	return m.Passes(v.Now) && !isLetGo && !goesAnyway && !mayRestart && !v.mayBeRestarting(m)
}

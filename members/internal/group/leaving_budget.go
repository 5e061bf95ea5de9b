// This file keeps enough servers of a plain group at work while a person drains them.
//
// The controller begins a requested drain at once, and a deploy does not ask it before a restart. So a loop over the slots of a
// group, or one drain beside a deploy, could stop every server. Such a drain is held until the group can spare the machine.
// If the drain comes first, the deploy spares the last server instead.

package group

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// vacancyTime is how long a deploy waits for a slot to get a machine, because its destroy or its creates may keep failing.
const vacancyTime = 10 * time.Minute

// Successors says whether a group can get other machines.
type Successors struct {
	Refused  int  // the slots that the provider or the spending cap refuses a machine
	IsHalted bool // the rollout, which then rents no stand-in
}

// IsDrainedAtWork reports whether a person has asked a machine to leave that still works, and that nothing forces to go now.
func (v *View) IsDrainedAtWork(m *machine.Machine) bool {
	isDrained := m.Scripted && m.Leave.Requested
	mustGoNow := !m.Desired || m.HasNotice() || v.Ends
	mayWork := v.staysAtWork(m) || v.MayYetReport(m) && !m.Leave.Busy
	return v.hasServers() && isDrained && !mustGoNow && mayWork
}

func (v *View) hasServers() bool { return !v.IsCoupled && !v.IsFinite && !v.Sidecar }

// expectsRelief reports whether only one server works, and a slot without a machine in service can get one. d may be nil.
func (v *View) expectsRelief(d *deploy, around Surroundings) bool {
	if d == nil || !v.hasServers() || v.Slots <= v.budget || around.IsScaled() {
		return false
	}
	isFilled, working := make(map[int]bool), 0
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

// WhyNotSpared says why the group cannot do without a machine yet, or returns "".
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

// staysAtWork reports whether a machine works, and has not had its turn to stop. One whose drain is held still counts.
func (v *View) staysAtWork(m *machine.Machine) bool {
	isLetGo := m.Leave.Busy || m.Departure.IsReleased() || m.Departure.IsUnlisted()
	goesAnyway := m.Leaves() && !m.Leave.Requested
	_, mayRestart := v.permitOf(m)
	return m.Passes(v.Now) && !isLetGo && !goesAnyway && !mayRestart && !v.mayBeRestarting(m)
}

// This file says on which machines a group may rely while another one leaves or restarts (M7, M20).
//
// One good check is not enough for that. A machine is steady once it has been healthy without a break for SteadyAfter, and is not
// restarting its command. WhyUnsteady says what a machine still lacks.

package group

import (
	"fmt"
	"strings"
	"time"

	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	// SteadyTime is how long a member must be healthy before it counts. A new member of some databases
	// passes its check for a few seconds before it learns what it has to copy.
	SteadyTime = 30 * time.Second
	// SickTime is how long a member must be unhealthy before it may go ahead of the others.
	SickTime = 2 * time.Minute
)

// NotListened is the reason for a wait while the keeper has not listened for long enough to judge the members.
const NotListened = "the service has to hear from all members first"

// IsHealthy reports whether a member works, and has neither been let go nor got the turn to leave.
func (v *View) IsHealthy(m *machine.Machine) bool {
	if m.Leaves() {
		return v.Works(m) && v.IsHeld(&m.Node) && v.Memo.Turn.Attempt != m.Attempt()
	}
	return m.Passes(v.Now) && !m.SeemsLost
}

// HasApplied reports whether a machine has applied the present list, apart from suspicions; see List.roster. It is true for a
// machine without the script, which gets no list.
func (v *View) HasApplied(m *machine.Machine) bool {
	return !m.Scripted || strings.HasPrefix(m.Report.Applied, v.List.roster)
}

// NotApplied returns the reason for a wait until a machine has applied the list, with advice if there is any.
func (v *View) NotApplied(m *machine.Machine) string {
	text := fmt.Sprintf("%s has not applied the present list of members", m.Key.Node)
	if advice := v.AdviseOnChange(m); advice != "" {
		text += ". " + advice
	}
	return text
}

// SteadyAfter returns how long a machine has to be healthy before others may rely on it. MinReadySeconds can lengthen that time.
func (v *View) SteadyAfter() time.Duration { return max(SteadyTime, v.minReady) }

func (v *View) isSteady(m *machine.Machine) bool { return v.IsHealthy(m) && v.hasStayedWell(m) }

func (v *View) hasStayedWell(m *machine.Machine) bool {
	return !v.mayBeRestarting(m) && m.Health.WellFor() >= v.SteadyAfter()
}

func (v *View) mayBeRestarting(m *machine.Machine) bool {
	return m.Command.MayRestart() || m.Command.Stops() && v.Own != nil
}

// WhyUnsteady says why another member may not leave in reliance on this one, or returns "".
func (v *View) WhyUnsteady(m *machine.Machine, needsList bool) string {
	switch {
	case !v.IsHealthy(m):
		return fmt.Sprintf("%s is not healthy", m.Key.Node)
	case v.mayBeRestarting(m):
		return fmt.Sprintf("%s may be restarting its command", m.Key.Node)
	case !v.isSteady(m):
		return fmt.Sprintf("%s has been healthy for less than %v", m.Key.Node, v.SteadyAfter())
	case needsList && !v.HasApplied(m):
		return v.NotApplied(m)
	}
	return ""
}

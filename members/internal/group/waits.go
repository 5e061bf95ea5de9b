// This file says what a single machine waits for, so that the condition of its group can name a cause (M9).
//
// A concern has its own wait. But most waits are normal, such as that for a first health check, and are no concern. WaitOf
// covers those. It leaves out what the controller knows already, such as a boot.

package group

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Because returns a cause, or the zero Cause if why is empty. So cmp.Or picks the first of several that apply.
func Because(r *wait.Reason, why string) wait.Cause {
	if why == "" {
		return wait.Cause{}
	}
	return wait.Cause{Reason: r, Detail: why}
}

// WallIn returns the time of day after a duration.
func (v *View) WallIn(d time.Duration) time.Time { return v.Wall.Add(d) }

// TroubleOf returns a concern about a machine that does not work. more continues the sentence that describes it.
func (v *View) TroubleOf(m *machine.Machine, more string) Concern {
	c := Concern{Text: v.Describe(m) + more, Wait: v.ReasonOfTrouble(m)}
	if detail := v.DetailOf(m) + more; detail != c.Text {
		c.Detail = detail
	}
	return c
}

// ReasonOfTrouble returns what has to happen before a machine that is down works again.
func (v *View) ReasonOfTrouble(m *machine.Machine) *wait.Reason {
	switch {
	case m.Scripted && !m.Reports(v.Now):
		return wait.Report
	case v.Missing != "" || v.NeedIsDown:
		return wait.NeededGroup
	}
	return wait.Command
}

// DetailOf is Describe without the time for which a machine has been silent.
func (v *View) DetailOf(m *machine.Machine) string {
	if isSilent := m.Scripted && !m.Reports(v.Now) && !m.Passes(v.Now); isSilent && v.StateOf(&m.Node) != machine.Up {
		return string(m.Key.Node) + " does not report"
	}
	return v.Describe(m)
}

// WaitOf returns what a machine waits for, or the zero Cause. The first case that matches decides.
func (v *View) WaitOf(m *machine.Machine) (c wait.Cause) {
	reports := m.Scripted && m.Reports(v.Now)
	switch name := m.Key.Node; {
	case m.Leave.Held && m.Departure.HeldFor.Reason != nil:
		c = m.Departure.HeldFor
	case reports && m.Report.Delivers():
		c = Because(wait.Outputs, fmt.Sprintf("%s delivers its outputs", name))
	case m.Leaves(), !m.Scripted, v.Kind.IsDone(m), v.IsFinite && !v.Kind.Stage().Runs:
		// Its slot says it all, or nothing more is expected of it.
	case !reports && m.WasReady:
		c = Because(wait.Report, fmt.Sprintf("%s does not report", name))
	case !reports:
		// It boots.
	case v.AwaitsFirstProgram(m):
		c = Because(wait.Fetch, fmt.Sprintf("%s has yet to fetch its program", name))
	case !m.Command.Runs() && m.HeldBack != "":
		c = Because(wait.OtherMembers, fmt.Sprintf("%s cannot start: %s", name, m.HeldBack))
		if v.Missing != "" || v.NeedIsDown {
			c.Reason = wait.NeededGroup
		}
	case v.IsFinite && m.Command.Runs() && !m.Report.SetsUp:
		// It works, which may take any time.
	case !m.Passes(v.Now) && m.Command.Runs() && !m.Report.SetsUp && !m.Report.SetupFailed && m.Report.Health != machine.Failed:
		c = Because(v.ReasonOfTrouble(m), "") // It has just started, which is no cause for alarm.
	case !m.Passes(v.Now):
		c = Because(v.ReasonOfTrouble(m), v.DetailOf(m))
	case v.awaitsProof() && m.Health.WellFor() < v.SteadyAfter():
		c = Because(wait.Steady, fmt.Sprintf("%s has been healthy for less than %v", name, v.SteadyAfter()))
		c.Until = v.WallIn(v.SteadyAfter() - m.Health.WellFor() + m.ReportLife()) // only a report shows it
	}
	if c.Reason != nil {
		c.Node = string(m.Key.Node)
	}
	return c
}

// awaitsProof reports whether the group has a program that has yet to stay healthy.
func (v *View) awaitsProof() bool {
	return v.Own != nil && (v.IsChanging() || len(v.StoredProgram.Good) == 0)
}

// This file has the options of a program, and says what a person should know about a setup or a hook (M20).

package group

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// ProgramOptions are the fields of a Program that are in none of its digests. Each answer has them, so an edit counts at once
// and restarts nothing.
type ProgramOptions struct {
	ChangeInTurn         bool
	SetupInputs, Collect []string
}

// IgnoredOptions returns the keys that the script of a machine is too old to follow.
func (v *View) IgnoredOptions(m *machine.Machine) (keys []string) {
	if m.Report.TakesOptions || !m.Report.TakesPrograms {
		return nil
	}
	if v.ChangeInTurn {
		keys = append(keys, "changeInTurn")
	}
	if len(v.SetupInputs) > 0 {
		keys = append(keys, "setupInputs")
	}
	if len(v.Collect) > 0 {
		keys = append(keys, "collect")
	}
	return keys
}

// WarningsOf returns what a person should know about a machine, although its group may work. These are no concerns,
// because a caller that waits for a deploy waits for those to end.
func (v *View) WarningsOf(m *machine.Machine) machine.Warnings {
	if !m.Reports(v.Now) {
		return machine.Warnings{}
	}
	return machine.Warnings{v.describeSlowSetup(m), describeWaivedSetup(m), v.describeIgnoredOptions(m)}
}

// Warnings names only the first machine with each kind, because the others usually have the same.
func (v *View) Warnings() (all []string) {
	var first machine.Warnings
	for _, m := range v.Machines {
		for kind, text := range v.WarningsOf(m) {
			if text != "" && first[kind] == "" {
				first[kind], all = text, append(all, text)
			}
		}
	}
	return all
}

func describeWaivedSetup(m *machine.Machine) string {
	if !m.Report.SetupWaived {
		return ""
	}
	return fmt.Sprintf("The setup of %s has failed when it was repeated for an undo. The command was started anyway, "+
		"so that machine may differ from a new one. Make the setup safe to run twice", m.Key.Node)
}

func (v *View) describeIgnoredOptions(m *machine.Machine) string {
	switch keys := v.IgnoredOptions(m); {
	case len(keys) > 0:
		return fmt.Sprintf("%s has the script of an earlier release, which cannot follow %s. Reboot that machine once while the service runs, "+
			"which keeps its disk", m.Key.Node, strings.Join(keys, " or "))
	case v.ChangeInTurn && m.RunsBoot():
		return fmt.Sprintf(`%s still runs the command of its boot, so it follows changeInTurn only after "restart %s"`, m.Key.Node, v.ID)
	}
	return ""
}

// BootLimit is negative if a boot may take any time.
func (v *View) BootLimit() time.Duration {
	return cmp.Or(v.BootTimeout, provisioning.DefaultBootstrapTimeout)
}

// setupTimeLeft returns false if no setup runs, or if the boot timeout does not limit it, as on the kept machine of a task.
func (v *View) setupTimeLeft(m *machine.Machine) (left time.Duration, isLimited bool) {
	switch {
	case !m.Report.SetsUp, m.Leaves(), v.BootLimit() < 0:
		return 0, false
	case v.IsOnTrial(m):
		return v.BootLimit() - m.Setup.Lasted(v.Now), true
	}
	return m.BootTimeLeft(v.Wall)
}

// describeSlowSetup returns "" unless a setup is in the second half of its time.
func (v *View) describeSlowSetup(m *machine.Machine) string {
	left, isLimited := v.setupTimeLeft(m)
	if !isLimited || left <= 0 || left > v.BootLimit()/2 {
		return ""
	}
	return fmt.Sprintf("The setup of %s still runs, and has %v left of its %v. If it needs longer, raise bootTimeout now, "+
		"which also reaches this machine", m.Key.Node, left.Round(time.Second), v.BootLimit())
}

// AdviseOnChange is for a machine that has not applied the list. It returns "" unless an edit may be the cause.
func AdviseOnChange(m *machine.Machine) string {
	switch hasOldImage := m.Footing.Platform != "" && !m.Footing.Fits; {
	case !m.Changes:
	case m.Report.HoldsNewChange:
		return "It keeps its old change command until it restarts, so take changeInTurn out if that command is broken"
	case hasOldImage && m.Footing.Pinned == "":
		return "It still has the old image, so make sure that the change command works on both images"
	}
	return ""
}

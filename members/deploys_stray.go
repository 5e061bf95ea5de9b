// This file notices a program that has outlived the setting of its group.

package members

import (
	"fmt"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// strayConcerns names a machine that has got a program in place, although its group has none any more, as after a restore.
// That program overrides its boot for good, and only another program can take it back.
func (de *deploys) strayConcerns() []group.Concern {
	if de.Own != nil || de.IsFinite || !de.declared {
		return nil
	}
	for _, m := range de.Machines {
		hasProgram := m.Report.Release.RunDigest != ""
		stays := m.Desired && !m.Leaves()
		if hasProgram && stays && !core.Root.StandingOf(de.controller, m.Key).IsOutdated && !de.runsAsBoot(m) {
			text := fmt.Sprintf("%s runs the program %v in place of the command of its boot, and its group has no program that could take that back", m.Key.Node, m.Report.Release)
			return []group.Concern{{Node: m.Key.Node, Text: text, NeedsPerson: true, Reason: condition.StrayProgram}}
		}
	}
	return nil
}

// runsAsBoot reports whether the store shows that the program of a machine is the command of its boot.
func (de *deploys) runsAsBoot(m *machine.Machine) bool {
	n := lifecycle.InSlot(de.controller.Driver(), m.Key.Node)
	_, definitions, _ := programs.Read(de.controller, de.ID) // a damaged one shows nothing
	for _, d := range definitions {
		if d.RunDigest() == m.Report.Release.RunDigest && d.RunsAs(&n.Spec.Boot) {
			return true
		}
	}
	return false
}

// This file acts on what a machine reports about its setup (M20).

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members/internal/machine"
)

// followSetup takes a report. It passes a raised limit on to the controller, and logs each new warning.
func (t *tenant) followSetup(m *machine.Machine) {
	// A rollout shortens the boot of an outdated machine on purpose.
	if more := m.TakeExtension(t.BootLimit()); more > 0 && !core.Root.StandingOf(t.controller, m.Key).IsOutdated {
		t.observe(provisioning.Observation{Kind: core.Excused, Node: m.Key.Node, Attempt: m.Attempt(), In: more})
		return // the record still has the old deadline
	}
	for _, text := range m.Setup.TakeWarnings(t.WarningsOf(m)) {
		t.log().Warn("the program of a machine needs attention", "node", m.Key.Node, "reason", text, "run", m.Key.Run)
	}
}

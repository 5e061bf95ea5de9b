// This file tells package assess how many members of a group have a command that fails.

package members

import (
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/members/internal/machine"
)

var _ assess.Supervisor = (*tenant)(nil)

// FailingMembers implements [assess.Supervisor].
func (t *tenant) FailingMembers() (n int) {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	for _, m := range t.Machines {
		if hasFailed := m.Report.Health == machine.Failed || m.Program.Track().Crashes > 0; hasFailed && !m.Passes(t.Now) {
			n++
		}
	}
	return n
}

// This file tells package assess about the members whose spec nobody knows.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

var _ assess.Adopter = (*tenant)(nil)

// AdoptedMember implements [assess.Adopter].
func (t *tenant) AdoptedMember() provisioning.LogicalNodeID {
	if !t.KeepsData {
		return ""
	}
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	for _, m := range t.Machines {
		if m.Adopted {
			return m.Key.Node
		}
	}
	return ""
}

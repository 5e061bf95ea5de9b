package members

import "github.com/swactor/provisioning/members/internal/group"

var groupOf = group.Of

// IsSkipping reports whether each group has skipped its last step, or has taken it only for the audit.
func (k *Keeper) IsSkipping() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range k.tenants {
		if t.idler.steps <= settlingSteps {
			return false
		}
	}
	return true
}

// KeepAwake has each group take its next steps.
func (k *Keeper) KeepAwake() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.noteChange()
}

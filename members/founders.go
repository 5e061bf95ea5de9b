// This file has the two questions about the founders of a quorum that reach beyond the keeper: whether they may start, and
// whether a new shape may replace them (M6).

package members

import (
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
	programs "github.com/swactor/provisioning/internal/supervise/program"
)

// FoundUnless implements [core.Members].
func (t *tenant) FoundUnless(objects func() membership.Objection) { t.objects = objects }

// ObjectionToFounders implements [quorum.Keeper].
func (t *tenant) ObjectionToFounders() membership.Objection {
	if t.objects == nil {
		return membership.Objection{}
	}
	return t.objects()
}

// JudgePlan implements [core.Members].
func (t *tenant) JudgePlan(plan provisioning.UpdatePlan) error {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	if !t.IsServed {
		return nil
	}
	if why := t.Kind.WhyRefuseShape(); why != "" && programs.ErasesFounders(t.controller, t.ID, plan) {
		return fmt.Errorf("the change would replace all machines of the quorum %s at once: %s", t.ID, why)
	}
	return nil
}

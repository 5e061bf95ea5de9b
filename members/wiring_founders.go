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
func (wi *wiring) FoundUnless(objects func() membership.Objection) { wi.objects = objects }

// ObjectionToFounders implements [quorum.Keeper].
func (wi *wiring) ObjectionToFounders() membership.Objection {
	if wi.objects == nil {
		return membership.Objection{}
	}
	return wi.objects()
}

// JudgePlan implements [core.Members].
func (wi *wiring) JudgePlan(plan provisioning.UpdatePlan) error {
	wi.keeper.mu.Lock()
	defer wi.keeper.mu.Unlock()
	if !wi.IsServed {
		return nil
	}
	if why := wi.Kind.WhyRefuseShape(); why != "" && programs.ErasesFounders(wi.controller, wi.ID, plan) {
		return fmt.Errorf("the change would replace all machines of the quorum %s at once: %s", wi.ID, why)
	}
	return nil
}

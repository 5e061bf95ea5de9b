// This file connects a deploy to Health.MaxUnreplaced. The controller has the only count, so that lost canaries and
// suspected machines share the limit.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

func (s surroundings) CountLostCanary(index int) (isCounted bool) {
	slot := provisioning.NewLogicalNodeID(s.ID, index)
	n := lifecycle.InSlot(s.controller.Driver(), slot)
	if n.Unreplaced || n.Phase == lifecycle.Vacant { // a stand-in has taken the place of a slot without a node
		return true
	}
	if !n.IsReady() { // otherwise its successor has come up since the last look
		s.controller.Deliver(provisioning.Observation{Kind: core.CanaryLost, Node: slot})
	}
	return false
}

func (s surroundings) WhyAtLimit() string { return s.controller.Driver().StatusOf(s.ID).AtLimit }

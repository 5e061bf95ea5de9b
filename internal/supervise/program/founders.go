// This file tells a plan what a new shape does to a quorum whose program has never passed a check.

package program

import (
	"encoding/json"
	"slices"

	"github.com/swactor/provisioning"
)

// ErasesFounders reports whether a plan replaces the founders of a quorum that has never passed a health check. They have no
// majority with which to take turns, so they go at once, although their commands may have written data. c need not run.
func ErasesFounders(c *provisioning.Controller, quorum provisioning.NodeGroupID, plan provisioning.UpdatePlan) bool {
	var memo struct {
		WasUp    bool                       `json:"wasUp"`
		Founders provisioning.NodeAttemptID `json:"founders"`
	}
	for _, record := range c.Memos("members/" + string(quorum) + "/state") { // a stored format, so it cannot change
		if json.Unmarshal(record.Value, &memo) != nil {
			return false // the keeper logs that, and takes the group to have been up
		}
	}
	isFounder := func(slot provisioning.SlotChange) bool {
		return slot.Group == quorum && slot.Attempt != 0 && slot.Attempt <= memo.Founders
	}
	return !memo.WasUp && slices.ContainsFunc(plan.Replaces, isFounder)
}

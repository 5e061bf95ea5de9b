// This file shows the conditions of the groups.

package status

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/assess"
)

type conditions = map[provisioning.NodeGroupID]condition.Condition

// ShowConditions makes the page show conditions that your service has, such as those of a clusters.Cluster. Otherwise the page
// derives them itself, and so notices a stall only while somebody reads it. source must not block. Call ShowConditions before the first Show.
func (p *Page) ShowConditions(source func() map[provisioning.NodeGroupID]condition.Condition) {
	p.memory.conditions = source
}

// readConditions leaves out the groups that are ready.
func (h *handler) readConditions(slots []provisioning.Explanation) conditions {
	var all conditions
	if h.conditions != nil {
		all = maps.Clone(h.conditions())
	} else {
		all = h.observer.Look(h.controller, assess.IntentOf(h.controller), slots...).Conditions()
	}
	for id, c := range all {
		if c.State == condition.Ready {
			delete(all, id)
		} else if h.hidesOutput {
			c.Message = string(id) + " is " + string(c.State)
			all[id] = c
		}
	}
	return all
}

// withStuckGroups keeps the page from looking calm while a group is stalled or blocked. Usually another line has the cause already.
func withStuckGroups(found []concern, all conditions) []concern {
	if slices.ContainsFunc(found, func(c concern) bool { return c.Urgency > 0 }) {
		return found
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if c := all[id]; c.State != condition.Progressing {
			found = append(found, concern{Urgency: 1, Node: c.Node, Text: c.Message})
		}
	}
	return mostUrgent(found)
}

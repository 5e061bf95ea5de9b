// This file adds the deploys of programs, and the failures and recoveries of commands, to the events of the page. They change
// no node, so the controller has no event for them.

package status

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// maxCommandEvents is how many lines the keepers of all groups add to the events of the controller.
const maxCommandEvents = maxEvents / 2

// withCommandEvents merges what the keeper has recorded for some groups into a list of events. Both the list and the result have the latest first.
func withCommandEvents(events []event, c *provisioning.Controller, groups []provisioning.NodeGroupID) []event {
	var added []event
	for _, id := range groups {
		if keeper, ok := core.As[core.Supervisor](c.Tenant(id)); ok {
			for _, e := range slices.Backward(keeper.Events()) {
				added = append(added, event{At: e.At, Text: cut(e.Text), Node: e.Node, Slots: 1 + e.Repeats, Bad: e.IsFailure})
			}
		}
	}
	slices.SortStableFunc(added, func(a, b event) int { return b.At.Compare(a.At) })
	next := 0
	for _, line := range added[:min(len(added), maxCommandEvents)] {
		for next < len(events) && events[next].At.After(line.At) {
			next++
		}
		events = slices.Insert(events, next, line)
		next++
	}
	return events
}

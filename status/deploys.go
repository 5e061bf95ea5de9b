// This file adds the deploys of programs to the events of the page. A deploy changes no node, so the controller has no event for it.

package status

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// maxDeployEvents is how many lines the deploys of all groups add to the events of the controller.
const maxDeployEvents = maxEvents / 2

// withDeploys merges the deploys of some groups into a list of events. Both the list and the result have the latest first.
func withDeploys(events []event, c *provisioning.Controller, groups []provisioning.NodeGroupID) []event {
	var deploys []event
	for _, id := range groups {
		if keeper, ok := core.As[core.Supervisor](c.Tenant(id)); ok {
			for _, e := range slices.Backward(keeper.DeployEvents()) {
				deploys = append(deploys, event{At: e.At, Text: cut(e.Text), Slots: 1, Bad: e.IsFailure})
			}
		}
	}
	slices.SortStableFunc(deploys, func(a, b event) int { return b.At.Compare(a.At) })
	next := 0
	for _, deploy := range deploys[:min(len(deploys), maxDeployEvents)] {
		for next < len(events) && events[next].At.After(deploy.At) {
			next++
		}
		events = slices.Insert(events, next, deploy)
		next++
	}
	return events
}

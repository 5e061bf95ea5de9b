// This file has the one answer to the question how many machines work.

package core

import (
	"maps"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// WorkingStatus returns the status of c as the page and the metrics report it. A machine counts as ready or up only while
// it works, which means that neither the controller nor its keeper has a sign to the contrary. One whose command fails
// counts as suspected. Nothing may decide about machines by these counts, and the caller must not hold the lock of a keeper.
func WorkingStatus(c *controller) provisioning.Status {
	all := make(seam.Ailments)
	for _, keeper := range Supervisors(c) {
		maps.Copy(all, keeper.Ailments())
	}
	return Root.StatusDespite(c, all)
}

// Supervisors returns the tenants of c that belong to a keeper, by their groups.
func Supervisors(c *controller) map[group]Supervisor {
	all := make(map[group]Supervisor)
	for id, tenant := range Root.Tenants(c) {
		if keeper, is := As[Supervisor](tenant); is {
			all[id] = keeper
		}
	}
	return all
}

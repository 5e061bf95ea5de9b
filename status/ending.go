// This file says which drains hold up a teardown, or a group that goes altogether.

package status

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// endConcerns returns the drains that a job system holds up. In a teardown, which shows no other concern of a keeper, it
// adds the groups that wait for each other. All of that is work in progress. The lines are not cut, because they end
// with the reason.
func (l workload) endConcerns(s provisioning.Status) (all []concern) {
	for _, g := range s.Groups {
		if scaler, is := core.As[core.Delayer](l.controller.Tenant(g.Group)); is {
			if why := scaler.HeldUp(); why != "" {
				all = append(all, concern{Group: g.Group, Text: why})
			}
		}
		if s.TearingDown {
			for _, c := range l.newsOf(g.Group).concerns {
				all = append(all, concern{Group: g.Group, Text: c.Text})
			}
		}
	}
	return all
}

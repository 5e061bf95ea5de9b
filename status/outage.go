// This file finds the groups in which nothing works any more.

package status

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
)

// outageConcerns returns a red line for each supervised group that has failing machines, and has had none that works for
// longer than an election or a reboot takes. It leaves out a group whose keeper calls a person in found, which says more.
func (l workload) outageConcerns(s provisioning.Status, found []concern) (all []concern) {
	for _, g := range s.Groups {
		hasLasted := !g.NotReadySince.IsZero() && s.Now.Sub(g.NotReadySince) >= assess.Grace
		if g.Up > 0 || g.Suspected == 0 || !hasLasted {
			continue
		}
		keeper, isSupervised := core.As[core.Members](l.controller.Tenant(g.Group))
		callsPerson := func(c concern) bool { return c.Group == g.Group && c.Urgency == 2 }
		if isSupervised && !slices.ContainsFunc(found, callsPerson) && keeper.Outline(l.controller).Task == nil {
			all = append(all, concern{Urgency: 2, Text: fmt.Sprintf("The group %s is down: none of its machines works", g.Group)})
		}
	}
	return all
}

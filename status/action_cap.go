// This file warns of an action that the spending cap would hold back.

package status

import (
	"fmt"
	"math"
	"slices"

	"github.com/swactor/provisioning"
)

// capWarning says how the cap limits the plan for a group even at its lowest price, or returns "".
func capWarning(s provisioning.Status, g *provisioning.NodeGroupSpec, plan provisioning.UpdatePlan) string {
	inGroup := func(c provisioning.SlotChange) bool { return c.Group == g.GroupID }
	replaces := slices.ContainsFunc(plan.Replaces, inGroup)
	if s.MaxSpendPerHour == 0 || !replaces && !slices.ContainsFunc(plan.Inserts, inGroup) {
		return ""
	}
	price := math.Inf(1)
	for _, a := range g.Capacity.Alternatives {
		price = min(price, a.PricePerHour)
	}
	fitting := func(amount float64) int { return int(min(max(0, amount/price+1e-9), math.MaxInt32)) } // 0.3/0.1 is below 3
	var now provisioning.GroupStatus
	if i := slices.IndexFunc(s.Groups, func(other provisioning.GroupStatus) bool { return other.Group == g.GroupID }); i >= 0 {
		now = s.Groups[i]
	}
	free := s.MaxSpendPerHour - s.SpendPerHour
	most := fitting(free + now.SpendPerHour)
	if !replaces { // the nodes stay, with their prices
		most = max(now.Desired, now.Billed) + fitting(free)
	}

	var effects string
	if replaces && fitting(free) == 0 && g.Rollout.Surge != 0 && g.Rollout.MaxUnavailable == 0 {
		effects = " The cap has no room for a stand-in, so the replacements wait until a machine is given back or you raise the cap."
	} else if replaces && fitting(free) == 0 {
		effects = " Each new node has to wait until a machine is given back."
	}
	if most < sizeOf(g) {
		effects += fmt.Sprintf(" The cap has room for at most %d of the %d nodes.", most, sizeOf(g))
	}
	if effects == "" {
		return ""
	}
	return fmt.Sprintf("The cluster spends %v an hour with a cap of %v, and a machine costs at least %v.%s", s.SpendPerHour, s.MaxSpendPerHour, price, effects)
}

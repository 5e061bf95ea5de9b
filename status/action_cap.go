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
	price := lowestPrice(g)
	fitting := func(amount float64) int { return machinesFor(amount, price) }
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
	return describeSpend(s, price) + effects
}

// warnOfSuccessor says that the cap has no room for the next machine of a slot, or returns "". isForced says that the present
// machine does not wait for that one.
func (r request) warnOfSuccessor(s provisioning.Status, slot *provisioning.Explanation, isForced bool) string {
	g := r.controller.Shape().Group(slot.Group)
	if s.MaxSpendPerHour == 0 || s.TearingDown || g == nil || slot.Leaving == "undesired" {
		return ""
	}
	price, free := lowestPrice(g), s.MaxSpendPerHour-s.SpendPerHour
	if m := outlineOf(r.controller, slot.Group).Majority; m != nil && m.Switchover && !isForced {
		if machinesFor(free, price) > 0 {
			return ""
		}
		return fmt.Sprintf("%s Its successor has to come first, so %s stays until you raise the cap, or another machine is given back.", describeSpend(s, price), slot.Node)
	}
	if n, exists := r.controller.Driver().Node(slot.Node); exists && slot.Stage != provisioning.StageDestroyed {
		free += n.Record.PricePerHour
	}
	isRival := func(other provisioning.GroupStatus) bool { return other.Capped && other.Group != slot.Group }
	switch {
	case machinesFor(free, price) == 0:
		return fmt.Sprintf("%s So %s gets no new machine until you raise the cap, or another machine is given back.", describeSpend(s, price), slot.Node)
	case slices.ContainsFunc(s.Groups, isRival):
		return fmt.Sprintf("%s Another group waits at the cap, and may get the money before %s has a new machine.", describeSpend(s, price), slot.Node)
	}
	return ""
}

// warnOfRenting says that the cap has no room for some new machines of a group, which replace all that it has, or returns "".
func (r request) warnOfRenting(s provisioning.Status, id provisioning.NodeGroupID, machines int) string {
	g := r.controller.Shape().Group(id)
	if s.MaxSpendPerHour == 0 || g == nil {
		return ""
	}
	price := lowestPrice(g)
	room := machinesFor(s.MaxSpendPerHour-s.SpendPerHour+r.controller.Driver().StatusOf(id).SpendPerHour, price)
	if room >= machines {
		return ""
	}
	return fmt.Sprintf("%s The cap has room for %s of %s.", describeSpend(s, price), several(room, "machine"), id)
}

// lowestPrice is for a group under a cap, which has a price for each alternative.
func lowestPrice(g *provisioning.NodeGroupSpec) float64 {
	price := math.Inf(1)
	for _, a := range g.Capacity.Alternatives {
		price = min(price, a.PricePerHour)
	}
	return price
}

// machinesFor returns how many machines an hourly amount pays for.
func machinesFor(amount, price float64) int {
	return int(min(max(0, amount/price+1e-9), math.MaxInt32)) // 0.3/0.1 is below 3
}

func describeSpend(s provisioning.Status, price float64) string {
	return fmt.Sprintf("The cluster spends %v an hour with a cap of %v, and a machine costs at least %v.", s.SpendPerHour, s.MaxSpendPerHour, price)
}

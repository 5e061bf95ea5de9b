// This file has the settings that make a quorum, a gang or a task unsafe. The keeper and provisiond both ask here.

package membership

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
)

// Role is a kind of group that does not suit every setting. The zero value is any other.
type Role string

// The roles. A gang that is a task is a Gang.
const (
	Quorum Role = "quorum"
	Gang   Role = "gang"
	Shares Role = "task"
)

// LacksHealthCommand is the problem of a quorum without that command.
const LacksHealthCommand = "is missing, and a quorum needs it; set it to a command that succeeds once a member has caught up with the others"

// Flaws returns the settings of a spec that do not suit the role. Its Count has to be the size of the group.
func (r Role) Flaws(spec *provisioning.NodeGroupSpec, maxSpendPerHour float64) (flaws []provisioning.ShapeFault) {
	if r == "" {
		return nil
	}
	check := func(isWrong bool, field, format string, args ...any) {
		if isWrong {
			flaws = append(flaws, provisioning.ShapeFault{Field: field, Problem: fmt.Sprintf(format, args...)})
		}
	}
	const standIn = "is not possible in a %s, where a stand-in would be one member too many; remove it"
	capacity := &spec.Capacity
	check(spec.Rollout.Surge != 0, "rollout.surge", standIn, r)
	check(capacity.KeepStandIns, "capacity.keepStandIns", standIn, r)
	check(capacity.ReturnAfterSeconds != 0, "capacity.returnAfterSeconds", standIn, r)
	check(spec.Health.KeepFailedSeconds != 0, "health.keepFailedSeconds", "is not possible in a %s, where a kept machine could still act as a member; remove it", r)
	switch r {
	case Quorum:
		const spot = "is not possible in a quorum, because the provider can take all spot machines at once, with their data; remove it"
		check(spec.Shape.Interruptible, "shape.interruptible", spot)
		for i, a := range capacity.Alternatives {
			check(a.Shape.Interruptible, fmt.Sprintf("capacity.alternatives[%d].shape.interruptible", i), spot)
		}
	case Gang:
		check(capacity.Spread, "capacity.spread", "is not possible in a gang, which stays in one alternative; remove it")
		const rounding = 1e-9 // 3 times 0.1 is a little more than 0.3
		cost := float64(spec.Count) * lowestPrice(capacity.Alternatives)
		check(maxSpendPerHour > 0 && cost > maxSpendPerHour+rounding, "count", "makes a gang that costs at least %.6g an hour, "+
			"so it could never be complete under a maxSpendPerHour of %v; lower the count, or raise the cap", cost, maxSpendPerHour)
	}
	return flaws
}

func lowestPrice(all []provisioning.Alternative) float64 {
	if len(all) == 0 {
		return 0
	}
	return slices.MinFunc(all, func(a, b provisioning.Alternative) int { return cmp.Compare(a.PricePerHour, b.PricePerHour) }).PricePerHour
}

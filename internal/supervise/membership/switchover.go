// This file has the rules for the settings of a quorum with switchover. The keeper, package clusters and provisiond all ask here.

package membership

import (
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// SwitchoverFlaws is [Role.Flaws] for a quorum with switchover, which has exactly one stand-in and keeps it.
func SwitchoverFlaws(spec provisioning.NodeGroupSpec) (flaws []provisioning.ShapeFault) {
	const problem = "is not possible with switchover, which always rents one successor first; remove it"
	if spec.Rollout.MaxUnavailable != 0 {
		flaws = append(flaws, provisioning.ShapeFault{Field: "rollout.maxUnavailable", Problem: problem})
	}
	if spec.Rollout.Surge != 0 && spec.Rollout.Surge != 1 {
		flaws = append(flaws, provisioning.ShapeFault{Field: "rollout.surge", Problem: problem})
	}
	spec.Rollout.Surge, spec.Capacity.KeepStandIns = 0, false
	return append(flaws, Quorum.Flaws(&spec, 0)...)
}

// LacksLeave is the problem of a switchover that has no leave command, although [NeedsLeave] is true.
const LacksLeave = "needs a leave command that makes another member the primary, or at least three members"

// NeedsLeave reports whether a quorum with switchover is so small that its members need a leave command. A larger one may rely
// on its majority for the data, and can then replace a member that is off.
func NeedsLeave(spec *provisioning.NodeGroupSpec) bool {
	size := spec.Count - len(spec.Except)
	return size > 0 && SparesNoMember(size)
}

// whyKeepSwitchover implements [Edit.WhyKeepSwitchover]. was and is are the counts before and after the edit.
//
// Without switchover, a quorum has no place for a member beyond its count. If a single database is in db-1, it would rent db-0,
// give its clients both addresses, and then ask a person to give up the primary.
func whyKeepSwitchover(records []provisioning.ManagedNode, was, is int) string {
	var machines, highest int
	var inHighest provisioning.LogicalNodeID
	isStopping := false
	for i := range records {
		n := lifecycle.FromRecord(&records[i])
		if !n.HasMachine() && !n.Create.InFlight && !n.Create.Unclear || n.Leave.Forfeited {
			continue
		}
		machines++
		isStopping = isStopping || n.Leave.WasLetGo
		if n.Index >= highest {
			highest, inHighest = n.Index, n.Key.Node
		}
	}
	if was == 0 { // the members run on until they are erased
		was = machines
	}
	switch {
	case machines > was || isStopping:
		return "cannot be turned off while a member is being replaced; leave it on until the group is ready again"
	case machines > 0 && highest >= max(was, is):
		return fmt.Sprintf("cannot be turned off while %s is in a slot beyond the count; leave it on, drain %[1]s without force so that "+
			"its successor gets a lower slot, and turn it off once the group is ready again", inHighest)
	}
	return ""
}

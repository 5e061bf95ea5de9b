// This file checks the order of rollouts. The keeper, package clusters and provisiond all ask here.

package membership

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// Order has an entry for each group, with the groups whose rollouts come before its own.
type Order map[provisioning.NodeGroupID][]provisioning.NodeGroupID

// Flaws yields the groups whose entries are wrong, each with a problem that can follow the name of the setting.
func (o Order) Flaws(isTask func(provisioning.NodeGroupID) bool) iter.Seq2[provisioning.NodeGroupID, string] {
	return func(yield func(provisioning.NodeGroupID, string) bool) {
		cycles := Cycles{NeedsOf: func(id provisioning.NodeGroupID) []provisioning.NodeGroupID { return o[id] }}
		for _, id := range slices.Sorted(maps.Keys(o)) {
			if problem := o.flawOf(id, isTask); problem != "" && !yield(id, problem) {
				return
			}
			const waitForEver = "has a cycle, so the rollouts would wait for each other: %.300s; remove one of these names"
			cycle := cycles.From(id)
			if cycle != nil && !yield(provisioning.NodeGroupID(cycle[0]), fmt.Sprintf(waitForEver, strings.Join(cycle, " after "))) {
				return
			}
		}
	}
}

// flawOf describes the first wrong name in the entry of a group, or returns "".
func (o Order) flawOf(group provisioning.NodeGroupID, isTask func(provisioning.NodeGroupID) bool) string {
	for _, id := range o[group] {
		switch _, isKnown := o[id]; {
		case !isKnown:
			return fmt.Sprintf("names %.130q, which is not among the groups; correct or remove it", id)
		case id == group:
			return "names the group itself, whose rollout would wait for ever; remove it"
		case isTask(id):
			return fmt.Sprintf("names the task %s, which has no rollout; remove it", id)
		}
	}
	return ""
}

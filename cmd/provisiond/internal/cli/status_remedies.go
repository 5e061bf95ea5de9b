// This file chooses the remedies that the command status prints.

package cli

import (
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/pool"
)

// hints are the lines that begin with ">".
type hints []string

func (h *hints) add(applies bool, group provisioning.NodeGroupID, text string) {
	if line := fmt.Sprintf("%s: %s", group, text); applies && !slices.Contains(*h, line) {
		*h = append(*h, line)
	}
}

// remedies returns those of the conditions, between the hints on the whole cluster and those on other facts.
func (v *statusView) remedies(slots []slotView) []string {
	var all hints
	switch s := &v.Status; {
	case s.Hold == provisioning.HeldListening: // a person can do nothing yet
	case s.Hold == provisioning.HeldUnheard:
		all = append(all, remedies.Claim)
	case s.Paused:
		all = append(all, remedies.Pause)
	}
	if v.Status.TearingDown && v.Status.Billed > 0 {
		all = append(all, remedies.EndDrain)
	}
	for _, c := range v.conditions() {
		for _, remedy := range remedies.For(c) {
			all.add(remedy != remedies.Pause && remedy != remedies.Claim && c.Group != "", c.Group, remedy)
		}
	}
	v.explainFacts(&all, slots)
	return all
}

// conditions returns one for each group. The page lacks the tasks that have ended, and the report lacks a quorum that has left the file.
func (v *statusView) conditions() (all []condition.Condition) {
	rest := maps.Clone(v.Conditions)
	for _, g := range v.progress {
		all = append(all, g.Condition)
		delete(rest, g.ID)
	}
	for _, id := range slices.Sorted(maps.Keys(rest)) {
		all = append(all, rest[id])
	}
	return all
}

// explainFacts names the key or the command behind what no condition covers: a limit that is reached, a machine that stays, a job that waits.
func (v *statusView) explainFacts(all *hints, slots []slotView) {
	for _, g := range v.Status.Groups {
		isOfGroup := func(c concernView) bool { return c.Group == g.Group && c.Node == "" && c.Urgency == inProgress }
		goes := g.Desired == 0 && g.Billed > 0 && !g.Retained
		all.add(goes && !v.Status.TearingDown && slices.ContainsFunc(v.Attention, isOfGroup), g.Group, remedies.EndDrain)
		timedOut := func(s slotView) bool {
			return s.Group == g.Group && !s.isWell() && lifecycle.TellsOfBootTimeout(s.Failure)
		}
		all.add(lifecycle.TellsOfBootTimeout(g.HaltReason) || slices.ContainsFunc(slots, timedOut), g.Group, remedies.SlowBoot)
		all.add(g.Kept > 0, g.Group, remedies.Kept)
		all.add(g.Capped, g.Group, remedies.Cap)
	}
	for _, id := range v.strayGroups(slots) {
		all.add(true, id, remedies.Erase(id))
	}
	for _, q := range v.Pools {
		all.add(q.Reason == pool.WaitFailing && !q.SystemFailing, q.Group, remedies.Failing(q.Group))
		needsProbe := v.Scalers[q.Group].NeedsProbe // more workers may be no help then
		all.add(needsProbe, q.Group, remedies.Probe)
		all.add(q.Reason == pool.WaitMax && !needsProbe, q.Group, "jobs.max sets the group's maximum")
	}
}

// strayGroups returns the groups that have nothing but forgotten machines, which are held.
func (v *statusView) strayGroups(slots []slotView) (strays []provisioning.NodeGroupID) {
	for _, s := range slots {
		id, _, isOrphan := sizing.SlotOf(provisioning.LogicalNodeID(s.Machine.RentedFor))
		if isOrphan && s.Held && !slices.Contains(strays, id) {
			strays = append(strays, id)
		}
	}
	return slices.DeleteFunc(strays, func(id provisioning.NodeGroupID) bool {
		return slices.ContainsFunc(v.Status.Groups, func(g provisioning.GroupStatus) bool { return g.Group == id && (g.Desired > 0 || g.Retained) })
	})
}

// This file chooses the remedies that the command status prints.

package cli

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
	"github.com/swactor/provisioning/internal/lifecycle"
	"github.com/swactor/provisioning/internal/membership"
	"github.com/swactor/provisioning/internal/sizing"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/pool"
)

// remedies returns what the operator can do about each thing that holds the cluster back.
func (v *statusView) remedies(slots []slotView) (all []string) {
	add := func(applies bool, group provisioning.NodeGroupID, remedy string) {
		if line := fmt.Sprintf("%s: %s", group, remedy); applies && !slices.Contains(all, line) {
			all = append(all, line)
		}
	}
	if v.Status.Paused {
		all = append(all, remedies.Pause)
	}
	if v.Status.TearingDown && v.Status.Billed > 0 {
		all = append(all, remedies.EndDrain)
	}
	hasConditions := false // a service of an earlier release has none
	for _, g := range v.progress {
		c := g.Condition
		hasConditions = hasConditions || c.State != ""
		for _, remedy := range remedies.ForReason(cmp.Or(g.Obstacle, c.Reason), c.Group, c.Node) {
			add(remedy != remedies.Pause && c.Group != "", c.Group, remedy)
		}
	}
	for _, g := range v.Status.Groups {
		isOfGroup := func(c concernView) bool { return c.Group == g.Group && c.Node == "" && c.Urgency == inProgress }
		goes := g.Desired == 0 && g.Billed > 0 && !g.Retained
		add(goes && !v.Status.TearingDown && slices.ContainsFunc(v.Attention, isOfGroup), g.Group, remedies.EndDrain)
		add(g.Halted > 0, g.Group, remedies.Halt(g.Group))
		timedOut := func(s slotView) bool {
			return s.Group == g.Group && !s.isWell() && lifecycle.TellsOfBootTimeout(s.Failure)
		}
		add(lifecycle.TellsOfBootTimeout(g.HaltReason) || slices.ContainsFunc(slots, timedOut), g.Group, remedies.SlowBoot)
		add(g.Retained, g.Group, remedies.Erase(g.Group))
		getsNoTurn := func(s slotView) bool {
			return s.Group == g.Group && s.waitsOnRequest() && membership.SparesNoMember(g.Desired)
		}
		add(slices.ContainsFunc(slots, getsNoTurn), g.Group, remedies.TakeBack(g.Group))
		add(g.Kept > 0, g.Group, remedies.Kept)
		if result := v.tasks.find(g.Group).Result; result.Failure != "" {
			add(!result.Canceled, g.Group, remedies.FailedTask(g.Group))
		} else if alarms := v.alarmsOf(g.Group); len(alarms) > 0 && !hasConditions {
			isGang := v.Groups[g.Group].Membership == members.Gang
			add(isGang, g.Group, remedies.RenewGang)
			add(!isGang, g.Group, remedies.GiveUp(alarms[0].Node))
		}
		add(g.Capped, g.Group, remedies.Cap)
	}
	for _, id := range v.strayGroups(slots) {
		add(true, id, remedies.Erase(id))
	}
	for _, q := range v.Pools {
		add(q.Reason == pool.WaitFailing && !q.SystemFailing, q.Group, remedies.Failing(q.Group))
		needsProbe := v.Scalers[q.Group].NeedsProbe // more workers may be no help then
		add(needsProbe, q.Group, remedies.Probe)
		add(q.Reason == pool.WaitMax && !needsProbe, q.Group, "jobs.max sets the group's maximum")
	}
	return all
}

// alarmsOf returns the red lines of a group, unless a bad program is its only trouble. The line about that has its own
// remedy, and a new machine would only cost a disk.
func (v *statusView) alarmsOf(group provisioning.NodeGroupID) []concernView {
	alarms := slices.DeleteFunc(slices.Clone(v.Attention), func(c concernView) bool { return c.Group != group || c.Urgency != red })
	if len(alarms) == 1 && alarms[0].Node == "" && v.Groups[group].hasBadProgram() {
		return nil
	}
	return alarms
}

// waitsOnRequest reports whether an operator has asked a member of a quorum to leave, and it waits for its turn.
func (s *slotView) waitsOnRequest() bool { return s.Stateful && s.Held && s.Leaving == "retired" }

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

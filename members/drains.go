// This file answers the controller when a machine has to leave (M7, M13).

package members

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// drains answers the controller about the machines that leave. The view has what it finds out about each of them.
type drains struct {
	*base
	roster    *roster
	relations *relations
}

// DrainNode implements [provisioning.Tenant]. A machine first waits for the groups that need it, for a program that its
// successor can get, and for the delivery of its outputs. It then waits for its turn in a quorum, or else for its successor and its
// disruption budget. Last, it waits for its proxies. The hooks of a service come before and after that; see [seam.DrainStop].
func (dr *drains) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	if err := dr.awaitFirstLook(ctx); err != nil {
		return err
	}
	if dr.KeepsData || dr.DeliversOutputs {
		dr.followHeld(ctx, req)
	}
	if dr.KeepsData { // the other members rely on it until its turn
		dr.checkHeld(ctx, req)
	}
	forUsers := dr.relations.whyAwaitUsers(req.Key)
	forProgram := group.Because(wait.OtherMembers, dr.whyKeepProgram(req.Key))
	forOutputs := group.Because(wait.Outputs, dr.whyAwaitOutputs(req.Key))
	hold := cmp.Or(forUsers, forProgram, forOutputs)
	switch {
	case hold.Reason != nil:
		dr.checkHeld(ctx, req) // so that the lists show whether it is up
	case dr.Kind.Turns() != nil:
		hold = dr.advanceMember(req.Key, seam.DrainStopOf(ctx))
	default:
		hold = dr.letGo(req.Key, seam.DrainStopOf(ctx))
	}
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	return dr.answerDrain(req.Key, hold)
}

// MayHaveStarted reports whether the command of a machine may have run. The controller asks before it cancels a boot, if the
// service has a hook Drain.
func (dr *drains) MayHaveStarted(key provisioning.ExternalKey) bool {
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	m := dr.ByKey[key]
	return m != nil && m.MayHaveStarted()
}

// answerDrain returns the error of a hold, or nil for the zero Cause. It notes the cause for the condition of the group.
func (dr *drains) answerDrain(key provisioning.ExternalKey, hold wait.Cause) error {
	if m := dr.ByKey[key]; m != nil {
		m.Departure.HeldFor = hold
	}
	if hold.Reason == nil {
		return nil
	}
	err := fmt.Errorf("%w: %s", provisioning.ErrDrainHeld, hold.Detail)
	if hold.Reason == wait.Proxies && dr.Kind.Turns() == nil { // the hold of a member also protects its data
		return tag.Mark(tag.AwaitsProxies, err)
	}
	return err
}

// letGo releases a machine that is no member of a quorum, or says why it has to wait.
func (dr *drains) letGo(key provisioning.ExternalKey, stop *seam.DrainStop) wait.Cause {
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	if hold := dr.whyAwaitSuccessor(key); hold.Reason != nil {
		return hold
	}
	m := dr.roster.refresh(key)
	if m == nil {
		return wait.Cause{}
	}
	if dr.relations.scaler == nil && dr.IsDrainedAtWork(m) {
		if why := dr.WhyNotSpared(m, dr.readSuccessors()); why != "" {
			return group.Because(wait.OtherMembers, why)
		}
	}
	if !stop.IsBefore(seam.DrainHook) && dr.awaitProxies(m) {
		return dr.ProxyWait(m, "its proxies have yet to take it out of their lists")
	}
	if stop != nil {
		m.Departure.Clear()
	} else {
		dr.Release(m, dr.Needed || dr.HasRounds)
	}
	return wait.Cause{}
}

func (dr *drains) readSuccessors() group.Successors {
	driver := dr.controller.Driver()
	successors := group.Successors{IsHalted: group.StandsStill(driver.StatusOf(dr.ID))}
	records := driver.NodesOf(dr.ID)
	for i := range records {
		if n := lifecycle.Read(driver, &records[i]); !n.HasMachine() && n.Create.Refusal != lifecycle.NoRefusal {
			successors.Refused++
		}
	}
	return successors
}

// awaitProxies is [group.View.AwaitProxies] for the groups that need this one and have a change command.
func (dr *drains) awaitProxies(m *machine.Machine) (waits bool) {
	if !dr.Needed {
		return false
	}
	var proxies []*group.View
	for _, id := range slices.Sorted(maps.Keys(dr.peers)) {
		if user := dr.peers[id]; dr.IsNeededBy(user.View) && user.FollowsLists() {
			proxies = append(proxies, user.View)
		}
	}
	if proxies == nil {
		return false
	}
	dr.readClock() // a list from before this moment may still have the machine
	if !dr.Ends && !dr.HasOtherServer(m) {
		dr.roster.refreshStarting()
	}
	return dr.AwaitProxies(m, proxies)
}

// takeDrainsBack lets the machines stay that a person has asked to leave, and to which nothing has been done yet.
// It returns their keys.
func (dr *drains) takeDrainsBack() (keys []provisioning.ExternalKey) {
	for _, m := range dr.Machines {
		if dr.mayStay(m) {
			dr.deliver(m, core.TakeBack, "")
			keys = append(keys, m.Key)
		}
	}
	return keys
}

// mayStay reports whether the drain of a machine can be taken back.
func (b *base) mayStay(m *machine.Machine) bool {
	return !b.IsFinite && m.Leave.Requested && b.IsUntouched(m) && !m.Departure.IsUnlisted()
}

// awaitReturns waits until the store knows that some machines stay, whose drains have been taken back. The controller does not
// store that order itself, but only the return of a machine, which has to wait for the end of a call that is under way.
func awaitReturns(ctx context.Context, c *provisioning.Controller, keys []provisioning.ExternalKey) error {
	if len(keys) == 0 {
		return nil
	}
	awaitsCall := func(key provisioning.ExternalKey) bool {
		n := lifecycle.InSlot(c.Driver(), key.Node)
		return n.Key == key && n.HasCall && n.Leave.Requested
	}
	for {
		if err := c.WaitStored(ctx); err != nil {
			return err
		}
		if !slices.ContainsFunc(keys, awaitsCall) {
			return c.WaitStored(ctx) // a return may have come since the last wait
		}
		select {
		case <-time.After(lookInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// whyAwaitSuccessor holds an orphan whose successor has to wait for a needed group, or has had no time to start since. The
// controller would give it an hour. But after a restore, the orphans may be the only clients that know their database (M16).
func (dr *drains) whyAwaitSuccessor(key provisioning.ExternalKey) wait.Cause {
	needWasMissing := dr.Supplied.Runs && !dr.Supplied.HasRun(max(dr.BootTimeout, group.LeastCatchUpTime), dr.Now)
	if !needWasMissing || !slices.Contains(dr.Orphans, key) {
		return wait.Cause{}
	}
	isWaitingSuccessor := func(m *machine.Machine) bool { return m.Key.Node == key.Node && !m.Leaves() && !m.Report.Served }
	isUntouched := func(record provisioning.ManagedNode) bool {
		n := lifecycle.FromRecord(&record)
		return n.Orphan != nil && *n.Orphan == key && !n.Leave.Busy && !n.Leave.Exited
	}
	if !slices.ContainsFunc(dr.Machines, isWaitingSuccessor) || !slices.ContainsFunc(dr.controller.Driver().NodesOf(orphanGroup), isUntouched) {
		return wait.Cause{}
	}
	return group.Because(wait.NeededGroup, fmt.Sprintf("it may still work, and the new machine of %s has to wait for a needed group", key.Node))
}

// whyKeepProgram holds a planned replacement while the successor could get no program.
func (dr *drains) whyKeepProgram(key provisioning.ExternalKey) string {
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	if !dr.HasUnknownProgram() || dr.Slots == 0 {
		return ""
	}
	m := dr.roster.refresh(key)
	canWait := m != nil && m.Leave.Planned && dr.StageOf(m) <= group.AwaitsTurn && !m.Departure.IsReleased()
	if !canWait && !slices.Contains(dr.Orphans, key) {
		return ""
	}
	return "a machine of its group has a program that the store does not know"
}

// whyAwaitOutputs holds the drain of a machine until it has delivered. The keeper stops its command meanwhile; see orderTask.
func (dr *drains) whyAwaitOutputs(key provisioning.ExternalKey) string {
	if !dr.DeliversOutputs {
		return ""
	}
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	switch m := dr.roster.refresh(key); {
	case m == nil, m.Departure.IsReleased():
	case dr.Kind.OwesOutputs(m):
		return "it has yet to deliver its outputs"
	case m.Report.Unsent:
		dr.log().Warn("a machine goes without having delivered its outputs, because it no longer reports", "node", key.Node, "attempt", key.Attempt, "run", key.Run)
	}
	return ""
}

// This file erases a quorum on purpose.

package members

import (
	"context"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

// Erase destroys the machines of a quorum with their data. It takes two steps to lose data, so give the group a count of 0
// first. Erase returns once the order is stored, and is safe to repeat. To found a new database, raise the count once the
// machines are gone.
//
// The error wraps [provisioning.ErrInvalidConfig] if the group is desired or is no quorum, or if the cluster is paused. After
// [provisioning.ErrControllerClosed] or the cause of ctx, the machines may still be erased.
func Erase(ctx context.Context, c *provisioning.Controller, group provisioning.NodeGroupID) error {
	if err := core.Root.AwaitSpec(ctx, c); err != nil {
		return err
	}
	driver := c.Driver()
	machines := sizing.MachinesOf(c, group) // first, so that it has none of a later shape
	t, kept := tenantOf(c, group)
	isQuorum := kept && t.KeepsData || driver.StatusOf(group).Retained
	switch spec := driver.ShapeOf(group).Group(group); {
	case !isQuorum:
		return invalid(group, "Membership", "is not quorum, so the group has nothing to erase")
	case spec != nil && spec.Count > len(spec.Except):
		return invalid(group, "Count", "is %d; set it to 0 before you erase the group", spec.Count)
	case driver.Paused():
		return invalid(group, "ID", "cannot be erased while the cluster is paused, as after a restore; resume it first")
	}
	sizing.NoteErasure(c, group)
	for _, m := range machines {
		sizing.GiveUp(c, m.Key)
	}
	if err := c.WaitStored(ctx); err != nil {
		return err
	}
	if t, kept := tenantOf(c, group); kept {
		t.roster.lookAfterErasure(c)
	}
	return nil
}

// lookAfterErasure lets the keeper see the group without slots and without data, which is when it forgets that the group has been
// up. The caller of Erase may raise the count before the next routine look, and the new machines would then wait for ever to join a
// database that no longer exists.
func (ro *roster) lookAfterErasure(c *provisioning.Controller) {
	ro.keeper.mu.Lock()
	defer ro.keeper.mu.Unlock()
	if ro.serves(c) {
		ro.look()
		ro.rouse() // to store the memo
	}
}

// AllowFounding is called by [sizing.NoteErasure].
func (ro *roster) AllowFounding() {
	ro.keeper.mu.Lock()
	defer ro.keeper.mu.Unlock()
	ro.NoteErasure()
	ro.rouse()
}

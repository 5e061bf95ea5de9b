// This file gives one particular machine back. slots.go keeps the other machines of its group where they are.

package clusters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// Release gives one machine back, and lowers the Count of its group by one. It returns once that is stored. The machine then
// leaves as after any lower Count: it is drained, and a member of a quorum waits for its turn. Take its key from [members.List].
//
// The slot of the machine stays empty, and the manager remembers that gap. So a later Spec only says how many machines it wants,
// and replaces none that could stay. A higher Count fills the gap again. If the group has an Except, you choose its slots
// yourself, so Release adds the slot to that instead, as [provisioning.ClusterShape.Release] does.
//
// Release is safe to repeat, even after a restart, after the group has grown again, or when the machine is gone. A cluster
// remembers its last 1,000 releases for that. The errors are those of [Manager.Update], and
//
//   - [provisioning.ErrUnknownSlot] if the cluster has no such machine, as when that has failed and has been replaced,
//   - [provisioning.ErrNotDesired] if the machine does not count for its group, as a stand-in during a rollout,
//   - [provisioning.ErrInvalidConfig] for a machine of a gang, a task or a sidecar, whose ranks have no gaps.
func (m *Manager) Release(ctx context.Context, name string, machine provisioning.ExternalKey) error {
	return m.inTurn(ctx, name, func(ctx context.Context, c *cluster) error {
		if !c.exists() {
			return notFound(name)
		}
		if err := cmp.Or(c.whyNoChange(), c.damage); err != nil {
			return err
		}
		if machine.Run == c.entry.Run && slices.Contains(c.entry.Slots.Released, machine.Attempt) {
			return c.accept(ctx) // The first call may have ended with ErrStore.
		}
		r, err := c.findRelease(machine)
		if err != nil {
			return err
		}
		return c.applyWith(ctx, r.lower(c.entry.copySpec()), slotRequest{release: r})
	})
}

// A release is a machine that is to be given back. Its zero value is none.
type release struct {
	attempt provisioning.NodeAttemptID
	group   provisioning.NodeGroupID
	index   int // of the slot that it is in
	serves  int // the slot of the shape that it counts for, which is another one for a stand-in that was kept
}

// findRelease returns the release of a machine, or the reason to refuse that.
func (c *cluster) findRelease(machine provisioning.ExternalKey) (release, error) {
	if c.controller == nil {
		return release{}, fmt.Errorf("%w: the cluster %q has yet to read its records: %v", provisioning.ErrUnknownSlot, c.name, c.shown.Load().err)
	}
	n, isKnown := lifecycle.Find(c.controller.Driver(), machine)
	if machine.Run != c.entry.Run || !isKnown || !n.HasMachine() {
		return release{}, fmt.Errorf("%w: the cluster %q has no machine with attempt %d in %.200q", provisioning.ErrUnknownSlot, c.name, machine.Attempt, machine.Node)
	}
	var f faults
	f.check(c.entry.Spec.Groups[n.Group].isSized(), n.Group, "Members", "makes it a gang, a task or a sidecar, which can release no machine; lower its count instead")
	if f != nil {
		return release{}, errors.Join(f...)
	}
	r := release{attempt: machine.Attempt, group: n.Group, index: n.Index, serves: c.slotServedBy(n.Group, n.Index)}
	if !hasSlot(c.entry.machinesOf(n.Group), r.serves) {
		return release{}, fmt.Errorf("%w: %s is a stand-in, or is being given back already", provisioning.ErrNotDesired, machine.Node)
	}
	return r, nil
}

// lower returns a Spec that has one machine fewer. It modifies the groups of spec.
func (r release) lower(spec Spec) Spec {
	g := spec.Groups[r.group]
	if len(g.Machines.Except) > 0 {
		g.Machines.Except = withSlots(g.Machines.Except, r.serves)
	} else {
		g.Machines.Count--
	}
	spec.Groups[r.group] = g
	return spec
}

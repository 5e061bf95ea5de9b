// This file tells the renter of a gang how its renting goes, and sets the count that the renter chooses (M8).

package members

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/swactor/provisioning"
)

// resize sets the count of a gang (M8).
func (t *tenant) resize(ctx context.Context, c *provisioning.Controller) error {
	k, s := t.keeper, t.readSupply(c)
	k.mu.Lock()
	renters := make([]*renter, len(k.gangs))
	for i, gang := range k.gangs {
		renters[i] = &gang.renter
	}
	needs, decided := t.needsMachines()
	if !needs {
		s.wanted = 0
	}
	if len(t.task.Done) > 0 { // the slot that lacks a machine has nothing more to do
		s.rented = s.count
	}
	s.paused = s.paused || !decided
	count := t.renter.size(s, hasTurn(renters, slices.Index(k.gangs, t), s.now))
	k.mu.Unlock()
	if count == s.count || !decided {
		return nil
	}
	err := c.Update(ctx, func(shape *provisioning.ClusterShape) {
		if spec := shape.Group(t.ID); spec != nil {
			spec.Count, spec.Except = count, nil
		}
	})
	switch {
	case errors.Is(err, provisioning.ErrTeardown):
	case err != nil:
		return fmt.Errorf("the count of the gang cannot be set to %d: %w", count, err)
	case count == 0 && s.wanted > 0:
		slog.Warn("a gang cannot get all its machines, so it gives back those that it has and tries again", "group", t.ID, "has", s.rented, "needs", s.count)
		k.mu.Lock()
		defer k.mu.Unlock()
		t.renter.gaveBack(s)
	}
	return nil
}

func (t *tenant) readSupply(c *provisioning.Controller) supply {
	driver := c.Driver()
	s := supply{now: instant(c.ActiveTime()), paused: driver.Paused(), billed: driver.StatusOf(t.ID).Billed > 0}
	spec := driver.ShapeOf(t.ID).Group(t.ID)
	if spec == nil {
		return s
	}
	s.wanted, s.count, s.alternatives = t.Count, spec.Count, len(spec.Capacity.Alternatives)
	isRefusal := func(cause provisioning.FailureCause) bool {
		return cause == provisioning.OutOfCapacity || cause == provisioning.QuotaReached
	}
	var soldOut, calling bool
	for i := range spec.Count {
		slot := provisioning.NewLogicalNodeID(t.ID, i)
		n, _ := driver.Node(slot)
		hasMachine := n.Record.Lease != "" && n.Record.Stage != provisioning.StageDestroyed
		s.vacant = s.vacant || !hasMachine
		switch {
		case hasMachine && n.Intent != provisioning.Deleting:
			s.rented++
		case hasMachine:
		case n.Pending != nil && n.Pending.Kind == provisioning.CreateLease:
			calling = true
		default:
			e, _ := c.Explain(slot)
			key := provisioning.ExternalKey{Run: n.Record.Spec.RunID, Node: slot, Attempt: n.Attempt}
			s.refused = s.refused || e.Capped || isRefusal(n.Record.FailedCause) || isRefusal(driver.Standing(key).Setback)
			soldOut = soldOut || e.SoldOut
		}
	}
	// Slots also count as sold out while another one probes their alternative, and that call may just be slow.
	s.refused = s.refused || soldOut && !calling
	return s
}

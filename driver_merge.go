// This file lets a deploy keep what was set at run time.
//
// Suppose that the code asks for 3 machines, and that an operator has raised the count to 20. A
// deploy of a new image still says 3, although nobody means that. So the Store remembers the sizes
// of the last whole shape, which are the base, and a start applies a size only if it differs from
// the base. It also leaves alone the groups that are in neither, because only Update can have added
// those. In all other respects the shape of the start replaces the stored one.

package provisioning

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
)

// baseOf returns the base that a whole shape leaves for the next start, or nil if starts do not merge.
func (c *Config) baseOf(shape ClusterShape) baseShape {
	if !c.mergesStarts {
		return nil
	}
	base := make(baseShape, len(shape.Groups))
	for _, g := range shape.Groups {
		base[g.GroupID] = baseSize{}
		if !c.hasTenantSize(g.GroupID) {
			base[g.GroupID] = baseSize{g.Count, slices.Clone(g.Except)}
		}
	}
	return base
}

// hasTenantSize reports whether the rules of config_sizes.go apply to a group instead of those here.
func (c *Config) hasTenantSize(group NodeGroupID) bool {
	return c.terms[group].Sized || c.isTenantless(group)
}

// A keptGroup is a group for which a start has kept something that its shape does not say.
type keptGroup struct {
	id      NodeGroupID
	slots   int  // the number that was kept
	offered int  // the number in the shape of the start
	isAdded bool // that shape lacks the group
}

// mergeStart returns offered with the sizes and the groups of stored that were set at run time.
// Without a base, any of them may have been, so all are kept.
func (c *Config) mergeStart(offered, stored ClusterShape, base baseShape) (merged ClusterShape, kept []keptGroup) {
	if !c.mergesStarts || offered.Generation != 0 {
		return offered, nil
	}
	positions := make(map[NodeGroupID]int, len(offered.Groups))
	for i, g := range offered.Groups {
		positions[g.GroupID] = i
	}
	merged = offered
	merged.Groups = slices.Clone(offered.Groups)
	for _, old := range stored.Groups {
		_, slots := countAndSlots(&old)
		lastSize, wasOffered := base[old.GroupID]
		position, isOffered := positions[old.GroupID]
		switch {
		case c.hasTenantSize(old.GroupID):
		case isOffered:
			next := &merged.Groups[position]
			isUnchanged := base == nil || wasOffered && lastSize.equal(sizeOf(next))
			if isUnchanged && !sizeOf(&old).equal(sizeOf(next)) {
				_, offeredSlots := countAndSlots(next)
				kept = append(kept, keptGroup{id: old.GroupID, slots: slots, offered: offeredSlots})
				copySize(next, &old)
			}
		case !wasOffered:
			kept = append(kept, keptGroup{id: old.GroupID, slots: slots, isAdded: true})
			merged.Groups = append(merged.Groups, old)
		}
	}
	return merged, kept
}

// emptyGroupsErr returns an error for Status.NotInForce if a start has kept groups empty for which
// its shape has slots. The deploy has then reached no machine, and the cluster still converges.
func emptyGroupsErr(kept []keptGroup) error {
	var errs []error
	for _, g := range kept {
		if g.slots == 0 && g.offered > 0 {
			errs = append(errs, fmt.Errorf("provisioning: the group %q stays empty, as an update has made it, although the starting shape has a count of %d; "+
				"set its count in another update", g.id, g.offered))
		}
	}
	return errors.Join(errs...)
}

// recoverBase brings the record of a store up to date that has only the digest of its last start.
// offered is the valid shape of this start.
//
// The digest may include the defaults that service.Safe used to write into a shape, and that must
// not make an unchanged program look like a deploy. If the shape has really changed, the last one
// is known only if no update has changed it since, apart from the sizes that tenants have set.
func (d *ClusterDriver) recoverBase(shape ClusterShape, offered *Desired) {
	config, stored := &d.cluster.config, &d.storage.shape
	if !config.hasDefaults() || stored.Base != nil {
		return
	}
	wasLastStart := func(guess ClusterShape) bool {
		desired, err := expand(guess, maxIndex)
		return err == nil && bytes.Equal(desired.digest[:], stored.Started)
	}
	withoutTenantSizes := stored.Shape
	withoutTenantSizes.Groups = slices.Clone(stored.Shape.Groups)
	for _, id := range config.sized {
		if old, next := withoutTenantSizes.Group(id), shape.Group(id); old != nil && next != nil {
			copySize(old, next)
		}
	}

	switch {
	case wasLastStart(shape):
		d.latest.base = config.baseOf(shape)
	case wasLastStart(withSpelledOutDefaults(shape)):
		d.storage.setStarted(offered.digest[:])
		d.latest.base = config.baseOf(shape)
	case wasLastStart(withoutTenantSizes):
		d.latest.base = config.baseOf(withoutTenantSizes)
	}
	if d.latest.base != nil {
		d.storage.setDesired(d.latest)
	}
}

// withSpelledOutDefaults returns shape as a store of format 4 has it if service.Safe was used.
func withSpelledOutDefaults(shape ClusterShape) ClusterShape {
	shape.Groups = slices.Clone(shape.Groups)
	for i := range shape.Groups {
		setDefault(&shape.Groups[i].Rollout.HaltAfter, 3)
		setDefault(&shape.Groups[i].Health.ToleranceSeconds, 600)
	}
	return shape
}

// logKeptGroups logs what the start has kept of the stored shape, although its own shape differs.
func (d *ClusterDriver) logKeptGroups(logger *slog.Logger) {
	for _, g := range d.keptAtStart {
		if g.isAdded {
			logger.Info("the starting shape lacks a group that was added at run time, so it stays", "group", g.id, "count", g.slots)
		} else {
			logger.Info("a group keeps the count that was set at run time", "group", g.id, "count", g.slots, "startingCount", g.offered)
		}
	}
}

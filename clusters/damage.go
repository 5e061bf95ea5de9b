// This file lets a Spec repair a cluster whose records are damaged, so that nobody has to restore all customers for one.
//
// A damaged entry is replaced, and the records of the controller supply its run. If one of those is damaged, all of them are
// discarded, and the controller finds its machines as after the loss of a store. Discarding only the record of one node would
// not cause the pause in which a quorum takes that member back.

package clusters

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/members"
)

// discardKey is a record without a checksum. It keeps the records of a controller unreadable until all of them are gone.
const discardKey = runPrefix + "discarded"

// remains returns the run and the groups with data, as far as the intact records of the controller tell them.
func (all records) remains() (run provisioning.RunID, withData []provisioning.NodeGroupID) {
	var ofRun []provisioning.Record
	for r := range all.Load(context.Background()) {
		ofRun = append(ofRun, r)
	}
	return core.Root.Salvage(ofRun)
}

// hasRun reports whether the controller has stored anything.
func (all records) hasRun() bool {
	for range all.Load(context.Background()) {
		return true
	}
	return false
}

// checkRepair reports whether the records of the controller are damaged, so that they have to be discarded. The error says
// why spec cannot repair the cluster.
func (c *cluster) checkRepair(ctx context.Context, spec Spec, all records) (discards bool, err error) {
	if c.controller != nil { // it could read everything
		return false, nil
	}
	billed, damage := provisioning.BilledInStore(ctx, all)
	_, withData := all.remains()
	switch {
	case errors.Is(damage, provisioning.ErrStoreVersion):
		return false, damage
	case c.entry.Run == "":
		return false, fmt.Errorf("%w: no record of the cluster %q names its run; adopt that, or delete the cluster", provisioning.ErrStoreCorrupt, c.name)
	case c.damage != nil && c.whyNoData(spec) != nil:
		return false, fmt.Errorf("%w: %w", provisioning.ErrStoreCorrupt, c.whyNoData(spec))
	case damage != nil:
		listed, err := c.list(ctx, c.entry.dataWith(c.entry.Run, spec)) // without a list, the machines would leak
		if err != nil {
			return false, errors.Join(damage, err)
		}
		if c.damage != nil && len(withData) == 0 { // the shape may be lost too, and then only the machines know
			heard, err := c.manager.awaitReports(ctx, listed)
			if err != nil {
				return false, err
			}
			if id := spec.unprovenGroup(heard, listed); id != "" {
				return false, fmt.Errorf("%w: no machine of the group %q reports, so it may be a quorum; switch one on", provisioning.ErrStoreCorrupt, id)
			}
			withData = groupsWithData(heard, listed)
		}
		for _, machine := range listed {
			billed = append(billed, provisioning.BilledSlot{Key: machine.Key})
		}
	}
	if c.damage != nil {
		err = spec.checkAgainstMachines(billed, withData)
	}
	return damage != nil, err
}

// checkAgainstMachines refuses a Spec that lacks a group with machines, or in which a group with data is no quorum. It
// stands in for the comparison with the last Spec, which is lost (K3).
func (s Spec) checkAgainstMachines(billed []provisioning.BilledSlot, withData []provisioning.NodeGroupID) error {
	hasMachines := make(map[provisioning.NodeGroupID]bool)
	for _, slot := range billed {
		id, _, _ := sizing.SlotOf(slot.Key.Node)
		hasMachines[id] = true
	}
	var f faults
	var quorums []provisioning.NodeGroupID
	for _, id := range slices.Sorted(maps.Keys(hasMachines)) {
		if _, has := s.Groups[id]; slices.Contains(withData, id) {
			quorums = append(quorums, id)
		} else {
			f.check(!has, id, "name", "is missing, and the group has machines; to replace a damaged spec, include it, if only with a count of 0")
		}
	}
	return errors.Join(append(f, s.keepsData(quorums))...)
}

// keepsData refuses a Spec that lacks a quorum for one of these groups.
func (s Spec) keepsData(groups []provisioning.NodeGroupID) error {
	var f faults
	for _, id := range slices.Compact(slices.Sorted(slices.Values(groups))) {
		f.check(s.Groups[id].Members.Membership != members.Quorum, id, "Members", "must be a quorum, because the machines of the group have data")
	}
	return errors.Join(f...)
}

// discardDamaged deletes all records of the controller if c.discards is set. Call it only after the entry has been stored,
// because that is then the only record with the run.
func (c *cluster) discardDamaged(ctx context.Context) error {
	if !c.discards {
		return nil
	}
	// The store may keep any first part of a failed commit, so discardKey is written first and deleted last.
	changes := []provisioning.Record{{Key: discardKey, Value: []byte{0}}}
	for _, key := range slices.Sorted(maps.Keys(c.store.copy())) {
		if strings.HasPrefix(key, runPrefix) && key != discardKey {
			changes = append(changes, provisioning.Record{Key: key})
		}
	}
	if err := c.store.commit(ctx, append(changes, provisioning.Record{Key: discardKey})...); err != nil {
		return fmt.Errorf("%w: %w", provisioning.ErrStore, err)
	}
	c.discards = false
	c.log().Warn("the damaged records of a cluster were discarded, so it goes on as after a restore")
	return nil
}

// This file reaches the features that only other packages of this repository can use, such as keepers.
//
// It is the only file of this program that imports internal packages, and each commit is built with its own version
// of it. So when such a package moves, or a name in it changes, edit this file like any other. Keep the names that
// it declares, because the other files have to compile with its earlier versions.

package main

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
)

type groupList = []provisioning.NodeGroupID

// addKeeper makes a tenant the keeper of its group.
func addKeeper(config *provisioning.ControllerConfig, t tenant, r role) {
	core.AddKeeper(config, t.group, keeper{t, r})
	terms := core.Terms{HoldsStrays: t.process.h.setup.HoldsStrays}
	if r.HeldAtZero {
		terms.HeldAtZero = groupList{t.group}
	}
	if r.Returning {
		terms.Returning = groupList{t.group}
	}
	if r.NoFallback {
		terms.NoFallback = groupList{t.group}
	}
	core.AddTerms(config, terms)
}

var _ core.Timed = tenant{}

// EndAfter asks for machines that end their own bill, in one of the groups.
func (t tenant) EndAfter(context.Context, provisioning.BootSpec) (time.Duration, error) {
	if t.group == groupIDs[0] {
		return 48 * time.Hour, nil
	}
	return 0, nil
}

type keeper struct {
	tenant tenant
	role   role
}

func (k keeper) Bind(config *provisioning.ControllerConfig) seam.Wish {
	r := k.role
	size := seam.Wish{IsSized: r.Sized, Size: r.Size, FromShape: r.Size == 0, Dwindles: r.Dwindles}
	if g := config.Shape.Group(k.tenant.group); g != nil && size.FromShape {
		size.Size = g.Count
	}
	return size
}

func (keeper) JudgeSpec(spec provisioning.NodeGroupSpec, _ float64) []provisioning.ShapeFault {
	if spec.Shape.Image == imageUnknown {
		return []provisioning.ShapeFault{{Field: "shape.image", Problem: "is unknown to the keeper"}}
	}
	return nil
}

func (keeper) JudgeCount(count int) []provisioning.ShapeFault {
	if count%2 == 1 {
		return []provisioning.ShapeFault{{Field: "count", Problem: "is set by the keeper"}}
	}
	return nil
}

func (k keeper) LastWord(_ context.Context, key provisioning.ExternalKey) error {
	return k.tenant.beforeDestroy(key)
}

func (k keeper) SetSize(size int, _ func())             { k.tenant.process.sizes[k.tenant.group] = size }
func (keeper) Secrets() map[string]string               { return nil }
func (keeper) HasResized(*provisioning.Controller) bool { return false }
func (keeper) IsAtSize(*provisioning.Controller) bool   { return true }

// lineage deletes the memos of a group that leaves the shape.
type lineage struct{}

func (lineage) Obsolete(c *provisioning.Controller, isWanted func(provisioning.NodeGroupID) bool) map[provisioning.NodeGroupID][]provisioning.Record {
	deletions := make(map[provisioning.NodeGroupID][]provisioning.Record)
	for _, id := range groupIDs {
		for _, memo := range c.Memos(string(id)) {
			if !isWanted(id) {
				deletions[id] = append(deletions[id], provisioning.Record{Key: memo.Key})
			}
		}
	}
	return deletions
}

func (lineage) Succeed(core.Lineage, map[provisioning.NodeGroupID]seam.Fate) {}

// allowReconfiguring prepares a configuration for reconfigure.
func allowReconfiguring(config *provisioning.ControllerConfig) {
	core.Manage(config)
	core.SetLineage(config, lineage{})
}

func reconfigure(c *provisioning.Controller, next provisioning.ControllerConfig, isUnchanged func(provisioning.NodeGroupID) bool) error {
	return core.Reconfigure(context.Background(), c, next, isUnchanged)
}

// succeed lets a new controller go on with what a closed one has observed.
func succeed(config *provisioning.ControllerConfig, last *provisioning.Controller) {
	core.Succeed(config, last)
}

// setCount resizes a group as its keeper does.
func setCount(c *provisioning.Controller, id provisioning.NodeGroupID, count int) error {
	return core.SetCount(context.Background(), c, core.Count{Group: id, Count: count})
}

// adoptable returns the forgotten machines with data that a group can take back.
func adoptable(c *provisioning.Controller, id provisioning.NodeGroupID) []provisioning.ExternalKey {
	return core.Adoptable(c, id)
}

// keeperView returns what a keeper can read about the machine with that key and its group.
func keeperView(c *provisioning.Controller, id provisioning.NodeGroupID, key provisioning.ExternalKey) []any {
	return []any{core.Adoptable(c, id), core.Forgotten(c), core.AwaitsList(c, id), core.IsOutdated(c, key), len(core.Calls(c))}
}

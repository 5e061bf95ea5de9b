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

// addKeeper makes a tenant the supervisor of its group.
func addKeeper(config *provisioning.ControllerConfig, t tenant, r role) {
	core.Root.AddKeeper(config, keeper{&supervisor{tenant: t, role: r}})
}

// EndAfter asks for machines that end their own bill, in one of the groups.
func (t tenant) EndAfter(context.Context, provisioning.BootSpec) (time.Duration, error) {
	if t.group == groupIDs[0] {
		return 48 * time.Hour, nil
	}
	return 0, nil
}

type supervisor struct {
	tenant
	role role
	size int
}

func (s *supervisor) Terms() seam.Terms {
	r := s.role
	return seam.Terms{Sized: r.Sized, HeldAtZero: r.HeldAtZero, Returning: r.Returning, NoFallback: r.NoFallback}
}

func (s *supervisor) AskedSize() seam.AskedSize {
	return seam.AskedSize{Size: s.size, FromShape: s.role.Size == 0, Dwindles: s.role.Dwindles}
}

func (*supervisor) RetryPolicy(own, _ provisioning.RetryPolicy) provisioning.RetryPolicy { return own }
func (*supervisor) FillIn(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec    { return spec }
func (*supervisor) AtStart(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec   { return spec }
func (*supervisor) JudgePlan(provisioning.UpdatePlan) error                              { return nil }

func (*supervisor) JudgeSpec(spec provisioning.NodeGroupSpec, _ float64) []provisioning.ShapeFault {
	if spec.Shape.Image == imageUnknown {
		return []provisioning.ShapeFault{{Field: "shape.image", Problem: "is unknown to the keeper"}}
	}
	return nil
}

func (*supervisor) JudgeCount(count int) []provisioning.ShapeFault {
	if count%2 == 1 {
		return []provisioning.ShapeFault{{Field: "count", Problem: "is set by the keeper"}}
	}
	return nil
}

func (s *supervisor) LastWord(_ context.Context, key provisioning.ExternalKey) error {
	return s.beforeDestroy(key)
}

func (s *supervisor) SetSize(size int, _ func())               { s.process.sizes[s.group] = size }
func (*supervisor) Secrets() map[string]string                 { return nil }
func (*supervisor) ProgramDigest() string                      { return "" }
func (*supervisor) KeepStoredProgram(*provisioning.Controller) {}
func (*supervisor) HasResized(*provisioning.Controller) bool   { return false }
func (*supervisor) IsAtSize(*provisioning.Controller) bool     { return true }

// A keeper has at most one group.
type keeper struct{ supervisor *supervisor }

func (k keeper) Bind(config provisioning.ControllerConfig) (map[provisioning.NodeGroupID]provisioning.Tenant, error) {
	s := k.supervisor
	if s == nil {
		return nil, nil
	}
	s.size = s.role.Size
	if g := config.Shape.Group(s.group); g != nil && s.size == 0 {
		s.size = g.Count
	}
	return map[provisioning.NodeGroupID]provisioning.Tenant{s.group: s}, nil
}

func (k keeper) HoldsStrays() bool {
	return k.supervisor != nil && k.supervisor.process.h.setup.HoldsStrays
}

// Obsolete deletes the memos of a group that leaves the shape.
func (keeper) Obsolete(c *provisioning.Controller, isWanted func(provisioning.NodeGroupID) bool) map[provisioning.NodeGroupID][]provisioning.Record {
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

func (keeper) Succeed(any, map[provisioning.NodeGroupID]seam.Fate) {}

// allowReconfiguring prepares a configuration for reconfigure.
func allowReconfiguring(config *provisioning.ControllerConfig) {
	core.Root.HostOf(config).Reconfigures = true
	core.Root.AddKeeper(config, keeper{})
}

func reconfigure(c *provisioning.Controller, next provisioning.ControllerConfig, isUnchanged func(provisioning.NodeGroupID) bool) error {
	return core.Root.Reconfigure(context.Background(), c, next, isUnchanged)
}

// succeed lets a new controller go on with what a closed one has observed.
func succeed(config *provisioning.ControllerConfig, last *provisioning.Controller) {
	core.Root.Succeed(config, last)
}

// setCount resizes a group as its keeper does.
func setCount(c *provisioning.Controller, id provisioning.NodeGroupID, count int) error {
	return core.Root.SetCount(context.Background(), c, id, count, nil)
}

// adoptable returns the forgotten machines with data that a group can take back.
func adoptable(c *provisioning.Controller, id provisioning.NodeGroupID) []provisioning.ExternalKey {
	return core.Root.Adoptable(c, id)
}

// keeperView returns what a keeper can read about the machine with that key and its group.
func keeperView(c *provisioning.Controller, id provisioning.NodeGroupID, key provisioning.ExternalKey) []any {
	return []any{core.Root.Adoptable(c, id), core.Root.Forgotten(c), core.Root.AwaitsList(c, id), core.Root.StandingOf(c, key).IsOutdated, len(core.Root.Calls(c))}
}

// This file is the controller's side of package internal/core, through which the other packages of this repository reach it.

package provisioning

import (
	"context"
	"log/slog"
	"maps"
	"slices"

	"github.com/swactor/provisioning/internal/seam"
)

func init() {
	seam.Root = seam.Functions[ControllerConfig, Controller, NodeGroupSpec, ShapeFault, ExternalKey, ObservationKind, Store, Record, NodeGroupID]{
		AddKeeper:         (*ControllerConfig).addKeeper,
		AddTerms:          (*ControllerConfig).addTerms,
		SetLineage:        func(c *ControllerConfig, l lineage) { c.lineage = l },
		NoteDefaultBudget: (*ControllerConfig).noteDefaultBudget,
		Manage:            func(c *ControllerConfig) { c.managed = true },
		Succeed:           func(c *ControllerConfig, last *Controller) { c.predecessor = last },

		Reconfigure: (*Controller).reconfigure,
		Resize:      (*Controller).resize,

		Logger:     func(c *Controller) *slog.Logger { return orDefaultLogger(c.caller.Logger) },
		IsClosed:   func(c *Controller) bool { return c.closed.Load() },
		Calls:      (*Controller).runningCalls,
		Adoptable:  func(c *Controller, id NodeGroupID) []ExternalKey { return c.driver.adoptableKeys(id) },
		Forgotten:  func(c *Controller) []ExternalKey { return c.driver.forgottenKeys() },
		AwaitsList: func(c *Controller, id NodeGroupID) bool { return c.driver.awaitsListOf(id) },
		Revision:   func(c *Controller) seam.Revision { return c.driver.revision() },
		IsOutdated: func(c *Controller, key ExternalKey) bool { return c.driver.isOutdated(key) },
		ReadMemos:  memosInStore,
		Salvage:    salvage,
		ListRun:    (*ControllerConfig).listRun,

		AwaitsFollows: func(c *Controller) bool { return c.follows.queued.Load() > 0 },
		LacksLimiter:  (*Controller).lacksLimiter,

		Adopt: adoptRequested, Heard: nodeHeard, Rebooted: nodeRebooted, TakeBack: requestTakenBack, Missed: nodeMissed, Excused: nodeExcused,
	}
}

type (
	groupKeeper  = seam.Keeper[ControllerConfig, Controller, NodeGroupSpec, ShapeFault, ExternalKey]
	groupKeepers map[NodeGroupID]groupKeeper
	lineage      = seam.Lineage[Controller, Record, NodeGroupID]
)

func (c *ControllerConfig) addKeeper(group NodeGroupID, k groupKeeper) {
	c.keepers = maps.Collect(maps.All(c.keepers))
	c.keepers[group] = k
}

func (c *ControllerConfig) noteDefaultBudget(spec NodeGroupSpec) {
	c.defaultBudgets = append(slices.Clip(c.defaultBudgets), budgetOfGroup(&spec))
}

// groupBudget says how far a rollout of a group may go above and below its count.
type groupBudget struct {
	group                 NodeGroupID
	surge, maxUnavailable Share
}

func budgetOfGroup(spec *NodeGroupSpec) groupBudget {
	return groupBudget{spec.GroupID, spec.Rollout.Surge, spec.Rollout.MaxUnavailable}
}

// bindKeepers lets them complete the configuration, and returns what the driver has to know of them.
func (c *ControllerConfig) bindKeepers() (groupJudges, map[NodeGroupID]*keptGroup) {
	judges, kept := make(groupJudges), make(map[NodeGroupID]*keptGroup)
	for _, id := range slices.Sorted(maps.Keys(c.keepers)) {
		judges[id] = c.keepers[id]
		spec := c.Shape.Group(id)
		wish := c.keepers[id].Bind(c, spec != nil && slices.Contains(c.defaultBudgets, budgetOfGroup(spec)))
		if wish.IsSized && slices.Contains(c.Sized, id) {
			kept[id] = &keptGroup{Wish: wish}
		}
	}
	return judges, kept
}

func (c *Controller) keepersAreAtSize() bool {
	t := c.tenants.Load()
	for id := range t.kept {
		if !t.keepers[id].IsAtSize(c) {
			return false
		}
	}
	return true
}

// addTerms keeps what is there, because a controller may have several keepers.
func (c *ControllerConfig) addTerms(terms custodyTerms) {
	c.terms = custodyTerms{
		HeldAtZero:  sortedSet(c.terms.HeldAtZero, terms.HeldAtZero...),
		HoldsStrays: c.terms.HoldsStrays || terms.HoldsStrays,
		Returning:   sortedSet(c.terms.Returning, terms.Returning...),
		NoFallback:  sortedSet(c.terms.NoFallback, terms.NoFallback...),
	}
}

func (c *ControllerConfig) listRun(ctx context.Context, run string) (all []seam.Listed[ExternalKey], err error) {
	sources, _ := sourcesOf(c.Backend)
	if len(sources) == 0 {
		return nil, ErrNoLister
	}
	for _, source := range sources {
		var found []Machine
		if err := callWithin(ctx, DefaultInventoryInterval, func(ctx context.Context) (err error) {
			found, err = source.list(ctx, RunID(run))
			return err
		}); err != nil {
			return nil, err
		}
		for _, m := range found {
			if m.Key.Run == RunID(run) {
				all = append(all, seam.Listed[ExternalKey]{Key: m.Key, Dead: m.Dead})
			}
		}
	}
	return all, nil
}

func (c *Controller) secretsOf(group string) map[string]string {
	if k := c.keeperOf(NodeGroupID(group)); k != nil {
		return k.Secrets()
	}
	return nil
}

func (c *Controller) resize(ctx context.Context, r seam.Resize[NodeGroupID]) error {
	return c.offer(func() error {
		return c.driver.update(ctx, privileges{setsCount: true, skipsGuard: r.IsApproved}, func(shape *ClusterShape) {
			if spec := shape.Group(r.Group); spec != nil {
				spec.Count, spec.Except = r.Count, r.Except
			}
		})
	})
}

func (c *Controller) runningCalls() (all []seam.Call) {
	for _, call := range c.executor.Running() {
		all = append(all, func() (runs, isOverdue bool) {
			running := c.executor.Running()
			i, runs := slices.BinarySearchFunc(running, call.Operation, func(r RunningCall, id OperationID) int { return compareOperations(r.Operation, id) })
			return runs, runs && running[i].Expired
		})
	}
	now := c.clock.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.calls {
		all = append(all, func() (runs, isOverdue bool) {
			isLate := c.clock.Now().Sub(now) > call.timeout
			c.mu.Lock()
			defer c.mu.Unlock()
			runs = slices.Contains(c.calls, call)
			return runs, runs && isLate
		})
	}
	return all
}

func (c *Controller) lacksLimiter() bool {
	c.driver.world.Lock()
	defer c.driver.world.Unlock()
	return slices.ContainsFunc(c.driver.paces(), func(p Pace) bool { return !isLimited(c.backend, p.Provider) })
}

func (d *ClusterDriver) isOutdated(key ExternalKey) bool {
	d.world.Lock()
	defer d.world.Unlock()
	n, want := d.state.find(key.Node), d.working.find(key.Node)
	isOnRecord := n != nil && n.key() == key
	return isOnRecord && want != nil && !n.fits(want)
}

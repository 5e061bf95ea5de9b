// This file turns the setup of a history into the configuration of a controller.

package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// newConfig returns the configuration of a process, without the fields that withRoles sets.
func (p *process) newConfig() provisioning.ControllerConfig {
	h := p.h
	s := h.setup
	calls, cancelCalls := context.WithCancel(context.Background())
	p.cancelCalls = cancelCalls
	config := provisioning.ControllerConfig{
		Shape:   h.shape,
		Backend: p.newBackend(),
		OnEvent: p.onEvent,
		Logger:  newLogger(p.note),
		Clock:   p,
		Go:      p.spawn,
		Context: calls,
		Tick:    time.Hour,

		Retry:              s.Retry,
		MaxInFlight:        s.MaxInFlight,
		FirstAttempt:       s.FirstAttempt,
		SettleTime:         s.SettleTime,
		MaxLossShare:       s.MaxLossShare,
		Orphans:            s.Orphans,
		Overlap:            s.Overlap,
		InventoryInterval:  s.InventoryInterval,
		CheckInterval:      s.CheckInterval,
		StoreProbeInterval: s.StoreProbeInterval,
		MayStillWork:       func(key provisioning.ExternalKey) bool { return key.Attempt%3 == 0 },
	}
	if s.HasJournal {
		config.Journal = lineWriter(p.writeJournal)
	}
	if s.Guarded {
		config.Guard = p.guard
	}
	if s.HasDefaults {
		config.Defaults = withDefaultRollout
	}
	if !s.HasStore {
		config.Store = provisioning.NoStore
		if !h.oneIn(4) { // otherwise the attempts of two processes collide
			config.FirstAttempt = max(s.FirstAttempt, h.cloud.lastAttempt+1)
		}
		return config
	}
	config.Store = storeClient{h.store, p}
	if h.process == nil {
		return config
	}
	switch h.IntN(20) {
	case 0, 1, 2: // the stored shape stays in force
		config.Shape = provisioning.ClusterShape{RunID: h.shape.RunID}
	case 3, 4:
		config.Shape.Generation = uint64(1 + h.IntN(12))
	case 5:
		config.Store = provisioning.Volatile(config.Store)
	}
	return config
}

// withRoles adds the tenants and the other settings of single groups.
func (p *process) withRoles(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	s := p.h.setup
	config.Tenants = make(map[provisioning.NodeGroupID]provisioning.Tenant)
	config.GroupRetry = make(map[provisioning.NodeGroupID]provisioning.RetryPolicy)
	for _, id := range groupIDs {
		r := s.Roles[id]
		addIf := func(condition bool, list *[]provisioning.NodeGroupID) {
			if condition {
				*list = append(*list, id)
			}
		}
		addIf(r.Sized, &config.Sized)
		addIf(r.Stateful, &config.Stateful)
		addIf(r.AskDuringBoot, &config.AskDuringBoot)
		addIf(r.KeepOutdated, &config.KeepOutdated)
		if r.HasTenant {
			config.Tenants[id] = tenant{p, id}
		}
		if r.HasKeeper {
			addKeeper(&config, tenant{p, id}, r)
		}
		if r.Retry != nil && config.Shape.Group(id) != nil {
			config.GroupRetry[id] = *r.Retry
		}
	}
	if s.Managed {
		allowReconfiguring(&config)
	} else if len(config.Tenants) == 0 && !p.backendDrains() {
		dropDrainTimeouts(&config)
	}
	return config
}

func (p *process) backendDrains() bool {
	s := p.h.setup
	kinds := providerKinds
	if s.SharedClient {
		kinds = kinds[:1]
	}
	return slices.ContainsFunc(kinds, func(kind provisioning.ProviderKind) bool {
		return s.Abilities[kind] != onlyRents && s.Abilities[kind] != lists
	})
}

// dropDrainTimeouts removes the settings that a controller refuses if nothing can drain a node.
func dropDrainTimeouts(config *provisioning.ControllerConfig) {
	config.Retry.DrainTimeout = 0
	for id, policy := range config.GroupRetry {
		policy.DrainTimeout = 0
		config.GroupRetry[id] = policy
	}
}

func (p *process) guard(plan provisioning.UpdatePlan) error {
	p.note("guard", plan)
	if len(plan.Deletes) > 2 || len(plan.Inserts) > 4 {
		return errors.New("it changes too many slots")
	}
	return nil
}

func withDefaultRollout(g provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
	if g.Rollout == (provisioning.Rollout{}) {
		g.Rollout = provisioning.Rollout{Surge: 1, HaltAfter: 2}
	}
	return g
}

// This file adds the figures of pools and scalers to the page.

package status

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/notices"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/pool"
)

// poolsOf returns the figures of each tenant that has the method Stats of a pool.
func poolsOf(c *provisioning.Controller, s provisioning.Status) (pools []pool.Stats) {
	for _, g := range s.Groups {
		if tenant, ok := core.As[core.Counter[pool.Stats]](c.Tenant(g.Group)); ok {
			pools = append(pools, tenant.Stats())
		}
	}
	return pools
}

// scalers has the groups that a scaler of package agents sizes.
type scalers = map[provisioning.NodeGroupID]notices.Scaler

func (l workload) scalers(s provisioning.Status) scalers {
	all := make(scalers)
	for _, g := range s.Groups {
		tenant := l.controller.Tenant(g.Group)
		if scaler, ok := core.As[core.Scaler](tenant); ok {
			facts := notices.Scaler{Places: scaler.Places(), Offline: l.offlineIn(g.Group)}
			if queue, watches := core.As[core.QueueWatcher](tenant); watches {
				facts.StandsStill, facts.NeedsProbe = queue.StandsStill()
			}
			if delayer, is := core.As[core.Delayer](tenant); is {
				facts.HeldUp = delayer.HeldUp()
			}
			all[g.Group] = facts
		}
	}
	return all
}

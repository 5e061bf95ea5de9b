// This file shows what only a scaler knows about its agents. To the controller, their nodes are simply ready or released.

package status

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// offlineAgents says for how long each has been offline.
type offlineAgents = map[provisioning.ExternalKey]time.Duration

func (l workload) keyOf(e *provisioning.Explanation) provisioning.ExternalKey {
	return provisioning.ExternalKey{Run: l.run, Node: e.Node, Attempt: e.Attempt}
}

func (l workload) offlineIn(group provisioning.NodeGroupID) offlineAgents {
	agents, asked := l.offline[group]
	if !asked {
		if tenant, ok := core.As[core.AgentWatcher](l.controller.Tenant(group)); ok {
			agents = tenant.Offline()
		}
		l.offline[group] = agents
	}
	return agents
}

func (l workload) isOffline(e *provisioning.Explanation) bool {
	_, is := l.offlineIn(e.Group)[l.keyOf(e)]
	return is
}

// whyReleased returns the reason of a scaler for a slot that drains, or "" if it has none beyond the size of its group.
func (l workload) whyReleased(e *provisioning.Explanation) string {
	if !drains(e) {
		return ""
	}
	return whyReleased(l.controller, e.Group, l.keyOf(e))
}

func whyReleased(c *provisioning.Controller, group provisioning.NodeGroupID, key provisioning.ExternalKey) string {
	if tenant, ok := core.As[core.Releaser](c.Tenant(group)); ok {
		return tenant.WhyReleased(key)
	}
	return ""
}

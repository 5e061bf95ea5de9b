// This file shows what only a scaler knows about its agents. To the controller, their nodes are simply ready or released.

package status

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// briefAbsence is how long an agent may be offline before that needs attention. It may just be starting again.
const briefAbsence = time.Minute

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

// offlineConcerns has a line for each group with agents that stay offline.
func (l workload) offlineConcerns(slots []provisioning.Explanation) (all []concern) {
	for group := range byGroup(slots) {
		agents, c := l.offlineIn(group[0].Group), concern{Urgency: 1}
		for i := 0; i < len(group) && len(agents) > 0; i++ {
			if agents[l.keyOf(&group[i])] < briefAbsence {
				continue
			}
			if c.Slots++; c.Slots == 1 {
				c.Node = group[i].Node
			}
		}
		switch c.Slots {
		case 0:
			continue
		case 1:
			c.Text = fmt.Sprintf("The agent of %s is offline", c.Node)
		default:
			c.Text = fmt.Sprintf("%d agents of %s are offline, such as that of %s", c.Slots, group[0].Group, c.Node)
		}
		all = append(all, c)
	}
	return all[:min(len(all), maxQueues)]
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

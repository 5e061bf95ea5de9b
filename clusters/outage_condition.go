// This file tells the conditions which groups are silent because of an outage of the service's own network.

package clusters

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters/internal/outage"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

type groupsByRun map[provisioning.RunID][]provisioning.NodeGroupID

// cutOffGroups holds the groups that an outage has cut off, as of the last survey. It is safe for concurrent use.
type cutOffGroups struct{ all atomic.Pointer[groupsByRun] }

func (g *cutOffGroups) set(all groupsByRun) { g.all.Store(&all) }

// of returns the groups of one run. The caller must not modify them.
func (g *cutOffGroups) of(run provisioning.RunID) []provisioning.NodeGroupID {
	if all := g.all.Load(); all != nil {
		return (*all)[run]
	}
	return nil
}

// findCutOff returns the groups that have a machine whose silence the outage explains.
//
// It leaves out a group if its provider says that one of its machines is off or gone. A better network will not bring that
// machine back, so the group keeps the reason and the remedies that it would have without an outage.
func findCutOff(state outage.State, machines []watched, now time.Time) groupsByRun {
	type group struct {
		controller *provisioning.Controller
		id         provisioning.NodeGroupID
	}
	found, isJudged := make(groupsByRun), make(map[group]bool)
	for _, m := range machines {
		g, isExpected := group{m.controller, m.group}, !m.contact.at.IsZero()
		if !isExpected || isJudged[g] || !state.Explains(m.Machine, now) {
			continue
		}
		isJudged[g] = true
		if !hasMachineOff(g.controller, g.id) {
			found[m.Key.Run] = append(found[m.Key.Run], g.id)
		}
	}
	return found
}

// hasMachineOff reports whether the provider says that a machine of the group is switched off or gone.
func hasMachineOff(c *provisioning.Controller, id provisioning.NodeGroupID) bool {
	listedDead := core.ListedDead(c)
	return slices.ContainsFunc(c.Driver().NodesOf(id), func(record provisioning.ManagedNode) bool {
		n := lifecycle.FromRecord(&record)
		isOff := slices.Contains(listedDead, n.Key)
		isGone := n.Leave.Why == lifecycle.Lost || n.Doubt.IsMissing(&n.Leave)
		return n.HasMachine() && (isOff || isGone)
	})
}

// isInOutage reports whether the conditions of a cluster name an outage, or have yet to. Its controller does not change when an
// outage begins or ends, so such a cluster always needs a look.
func (c *cluster) isInOutage() bool {
	s := c.shown.Load()
	return s.report.Whole.Reason == condition.ServiceOutage || len(c.manager.outage.cutOff.of(s.entry.Run)) > 0
}

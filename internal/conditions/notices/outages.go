// This file finds the groups that have worked, and in which nothing works any more.

package notices

import (
	"maps"
	"slices"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/core"
)

// Outages follows one cluster, even through several controllers. Its zero value is ready, and it is safe for concurrent use.
type Outages struct {
	mu   sync.Mutex
	down map[groupID]bool // at the last look
}

// Look returns the groups that have had no working machine for longer than an election or a reboot takes, in order.
//
// A keeper knows that of its groups. A group with any other tenant is never down, because its machines come and go with its jobs.
func (o *Outages) Look(c *provisioning.Controller, s provisioning.Status, slots []explanation) []groupID {
	o.mu.Lock()
	defer o.mu.Unlock()
	down := make(map[groupID]bool)
	lacksMachines := make(map[groupID]bool)
	for _, g := range s.Groups {
		tenant := c.Tenant(g.Group)
		if keeper, is := core.As[core.OutageWatcher](tenant); is && keeper.IsDownFor(assess.Grace) {
			down[g.Group] = true
		}
		lacksMachines[g.Group] = tenant == nil && g.Desired > 0 && g.Up == 0
	}
	for group := range ByGroup(slots) {
		id := group[0].Group
		if !lacksMachines[id] || slices.ContainsFunc(group, mayWork) {
			continue
		}
		// A replacement resets the times of its slot, so a group that was down at the last look stays down.
		if o.down[id] || hasFailedForAWhile(group) && hasWorked(c, s.RunID, group) {
			down[id] = true
		}
	}
	o.down = down
	return slices.Sorted(maps.Keys(down))
}

// mayWork also holds for a machine that finishes its work, unless that has failed.
func mayWork(e explanation) bool {
	if e.Ready {
		return !e.Suspected() && e.AbsentSince.IsZero()
	}
	return drains(&e) && e.FailedReason == "" && e.Leaving != "suspected"
}

// hasFailedForAWhile takes slots that do not work. It is false unless one has failed, because a count that has risen from 0 looks the same.
func hasFailedForAWhile(group []explanation) bool {
	hasFailed := false
	for i := range group {
		e := &group[i]
		since := e.NotReadySince
		if e.Ready && e.Suspected() {
			since = e.Since
		} else if e.Ready {
			since = e.AbsentSince
		}
		if e.Now.Sub(since) < assess.Grace {
			return false
		}
		hasFailed = hasFailed || e.Ready || e.LastFailure() != ""
	}
	return hasFailed
}

func hasWorked(c *provisioning.Controller, run provisioning.RunID, group []explanation) bool {
	_, hasOtherFallback := c.Fallback(group[0].Group)
	return hasOtherFallback || slices.ContainsFunc(group, func(e explanation) bool {
		return core.Root.StandingOf(c, provisioning.ExternalKey{Run: run, Node: e.Node, Attempt: e.Attempt}).SpecHasWorked
	})
}

// outageLines leaves out a group whose keeper calls a person in found, which says more.
func (f *Facts) outageLines(found []Line) (all []Line) {
	for _, id := range f.Down {
		if slices.ContainsFunc(found, func(l Line) bool { return l.Group == id && l.Urgency == Red }) {
			continue
		}
		line := lineOf(Red, id, "The group %s is down: none of its machines works", id)
		if !f.hasAdvice(id) {
			line = line.offering(reasons.ReadLogs)
		}
		all = append(all, line)
	}
	return all
}

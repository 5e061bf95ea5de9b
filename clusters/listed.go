// This file waits until a cluster has compared its records with the machines at the provider.

package clusters

import (
	"context"
	"errors"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// WaitListed waits until a cluster has listed its machines for the first time since [Open], and its quorums have taken back the
// members that the store had forgotten. Only then is it known whether the cluster pauses because its store is outdated, and a
// Resume is safe. [Manager.Wait] does not wait for that list, which can take minutes if many clusters share a rate limit.
//
// Call it after a restore of the store. It waits for [Manager.Run], and for as long as the lists fail, so give ctx a deadline.
// A quorum that cannot tell which machines are its members is given a minute, and its condition then says what to do.
//
// The error is [ErrNotFound], the cause of ctx with the condition of the cluster, or as for [Manager.Apply] after Run. The Cluster
// has fresh conditions, and is set unless it is not found.
func (m *Manager) WaitListed(ctx context.Context, name string) (Cluster, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.life, func() { cancel(context.Cause(m.life)) })()
	c := m.find(name)
	if c == nil {
		return Cluster{}, notFound(name)
	}
	err := poll(ctx, func() bool {
		switch s := c.shown.Load(); {
		case s == nil || m.find(name) != c:
			return true
		case !s.isListed():
			c.listed.Store(nil)
			return false
		case c.timeListed(s) < takeoverTimeout && s.hasAdoptable():
			return false
		default: // the pause begins at the end of the pass that has seen the list
			return s.controller.WaitStored(ctx) == nil
		}
	})
	s := c.look()
	switch {
	case s == nil:
		return Cluster{}, notFound(name)
	case err != nil:
		return s.export(), errors.Join(err, &conditionError{s.report.Whole.Condition, s.err})
	}
	return s.export(), nil
}

// A listing says since when WaitListed has found a controller listed.
type listing struct {
	of    *provisioning.Controller
	since time.Time
}

// timeListed returns for how long the controller of a listed snapshot has been found so. The time goes on between the calls of
// WaitListed, so that a caller with a short deadline succeeds by asking again.
func (c *cluster) timeListed(s *snapshot) time.Duration {
	last := c.listed.Load()
	if last == nil || last.of != s.controller {
		last = &listing{s.controller, time.Now()}
		c.listed.Store(last)
	}
	return time.Since(last.since)
}

// isListed reports whether the controller works on the present Spec, and has had a list from the providers of all its groups.
func (s *snapshot) isListed() bool {
	if s.controller == nil || s.awaitsList() { // this is much cheaper than a Status, and may hold for minutes
		return false
	}
	status := s.controller.Status()
	hasCaughtUp := status.Running && status.Observed >= status.Generation
	// Ask again, because the controller may have had other groups until it caught up.
	return hasCaughtUp && !s.awaitsList()
}

// awaitsList reports whether a provider of some group has yet to be listed. The snapshot has a controller.
func (s *snapshot) awaitsList() bool {
	return s.hasGroup(func(id provisioning.NodeGroupID) bool { return core.Root.AwaitsList(s.controller, id) })
}

// hasAdoptable reports whether a quorum has forgotten machines that it may yet take back. The snapshot has a controller.
func (s *snapshot) hasAdoptable() bool {
	return s.hasGroup(func(id provisioning.NodeGroupID) bool { return len(core.Root.Adoptable(s.controller, id)) > 0 })
}

func (s *snapshot) hasGroup(matches func(provisioning.NodeGroupID) bool) bool {
	for id := range s.entry.Spec.Groups {
		if matches(id) {
			return true
		}
	}
	return false
}

// This file remembers for how long a provider has been unable to list its machines.

package provisioning

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
)

// A listFailures describes the lists that have failed since the last one that succeeded. Lists that
// got no turn at a rate limiter are left out, because they say nothing about the provider.
type listFailures struct {
	firstAt, lastAt time.Time
	text            string // of the last failure, or "" if there is none

	// queued is true if a later list got no turn. The provider may have recovered since lastAt.
	queued bool
}

// after returns the failures once another list has ended.
func (f listFailures) after(result backgroundResult) listFailures {
	switch {
	case result.err == nil:
		return listFailures{}
	case gotNoTurn(result.err):
		f.queued = true
		return f
	case f.text == "":
		f.firstAt = result.endedAt
	}
	return listFailures{firstAt: f.firstAt, lastAt: result.endedAt, text: result.errText}
}

// failure returns the zero value unless the lists are failing. A list that has outlived its
// deadline is a failure too, because no other begins until it has returned.
func (s *listSchedule) failure(now time.Time) seam.ListFailure {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.failures
	if s.running && now.Sub(s.waitingSince) > s.interval+overdueGrace {
		f = listFailures{firstAt: sooner(f.firstAt, s.waitingSince), text: "the call does not return"}
	}
	switch {
	case f.text == "":
		return seam.ListFailure{}
	case f.queued:
		now = f.lastAt
	}
	return seam.ListFailure{Text: f.text, Length: now.Sub(f.firstAt)}
}

// listFailureOf returns the longest failure among the providers at which a group has machines. It
// implements core.Seam.ListFailureOf.
func (c *Controller) listFailureOf(group NodeGroupID) (longest seam.ListFailure) {
	now := c.clock.Now()
	for _, schedule := range c.lists {
		if f := schedule.failure(now); f.Text != "" && f.Length >= longest.Length && c.hasMachinesAt(group, schedule.source.providers) {
			longest = f
		}
	}
	return longest
}

// hasMachinesAt reports whether a list covers some machine of a group. In a backend with several
// providers, a cluster may have an account only at those that it uses.
func (c *Controller) hasMachinesAt(group NodeGroupID, listed providers) bool {
	return listed == nil || slices.ContainsFunc(c.driver.NodesOf(group), func(n ManagedNode) bool {
		return n.Record.Lease != "" && listed.cover(n.Record.Spec.Provider)
	})
}

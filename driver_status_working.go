// This file counts the machines that work, for everything that reports to a person or a monitor.
//
// The counts of a pass say how far the controller has come, and it decides by them. So a node stays ready until it is
// suspected, which it never is while its keeper excuses its failures. A report has to leave it out.

package provisioning

import (
	"cmp"
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
)

// discountAiling takes the nodes that do not work out of the counts of s. The caller holds stateMu, and has not released
// it since it read those counts.
func (c *cluster) discountAiling(s *Status, ailments seam.Ailments, now instant) {
	ailing := make(map[*node]seam.Ailment, len(ailments))
	for id, a := range ailments {
		if n := c.state.find(LogicalNodeID(id)); n != nil && uint64(n.attempt) == a.Attempt {
			ailing[n] = a
		}
	}
	for i := range s.Groups {
		status := &s.Groups[i]
		allAreUp := status.Suspected == 0 && status.Up == status.Billed
		if allAreUp && len(ailing) == 0 {
			continue
		}
		before := *status
		c.state.group(status.Group).discountAiling(status, ailing, now)
		s.Ready -= before.Ready - status.Ready
		s.SeemLost += status.Suspected - before.Suspected
		s.Converged = s.Converged && status.Ready == before.Ready
	}
}

// discountAiling corrects the status of one group.
func (g *nodeGroup) discountAiling(s *GroupStatus, ailing map[*node]seam.Ailment, now instant) {
	for n := range g.between(0, g.end()) {
		ailment, ails := ailing[n]
		seemsLost := n.countedSuspected || n.isLive() && n.loss.absentSince != 0
		if !ails && !seemsLost {
			continue
		}
		if n.rolloutRole.up {
			s.Up--
		}
		if ailment.Fails && n.isLive() && n.ready && !n.countedSuspected {
			s.Suspected++
		}
		if n.countedReady {
			s.Ready--
		}
		if wasReady := n.isLive() && n.ready && n.finalSpec() != nil; !wasReady {
			continue
		}
		since := cmp.Or(n.loss.since, n.loss.absentSince, now).AsTime()
		if ails {
			since = now.AsTime().Add(-ailment.Lasted).Truncate(time.Second) // The two clocks were read a moment apart.
		}
		if s.NotReadySince.IsZero() || since.Before(s.NotReadySince) {
			s.NotReadySince = since
		}
	}
}

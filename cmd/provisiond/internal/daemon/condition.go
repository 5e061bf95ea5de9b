// This file has the conditions for the page and the metrics.

package daemon

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/assess"
)

// watchConditions looks even while nobody asks, because a stall shows only over time.
func (s *Service) watchConditions(ctx context.Context) {
	for tick := time.Tick(assess.Interval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			s.groupConditions()
		}
	}
}

func (s *Service) assess(t *leader.Term) assess.Report {
	return s.observer.Look(t.Controller, progress.IntentOf(t.Controller, t.Fleet))
}

// groupConditions returns nil while no controller runs.
func (s *Service) groupConditions() map[provisioning.NodeGroupID]condition.Condition {
	if t := s.leader.Term(); t != nil {
		return s.assess(t).Conditions()
	}
	return nil
}

// This file has the conditions for the page, the metrics and the log.

package daemon

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

// watchConditions looks even while nobody asks, because a stall shows only over time.
func (s *Service) watchConditions(ctx context.Context) {
	var logged stuckGroups
	for tick := time.Tick(assess.Interval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			logged = logged.logChanges(slog.Default(), s.groupConditions())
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

// pageConditions also has that of the whole cluster, under the key "".
func (s *Service) pageConditions() map[provisioning.NodeGroupID]condition.Condition {
	t := s.leader.Term()
	if t == nil {
		return nil
	}
	report := s.assess(t)
	all := report.Conditions()
	all[""] = report.Whole.Condition
	return all
}

// stuckGroups has the reason of each group that is stalled or blocked.
type stuckGroups map[provisioning.NodeGroupID]condition.Reason

// logChanges logs each group that has become stalled or blocked, has a new reason for it, or has recovered.
// It returns the groups that are stuck now.
func (was stuckGroups) logChanges(logger *slog.Logger, all map[provisioning.NodeGroupID]condition.Condition) stuckGroups {
	now := make(stuckGroups)
	for _, id := range slices.Sorted(maps.Keys(all)) {
		switch c := all[id]; {
		case c.Reason == condition.Applying: // each change of any group's count passes through this
			now[id] = was[id]
		case c.State == condition.Stalled, c.State == condition.Blocked:
			if now[id] = c.Reason; c.Reason != was[id] {
				logger.Warn("a group is "+string(c.State), "group", id, "reason", c.Reason, "detail", c.Message, "remedy", remedies.For(c))
			}
		case was[id] != "":
			logger.Info("a group is "+string(c.State)+" again", "group", id, "reason", c.Reason)
		}
	}
	return now
}

// This file turns drains on for a loop of the user whose executor can drain. A driver meets its executor only in
// the first pass, so it keeps the limits of its configuration until then.

package provisioning

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"
)

// dormantDrains is what a configuration without Drains says about drains. It is immutable.
type dormantDrains struct {
	limits drainLimits // All has its default, and Groups has those that differ by a setting of their own
	isSet  bool        // the configuration asks for drains
}

// dormantDrainsOf takes a configuration whose defaults are not applied yet.
func dormantDrainsOf(c *Config) *dormantDrains {
	limits := drainLimits{All: cmp.Or(c.Retry.DrainTimeout, DefaultDrainTimeout), Groups: make(map[NodeGroupID]time.Duration)}
	for group, policy := range c.GroupRetry {
		if policy.DrainTimeout != 0 {
			limits.Groups[group] = policy.DrainTimeout
		}
	}
	return &dormantDrains{limits: limits, isSet: setsDrainTimeout(c.Retry, c.GroupRetry)}
}

// wakeFor returns the limits if the executor drains, and otherwise nil. An executor of the user may not know
// DrainNode, so it gets none unless it embeds an Executor.
func (d *dormantDrains) wakeFor(executor EffectExecutor) *drainLimits {
	if ours, ok := executor.(interface{ canDrain() bool }); ok && ours.canDrain() {
		return &d.limits
	}
	if d.isSet {
		slog.Warn("the drain limit has no effect, because the executor is not known to drain a machine; if it can, set Drains in the configuration")
	}
	return nil
}

func (x *Executor) canDrain() bool { return x != nil && offers[Drainer](x.backend) }

func (l drainLimits) longest() time.Duration {
	return slices.Max(slices.AppendSeq([]time.Duration{l.All}, maps.Values(l.Groups)))
}

func setsDrainTimeout(all RetryPolicy, groups map[NodeGroupID]RetryPolicy) bool {
	isSet := func(p RetryPolicy) bool { return p.DrainTimeout > 0 }
	return isSet(all) || slices.ContainsFunc(slices.Collect(maps.Values(groups)), isSet)
}

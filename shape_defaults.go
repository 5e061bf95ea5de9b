// This file gives each group the policies that its spec leaves unset.
//
// A default is applied when a shape is expanded, and is never stored. A stored default would
// outlive the setting that it came from: a tolerance that suits one CheckInterval would make every
// update invalid under a longer one. It would also change the digest of a shape, so that a new
// default looked like a deploy.

package provisioning

import (
	"slices"
	"time"
)

// These are the policies that a [Controller] gives a group whose spec leaves them unset.
const (
	defaultMaxUnavailable = percentBase + 10
	defaultHaltAfter      = 3
	defaultTolerance      = 10 * time.Minute
	defaultMaxUnreplaced  = percentBase + 10
)

// A groupPolicy holds the settings of a group that say how its nodes are replaced.
type groupPolicy struct {
	Rollout Rollout `json:"rollout,omitzero"`
	Health  Health  `json:"health,omitzero"`
}

// statePolicy sets the policies of g as its spec has them. Some settings mean nothing unless nodes
// are replaced a few at a time, so they bring the default budget with them, under any host.
func (g *desiredGroup) statePolicy(spec *NodeGroupSpec) {
	g.stated = groupPolicy{spec.Rollout, spec.Health}
	g.rollout = spec.Rollout
	g.health = spec.Health
	g.rollout.HaltAfter = max(g.rollout.HaltAfter, 0)

	needsBudget := g.rollout.HaltAfter > 0 || g.rollout.MinReadySeconds > 0 || g.health.MaxAgeSeconds > 0
	if needsBudget && !g.rollout.isRolling() {
		g.rollout.MaxUnavailable = defaultMaxUnavailable
	}
}

// applyDefaults fills in the policies that the spec of g leaves unset.
func (g *desiredGroup) applyDefaults(defaults *groupPolicy, hasData bool) {
	g.hasDefaults = true
	switch {
	case g.stated.Rollout.isRolling():
	case hasData: // Each member that is down takes a copy of the data with it.
		g.rollout.MaxUnavailable = 1
	default:
		g.rollout.MaxUnavailable = defaults.Rollout.MaxUnavailable
		g.excusesMissing = true
	}
	if g.stated.Rollout.HaltAfter == 0 {
		g.rollout.HaltAfter = defaults.Rollout.HaltAfter
	}
	setDefault(&g.health.ToleranceSeconds, defaults.Health.ToleranceSeconds)
	setDefault(&g.health.MaxUnreplaced, defaults.Health.MaxUnreplaced)
}

// hasDefaultBudget reports whether a Controller has chosen how many nodes a rollout takes down.
func (g *desiredGroup) hasDefaultBudget() bool { return g.hasDefaults && !g.stated.Rollout.isRolling() }

// hasSameEffect reports whether two shapes differ at most in which defaults they spell out.
func (d *Desired) hasSameEffect(other *Desired) bool {
	return d.maxSpend == other.maxSpend && slices.EqualFunc(d.groups, other.groups, func(a, b desiredGroup) bool {
		return a.equal(&b)
	})
}

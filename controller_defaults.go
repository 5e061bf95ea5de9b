// This file has the defaults in which a Controller differs from a bare driver. shape_defaults.go
// applies those of the groups.

package provisioning

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
)

// These are the upper limits of a [RetryPolicy] under a [Controller].
const (
	defaultMaxRestartDelay     = time.Hour
	defaultMaxBootstrapTimeout = 4 * time.Hour
	defaultMaxDrainTimeout     = 24 * time.Hour
)

// NoStore is a [Store] that keeps nothing. Use it as [ControllerConfig.Store] to accept that a crash
// leaves all machines billed. A process that finds such machines under its RunID pauses; see
// [ErrStoreRolledBack].
var NoStore Store = noStore{}

type noStore struct{}

func (noStore) Load(context.Context) iter.Seq2[Record, error] {
	return func(func(Record, error) bool) {}
}

func (noStore) Commit(context.Context, []Record) error { return nil }

// errNeedsStore refuses a configuration that would forget real machines in a crash.
var errNeedsStore = fmt.Errorf("%w: Store is nil, so a crash would leave all machines billed; open one with package contrib/boltstore, "+
	"use new(fakebackend.Store) in a test, or write provisioning.NoStore to accept the risk", ErrInvalidConfig)

// Simulated reports whether all backends are simulations, such as those of package fakebackend. A
// [Controller] then needs no Store.
func (p ByProvider) Simulated() bool {
	for _, backend := range p {
		if backend != nil && !seam.IsSimulated(backend) {
			return false
		}
	}
	return true
}

func (r *rateLimited) Simulated() bool { return seam.IsSimulated(r.backend) }

// policyDefaults returns the policies of a group whose spec sets none.
func (c *ControllerConfig) policyDefaults() groupPolicy {
	tolerance := max(defaultTolerance, minToleranceIntervals*c.CheckInterval)
	defaults := groupPolicy{
		Rollout: Rollout{MaxUnavailable: defaultMaxUnavailable, HaltAfter: defaultHaltAfter},
		Health:  Health{ToleranceSeconds: int(math.Ceil(tolerance.Seconds())), MaxUnreplaced: defaultMaxUnreplaced},
	}
	if c.MaxLossShare >= 1 { // That asks for all suspected nodes to go at once.
		defaults.Health.MaxUnreplaced = Percent(100)
	}
	return defaults
}

// retryPolicies returns Retry and GroupRetry with their upper limits filled in.
func (c *ControllerConfig) retryPolicies() (RetryPolicy, map[NodeGroupID]RetryPolicy) {
	groups := maps.Clone(c.GroupRetry)
	for id, policy := range groups {
		groups[id] = policy.withUpperLimits(policy.inheritFrom(c.Retry))
	}
	return c.Retry.withUpperLimits(c.Retry), groups
}

// withUpperLimits returns p with the defaults of its three upper limits. stated is all that the
// user has set for the same group. A timeout that the user has set is meant as it stands, so it
// does not grow.
func (p RetryPolicy) withUpperLimits(stated RetryPolicy) RetryPolicy {
	p.MaxRestartDelay = cmp.Or(stated.MaxRestartDelay, max(defaultMaxRestartDelay, stated.MaxDelay, stated.InitialDelay))
	p.MaxBootstrapTimeout = cmp.Or(stated.MaxBootstrapTimeout, stated.BootstrapTimeout, defaultMaxBootstrapTimeout)
	p.MaxDrainTimeout = cmp.Or(stated.MaxDrainTimeout, stated.DrainTimeout, defaultMaxDrainTimeout)
	return p
}

// describeInterfaces names the optional interfaces of a backend. A wrapper that embeds only
// EffectBackend hides them all, and nothing else would show that until a job is killed.
func describeInterfaces(backend EffectBackend) string {
	sources, _ := sourcesOf(backend)
	offered := map[string]bool{
		"BootLogger":     len(bootLoggersOf(backend)) > 0,
		"Checker":        offers[Checker](backend),
		"Drainer":        offers[Drainer](backend),
		"Follower":       offers[Follower](backend),
		"GroupValidator": offers[GroupValidator](backend),
		"Lister":         len(sources) > 0,
	}
	maps.DeleteFunc(offered, func(_ string, isOffered bool) bool { return !isOffered })
	if len(offered) == 0 {
		return "the backend has no optional interface"
	}
	return "the backend implements " + strings.Join(slices.Sorted(maps.Keys(offered)), ", ")
}

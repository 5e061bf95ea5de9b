// This file tells a controller what a keeper asks for. controller_keeper.go in the root package says when it calls each method.

package members

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/machine"
)

// A boundKeeper has the methods of a Keeper that only a controller calls.
type boundKeeper struct{ *Keeper }

// wiring has what a tenant is told while a controller is made for it, and answers that controller's questions about shapes.
type wiring struct {
	*base
	sizer   *sizer
	deploys *deploys

	// earlier is the tenant that the group had when Configure was called, if hasEarlier is set. The program may have wrapped it since.
	earlier    provisioning.Tenant
	hasEarlier bool

	objects func() membership.Objection // see FoundUnless; may be nil
	warned  sync.Map                    // the settings that warn has logged
}

// takePlace makes self the tenant of its group, unless that has one. A keeper that merely needs the group gives way to one that
// has declared it.
func (wi *wiring) takePlace(self provisioning.Tenant, tenants map[provisioning.NodeGroupID]provisioning.Tenant) {
	wi.earlier, wi.hasEarlier = tenants[wi.ID]
	if other, isOfKeeper := wi.earlier.(*tenant); isOfKeeper && wi.declared && !other.declared {
		wi.earlier = nil
		wi.hasEarlier = false
	}
	if !wi.hasEarlier {
		tenants[wi.ID] = self
	}
}

// rivalIn returns the tenant that the group had before Configure, or else one that has replaced this one since. A program may also
// wrap this one in a tenant without the method Unwrap. So an unknown tenant is a rival only if somebody sets the count of the group.
func (wi *wiring) rivalIn(config *provisioning.ControllerConfig) (rival provisioning.Tenant, hasRival bool) {
	if wi.hasEarlier {
		return wi.earlier, true
	}
	last := config.Tenants[wi.ID]
	inner, isOfKeeper := core.As[*tenant](last)
	if isOfKeeper {
		return last, inner.base != wi.base
	}
	return last, wi.isSized() || slices.Contains(config.Sized, wi.ID)
}

// Bind returns the tenants that have no rival. A group that the keeper has declared can have one only if that is a scaler which
// follows the needs of the group.
func (k boundKeeper) Bind(config provisioning.ControllerConfig) (map[provisioning.NodeGroupID]provisioning.Tenant, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	serving := make(map[provisioning.NodeGroupID]provisioning.Tenant)
	var faults []error
	for _, id := range slices.Sorted(maps.Keys(k.tenants)) {
		t := k.tenants[id]
		rival, hasRival := t.wiring.rivalIn(&config)
		t.hasOtherTenant = hasRival
		t.wiring.readConfig(&config)
		if !hasRival {
			serving[id] = t
			continue
		}
		isShared := t.relations.adopt(rival)
		if t.declared && !isShared {
			faults = append(faults, fmt.Errorf("%w: the group %q has a keeper, and another tenant that cannot share it", provisioning.ErrInvalidConfig, id))
		}
	}
	return serving, errors.Join(faults...)
}

// HoldsStrays is true because a machine of an unknown group may be a member of a quorum that the program has dropped by mistake.
func (k boundKeeper) HoldsStrays() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.tenants) > 0
}

// readConfig takes the settings that concern the group. The backend and the time limits of a tenant that serves stay as they are.
func (wi *wiring) readConfig(config *provisioning.ControllerConfig) {
	wi.logger.Store(config.Logger)
	spec := config.Shape.Group(wi.ID)
	isMissing := spec == nil && len(config.Shape.Groups) > 0
	if isMissing && !wi.hasOtherTenant && (wi.Needed || wi.KeepsData) {
		wi.warn("groupId", "is not in the starting shape; check its spelling, unless an update adds it")
	}
	wi.sizer.readSize(spec)
	if wi.IsServed {
		return
	}
	wi.checker, _ = config.Backend.(provisioning.Checker)
	wi.follower, _ = config.Backend.(provisioning.Follower)

	all := config.Retry
	own := wi.withDrains(config.GroupRetry[wi.ID], all)
	wi.BootTimeout = cmp.Or(own.BootstrapTimeout, all.BootstrapTimeout)
	wi.EndpointTimeout = cmp.Or(own.EndpointTimeout, all.EndpointTimeout)
	wi.drainTimeout = own.DrainTimeout
	if wi.isSized() { // A rank that stays has as much time for its checkpoint as one that leaves.
		wi.StopTimeout = cmp.Or(wi.StopTimeout, max(own.DrainTimeout, 0))
	}
	wi.DrainLimit = cmp.Or(wi.RetryPolicy(own, all).DrainTimeout, all.DrainTimeout, provisioning.DefaultDrainTimeout)
}

// withDrains turns drains on if the group cannot do without. The members of a quorum wait for their turn in the drain, and the
// machines of a task deliver their outputs there.
func (wi *wiring) withDrains(own, all provisioning.RetryPolicy) provisioning.RetryPolicy {
	needsDrains := wi.KeepsData || wi.DeliversOutputs
	if needsDrains && cmp.Or(own.DrainTimeout, all.DrainTimeout) < 0 {
		own.DrainTimeout = provisioning.DefaultDrainTimeout
	}
	return own
}

// RetryPolicy also gives a gang two shorter limits, each unless the user has set one.
func (wi *wiring) RetryPolicy(own, all provisioning.RetryPolicy) provisioning.RetryPolicy {
	own = wi.withDrains(own, all)
	if !wi.StartsTogether {
		return own
	}

	// A rank that leaves gets no more time than those that stay, because they are billed while they wait for it.
	if own.DrainTimeout == 0 && all.DrainTimeout == 0 {
		own.DrainTimeout = min(provisioning.DefaultDrainTimeout, membership.StopTime(wi.StopTimeout))
	}

	// An incomplete gang rests after three boots. That would cut a boot of twice the time short, so an image that hangs would
	// never halt its rollout.
	if cmp.Or(own.BootstrapTimeout, own.MaxBootstrapTimeout, all.BootstrapTimeout, all.MaxBootstrapTimeout) == 0 {
		own.MaxBootstrapTimeout = provisioning.DefaultBootstrapTimeout
	}
	return own
}

func (wi *wiring) Terms() seam.Terms {
	wi.keeper.mu.Lock()
	defer wi.keeper.mu.Unlock()
	return seam.Terms{
		Sized:        wi.isSized(),
		Stateful:     wi.KeepsData,
		HeldAtZero:   wi.KeepsData,
		Switchover:   wi.Switchover,
		Returning:    !wi.KeepsData && wi.IsHead(),
		KeepOutdated: wi.IsFinite,
		NoFallback:   wi.IsFinite,
		Gang:         wi.StartsTogether,
		Sidecar:      wi.Sidecar,
	}
}

// FillIn implements [core.Members].
func (wi *wiring) FillIn(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
	wi.keeper.mu.Lock() // a successor of the keeper may change Needed
	kind := membership.Kind{HasRounds: wi.HasRounds, IsQuorum: wi.KeepsData, Switchover: wi.Switchover, IsNeeded: wi.Needed,
		RunsToEnd: wi.IsFinite, Size: wi.Count}
	wi.keeper.mu.Unlock()
	kind.SetRollout(&spec)
	wi.deploys.setBoot(&spec)
	if wi.StartsTogether {
		spec.Capacity.Together = len(spec.Capacity.Alternatives) > 0 && !spec.Capacity.Spread
	}
	return spec
}

func (wi *wiring) JudgeSpec(spec provisioning.NodeGroupSpec, maxSpendPerHour float64) []provisioning.ShapeFault {
	role := membership.Role(wi.given.Membership)
	if role == "" && wi.IsFinite {
		role = membership.Shares
	}
	if wi.isSized() {
		spec.Count = wi.Count
	}
	flaws := role.Flaws(&spec, maxSpendPerHour)
	if wi.Switchover {
		flaws = membership.SwitchoverFlaws(spec)
	}
	if wi.Switchover && len(wi.given.Leave) == 0 && membership.NeedsLeave(&spec) {
		flaws = append(flaws, provisioning.ShapeFault{Field: "switchover", Problem: membership.LacksLeave})
	}
	if !wi.KeepsData {
		return flaws
	}
	programLacksCheck := wi.Own != nil && len(wi.Own.Health) == 0
	bootLacksCheck := wi.Own == nil && machine.LacksCheck(&spec.Boot)
	switch {
	case programLacksCheck || bootLacksCheck && wi.Switchover:
		flaws = append(flaws, provisioning.ShapeFault{Field: "health command", Problem: membership.LacksHealthCommand})
	case bootLacksCheck: // no refusal, because adding one would replace the machines
		wi.warn("health command", membership.LacksHealthCommand)
	}
	return flaws
}

// warn logs each field once, because a service may offer the same shape again and again.
func (wi *wiring) warn(field, problem string) {
	if _, isOld := wi.warned.LoadOrStore(field, true); !isOld {
		wi.log().Warn("a setting does not suit its group", "group", wi.ID, "field", field, "problem", problem)
	}
}

// This file finds the backends that can stop machines, and refuses groups whose machines cannot stop.

package reserve

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// Stopper is described as pool.Stopper, which has the same methods.
type Stopper interface {
	provisioning.EffectBackend
	provisioning.Lister
	provisioning.Checker
	provisioning.Drainer
	ValidateStop(provisioning.NodeGroupSpec) []provisioning.ShapeFault
	StopMachine(context.Context, provisioning.FollowRequest) error
	StartMachine(context.Context, provisioning.FollowRequest) error
}

// Keeper has the reserve of one group, through all controllers that its tenant serves. It is safe for
// concurrent use.
type Keeper struct {
	group provisioning.NodeGroupID

	mu       sync.Mutex
	backend  provisioning.EffectBackend // of the last Configure; nil if the group has no reserve
	term     *Term                      // nil before the first Attach
	attached chan struct{}              // closed and replaced by each Attach
}

// NewKeeper returns the keeper of a group. Without a call of Configure it stops no machine, and gives up
// those that an earlier process has stopped.
func NewKeeper(group provisioning.NodeGroupID) *Keeper {
	return &Keeper{group: group, attached: make(chan struct{})}
}

// Configure returns a copy of config whose backend hides the stopped machines of the group.
func (k *Keeper) Configure(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	if config.Backend == nil { // NewController reports that
		return config
	}
	k.mu.Lock()
	k.backend = config.Backend
	k.mu.Unlock()
	config.Backend = k.wrap(config.Backend)
	if g := config.Shape.Group(k.group); g != nil && k.Check(*g) != nil {
		config.Backend = refusing{config.Backend, k}
	}
	return config
}

// wrap leaves a backend alone that cannot stop machines, because a wrapper would hide its optional interfaces.
func (k *Keeper) wrap(backend provisioning.EffectBackend) provisioning.EffectBackend {
	switch b := backend.(type) {
	case Stopper:
		return newHiding(b, k)
	case provisioning.ByProvider:
		return mapProviders(b, k.wrap)
	}
	return backend
}

// Unwrap returns a backend without the wrappers that earlier keepers of the group have added.
func (k *Keeper) Unwrap(backend provisioning.EffectBackend) provisioning.EffectBackend {
	switch b := backend.(type) {
	case *hiding:
		inner := k.Unwrap(b.Stopper).(Stopper)
		if b.keeper.group == k.group {
			return inner
		}
		return newHiding(inner, b.keeper)
	case provisioning.ByProvider:
		return mapProviders(b, k.Unwrap)
	}
	return backend
}

func mapProviders(all provisioning.ByProvider, change func(provisioning.EffectBackend) provisioning.EffectBackend) provisioning.ByProvider {
	changed := make(provisioning.ByProvider, len(all))
	for kind, backend := range all {
		changed[kind] = change(backend)
	}
	return changed
}

// stopperOf returns the backend that gets the calls for a provider, if that can stop machines.
func stopperOf(backend provisioning.EffectBackend, kind provisioning.ProviderKind) (Stopper, bool) {
	if all, ok := backend.(provisioning.ByProvider); ok {
		return stopperOf(all[kind], kind)
	}
	stopper, ok := backend.(Stopper)
	return stopper, ok
}

func noStopper(kind provisioning.ProviderKind) string {
	return fmt.Sprintf("the backend for the provider %q cannot stop machines, so the group can have no reserve "+
		"(phonehome can; apply RateLimited and wrappers of your own after Configure)", kind)
}

// Check returns the faults of a group that has a provider whose backend is no Stopper. The faults that a
// Stopper finds are reported by the controller, like those of any validator.
func (k *Keeper) Check(group provisioning.NodeGroupSpec) (faults []provisioning.ShapeFault) {
	k.mu.Lock()
	backend := k.backend
	k.mu.Unlock()
	if backend == nil || group.GroupID != k.group {
		return nil
	}
	kinds := []provisioning.ProviderKind{group.Provider}
	if list := group.Capacity.Alternatives; len(list) > 0 {
		kinds = nil
		for _, a := range list {
			kinds = append(kinds, cmp.Or(a.Provider, group.Provider))
		}
	}
	slices.Sort(kinds)
	for _, kind := range slices.Compact(kinds) {
		if _, ok := stopperOf(backend, kind); !ok {
			faults = append(faults, provisioning.ShapeFault{Group: k.group, Position: -1, Field: "provider", Problem: noStopper(kind)})
		}
	}
	return faults
}

// refusing makes NewController fail with the faults of Check, for which Configure has no result. Its
// other methods are never called.
type refusing struct {
	provisioning.EffectBackend
	keeper *Keeper
}

func (r refusing) Simulated() bool { return seam.IsSimulated(r.EffectBackend) }

func (r refusing) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	return r.keeper.Check(group)
}

// latest returns the last term, which may have ended. It is nil before the first Attach.
func (k *Keeper) latest() *Term {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.term
}

// attachWait is how long a call of the controller waits for its tenant to begin, which takes a moment.
const attachWait = 5 * time.Second

// current returns the term of the controller that runs. Nobody knows which machines are stopped before
// that has read the memos, because another process may have had the run since the last term.
func (k *Keeper) current(ctx context.Context) (*Term, error) {
	for {
		k.mu.Lock()
		t, attached := k.term, k.attached
		k.mu.Unlock()
		if t != nil && t.ctx.Err() == nil {
			return t, nil
		}
		select {
		case <-attached:
			continue
		case <-ctx.Done():
		case <-time.After(attachWait):
		}
		return nil, provisioning.NotStarted(fmt.Errorf("reserve: the pool or scaler of group %q does not serve, so its stopped machines are unknown", k.group))
	}
}

// This file gives the hooks of a service their steps in a drain; see clusters.Config. With both hooks, a
// machine that has to leave waits for these, in order:
//
//  1. Its tenant, for the budget of the group or the turn in a quorum.
//  2. Drain, which moves the work away.
//  3. Its tenant, for the proxies.
//  4. Ensure, which takes the machine out of a load balancer, for example.
//
// Only then may the tenant let it go, so its time to stop does not run during the hooks. Each call of
// DrainNode begins at the first step, because the group may have lost another member meanwhile.
// state_drain_hooks.go keeps the record.

package provisioning

import (
	"cmp"
	"context"
	"errors"

	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/tag"
)

// errHookGone keeps up a hold without a deadline in a process that lacks the hook, as after a rollback.
var errHookGone = holdFor(tag.HookFails, "the service no longer has the hook that has held it; bring that back, or report the machine as lost")

// askHooks returns nil once no hook holds a machine. Otherwise it returns the result for the whole
// drain operation, which may be that of the tenant.
func (b *drainingBackend) askHooks(ctx context.Context, req DrainNodeRequest) error {
	hasHooks := b.hooks.Drain != nil || b.hooks.Ensure != nil
	if !hasHooks && !req.drainHeld {
		return nil
	}
	d, isDraining := b.hookedDrainOf(req.Key, tag.None)
	if !isDraining || d.isPast {
		return nil
	}
	mustAskDrain := b.hooks.Drain != nil || d.hookHasRefused() && !d.hasDeadline
	if mustAskDrain && d.holdTag != tag.AwaitsEnsure {
		if err := b.takeStep(ctx, req, seam.DrainHook, func() error { return b.askDrain(ctx, req, d) }); err != nil {
			return err
		}
	}
	if b.hooks.Ensure == nil || b.driver.latestDesired().teardown {
		return nil
	}
	return b.takeStep(ctx, req, seam.EnsureHook, func() error { return b.awaitEnsure(ctx, req, d) })
}

// needsHookBeforeCancel reports whether a machine needs a drain although it has never been ready. Its
// command may have got work before any check has passed.
func (b *drainingBackend) needsHookBeforeCancel(req CancelBootstrapRequest) bool {
	if b.hooks.Drain == nil || !req.undrained || req.Endpoint == nil {
		return false
	}
	group, _, _ := req.Key.Node.split()
	keeper, isKept := seam.As[interface{ MayHaveStarted(ExternalKey) bool }](b.tenants.tenantOf(group))
	return isKept && keeper.MayHaveStarted(req.Key)
}

// takeStep calls step if the tenant lets the machine go as far as that.
func (b *drainingBackend) takeStep(ctx context.Context, req DrainNodeRequest, hook seam.Hook, step func() error) error {
	stop := &seam.DrainStop{Before: hook}
	if err := b.consultTenant(seam.WithDrainStop(ctx, stop), req); err != nil || stop.IsBlank && hook == seam.DrainHook {
		return err
	}
	return step()
}

func (b *drainingBackend) askDrain(ctx context.Context, req DrainNodeRequest, d hookedDrain) error {
	if b.hooks.Drain == nil {
		return errHookGone
	}
	// The store has to know first that the machine does not return, so the first call only says that.
	err := seam.ErrUnanswered
	if d.isGivenToHook() {
		err = b.hooks.Drain(ctx, req)
	}
	t := tag.HookFails
	switch {
	case err == nil:
		return nil
	case errors.Is(err, seam.ErrUnanswered):
		return holdFor(tag.HookAsked, err.Error())
	case errors.Is(err, ErrDrainHeld):
		t = tag.HookHolds
	case errors.Is(err, ErrStillWorking):
		t = tag.HookWorks
	}
	if d, _ = b.hookedDrainOf(req.Key, t); d.hookHasRefused() && d.isOverdue {
		return nil
	}
	return holdFor(t, cmp.Or(seam.WordsAround(err, ErrDrainHeld, ErrStillWorking), "its hook has not said why"))
}

func (b *drainingBackend) awaitEnsure(ctx context.Context, req DrainNodeRequest, d hookedDrain) error {
	isListed := d.holdTag != tag.AwaitsEnsure
	err := b.hooks.Ensure(ctx, req, isListed)
	if d, _ = b.hookedDrainOf(req.Key, tag.AwaitsEnsure); err == nil || !isListed && d.isOverdue {
		return nil
	}
	return holdFor(tag.AwaitsEnsure, err.Error())
}

// A hookedDrain says how far the hooks have come with a machine.
type hookedDrain struct {
	drainClock
	isPast bool // see node.isPastHooks

	hasDeadline, isOverdue bool
}

// hookedDrainOf reads the drain of the machine that was rented with a key. Its deadline is that of a hold
// with the tag t.
func (b *drainingBackend) hookedDrainOf(key ExternalKey, t MessageTag) (d hookedDrain, isDraining bool) {
	driver := b.driver
	now := driver.tickAt(b.clock.Now())
	driver.stateMu.Lock()
	defer driver.stateMu.Unlock()
	n := driver.cluster.state.nodeOfMachine(key)
	if n == nil || n.drainBy == 0 {
		return hookedDrain{}, false
	}
	deadline := n.hookDeadline(t, driver.cluster.desired, now)
	return hookedDrain{drainClock: n.drainClock, isPast: n.isPastHooks(), hasDeadline: deadline != 0, isOverdue: deadline.Due(now)}, true
}

// nodeOfMachine returns the node of the machine that was rented with a key, which may be an orphan, or nil.
func (s *ClusterState) nodeOfMachine(key ExternalKey) *node {
	if n := s.find(key.Node); n != nil && n.key() == key {
		return n
	}
	if orphans := s.group(orphanGroup); orphans != nil {
		for n := range orphans.between(0, orphans.end()) {
			if *n.orphan == key {
				return n
			}
		}
	}
	return nil
}

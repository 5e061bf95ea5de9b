// This file defines RateLimited: which calls need a turn of the limiter, and how urgent each is.

package provisioning

import (
	"context"
	"errors"
	"fmt"

	"github.com/swactor/provisioning/internal/seam"
	"github.com/swactor/provisioning/internal/turns"
)

// RateLimited returns a backend that waits for the limiter before each call that
// may reach the provider. The limiter may be a *rate.Limiter of golang.org/x/time/rate.
// Its Wait returns nil when the call may be made. If Wait returns an error or ctx
// is done first, the call is not made and returns a NotStarted error.
//
// Give the same result to all controllers of an account. Their runs take turns, so a
// large one cannot starve the others. Creates, bootstraps and destroys go first, while
// look-ups, drains, routine lists and checks keep a share. The machine
// that has waited longest for a check gets the next one.
//
// A call that has spent half of its time in the queue returns [Throttled], which is
// no failure, and its run keeps its place. So [RetryPolicy.OperationTimeout] need not
// allow for the queue, but keep it well above the time between two turns.
//
// At most 8 goroutines are in Wait at a time, so a limiter does not need
// [Config.MaxInFlight]. A limiter that blocks and ignores ctx delays only the callers
// that are in its Wait. [Executor.Running] and [ClusterDriver.Explain] show them as
// calls that outlive their deadline.
//
// Each call takes one turn, with two exceptions. The checks, follows, bootstraps and
// drains of package phonehome take one only if they have to look a machine up. And
// routine lists that a provider answers with one read take one turn together, whatever
// wraps that provider; see package sharedlist.
//
// Put wrappers of your own inside RateLimited. Around it they would hide the
// [Lister] of the backend. With phonehome, wrap its provider if you can: a wrapper of
// its backend may make requests in any method, so each of its calls takes a turn.
//
// If the limiter is nil, RateLimited returns backend unchanged. If backend is
// nil, it returns nil, which [NewController] and [NewExecutor] refuse.
func RateLimited(backend EffectBackend, limiter interface{ Wait(context.Context) error }) EffectBackend {
	if backend == nil || limiter == nil {
		return backend
	}
	return &rateLimited{backend: backend, queue: turns.New[ExternalKey](limiter.Wait)}
}

type rateLimited struct {
	backend EffectBackend
	queue   *turns.Queue[ExternalKey]
}

var errNoTurn = errors.New("provisioning: given up in the queue of the rate limiter")

// wait takes a turn for a call about a machine, or about the run of the key.
func (r *rateLimited) wait(ctx context.Context, class turns.Class, key ExternalKey) (err error) {
	defer func() {
		if p := recover(); p != nil { // of the limiter, so the call has not reached the provider
			err = &panicError{describePanic("it", p), panicStack()}
		}
		if err != nil {
			err = NotStarted(fmt.Errorf("%w: %w", errNoTurn, err))
		}
		if errors.Is(err, turns.ErrBusy) {
			err = Throttled(err)
		}
	}()
	if class != turns.Check { // a machine of a large run needs as many checks as any other
		key = ExternalKey{Run: key.Run}
	}
	return r.queue.Wait(ctx, turns.Call[ExternalKey]{Class: class, Party: key, EndsAt: seam.EndOf(ctx)})
}

// waitUnless is like wait, but leaves it to a backend that takes the turn itself if it needs one. It returns the context
// for the call.
func (r *rateLimited) waitUnless(ctx context.Context, takesItself bool, class turns.Class, key ExternalKey) (context.Context, error) {
	if takesItself {
		return seam.OweTurn(ctx, func(ctx context.Context) error { return r.wait(ctx, class, key) }), nil
	}
	return ctx, r.wait(ctx, class, key)
}

// staysLocal reports whether a check, follow, bootstrap or drain usually makes no request. That is also so if the backend
// lacks the interface that has the method.
func staysLocal[Interface any](backend EffectBackend, kind ProviderKind) bool {
	inner, has := innermost(backend, kind).(Interface)
	return !has || seam.IsLocal(inner)
}

// isLimited reports whether the calls for a provider pass through RateLimited.
func isLimited(backend EffectBackend, kind ProviderKind) bool {
	if all, is := backend.(ByProvider); is {
		return isLimited(all[kind], kind)
	}
	_, is := backend.(*rateLimited)
	return is
}

// ifRoutine returns the class for a list or a check. Steps wait for some of them, such as the first list of a run.
func ifRoutine(ctx context.Context, class turns.Class) turns.Class {
	if seam.WatchOf(ctx).IsRoutine {
		return class
	}
	return turns.Work
}

func (r *rateLimited) CreateLease(ctx context.Context, req CreateLeaseRequest) (CreateLeaseResult, error) {
	if err := r.wait(ctx, turns.Work, req.Key); err != nil {
		return CreateLeaseResult{}, err
	}
	return r.backend.CreateLease(ctx, req)
}

func (r *rateLimited) LookupEndpoint(ctx context.Context, req LookupEndpointRequest) (LookupEndpointResult, error) {
	if err := r.wait(ctx, turns.Poll, req.Key); err != nil {
		return LookupEndpointResult{}, err
	}
	return r.backend.LookupEndpoint(ctx, req)
}

func (r *rateLimited) StartBootstrap(ctx context.Context, req StartBootstrapRequest) (StartBootstrapResult, error) {
	ctx, err := r.waitUnless(ctx, staysLocal[EffectBackend](r, req.Spec.Provider), turns.Work, req.Key)
	if err != nil {
		return StartBootstrapResult{}, err
	}
	return r.backend.StartBootstrap(ctx, req)
}

func (r *rateLimited) BootstrapConvergenceObserved(ctx context.Context, req BootstrapConvergenceObservedRequest) error {
	ctx, err := r.waitUnless(ctx, staysLocal[EffectBackend](r, req.Spec.Provider), turns.Work, req.Key)
	if err != nil {
		return err
	}
	return r.backend.BootstrapConvergenceObserved(ctx, req)
}

func (r *rateLimited) CancelBootstrap(ctx context.Context, req CancelBootstrapRequest) error {
	ctx, err := r.waitUnless(ctx, staysLocal[EffectBackend](r, req.Spec.Provider), turns.Work, req.Key)
	if err != nil {
		return err
	}
	return r.backend.CancelBootstrap(ctx, req)
}

func (r *rateLimited) DestroyLease(ctx context.Context, req DestroyLeaseRequest) error {
	if err := r.wait(ctx, turns.Work, req.Key); err != nil {
		return err
	}
	return r.backend.DestroyLease(ctx, req)
}

// ValidateGroup implements [GroupValidator]. It calls the wrapped backend if that is one.
func (r *rateLimited) ValidateGroup(group NodeGroupSpec) []ShapeFault {
	return validateGroup(r.backend, group)
}

// Follow implements [Follower]. It calls the wrapped backend if that is one.
func (r *rateLimited) Follow(ctx context.Context, req FollowRequest) error {
	ctx, err := r.waitUnless(ctx, staysLocal[Follower](r, req.Spec.Provider), turns.Work, req.Key)
	if err != nil {
		return err
	}
	return follow(ctx, r.backend, req)
}

// DrainNode implements [Drainer]. It calls the wrapped backend if that is one.
func (r *rateLimited) DrainNode(ctx context.Context, req DrainNodeRequest) error {
	ctx, err := r.waitUnless(ctx, staysLocal[Drainer](r, req.Spec.Provider), turns.Poll, req.Key)
	if err != nil {
		return err
	}
	return drain(ctx, r.backend, req)
}

// CheckNode implements [Checker]. It calls the wrapped backend if that is one.
func (r *rateLimited) CheckNode(ctx context.Context, req CheckNodeRequest) error {
	ctx, err := r.waitUnless(ctx, staysLocal[Checker](r, req.Spec.Provider), ifRoutine(ctx, turns.Check), req.Key)
	if err != nil {
		return err
	}
	return checkNode(ctx, r.backend, req)
}

func (r *rateLimited) sources() (all []machineSource, unlisted providers) {
	all, unlisted = sourcesOf(r.backend)
	for i, source := range all {
		all[i].list = func(ctx context.Context, run RunID) ([]Machine, error) {
			ctx, err := r.waitUnless(ctx, seam.WatchOf(ctx).WasShared, ifRoutine(ctx, turns.List), ExternalKey{Run: run})
			if err != nil {
				return nil, err
			}
			return source.list(ctx, run)
		}
	}
	return all, unlisted
}

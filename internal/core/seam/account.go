// This file has what controllers, RateLimited and backends tell each other so that many runs can share one account. A user's
// wrappers may lie between them, so most of it travels in the context of a call.

package seam

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// Local is embedded in a backend that answers checks, follows, bootstraps and drains in this process, so that RateLimited
// lets them pass. If one of them needs a request after all, it calls [TakeTurn].
type Local struct {
	backend any
	home    Home // or nil
}

// NewLocal returns the Local for a backend, which must be a pointer.
func NewLocal(backend any) Local { return Local{backend: backend} }

func (l Local) owner() any { return l.backend }

type embedsLocal interface{ owner() any }

// IsLocal reports whether a backend has a Local of its own. A wrapper that embeds such a backend has not, because its
// methods may make requests.
func IsLocal(backend any) bool {
	l, embeds := backend.(embedsLocal)
	return embeds && l.owner() == backend
}

type turnKey struct{}

// OweTurn returns the context for a call that a limiter has let pass, because it may need no request. wait takes the turn.
func OweTurn(outer context.Context, wait func(context.Context) error) context.Context {
	return context.WithValue(outer, turnKey{}, func(ctx context.Context) error {
		if first := owedTurn(outer); first != nil { // limiters can be nested
			if err := first(ctx); err != nil {
				return err
			}
		}
		return wait(ctx)
	})
}

func owedTurn(ctx context.Context) func(context.Context) error {
	wait, _ := ctx.Value(turnKey{}).(func(context.Context) error)
	return wait
}

// OwesTurn reports whether a limiter has let the call pass.
func OwesTurn(ctx context.Context) bool { return owedTurn(ctx) != nil }

// TakeTurn waits for the limiters that have let the call pass, if there are any. After an error, make no request.
func TakeTurn(ctx context.Context) error {
	if wait := owedTurn(ctx); wait != nil {
		return wait(ctx)
	}
	return nil
}

type expiryKey struct{}

// Expiry is the time at which the driver will give an operation up. That is no deadline of its context, because only the
// driver ends an operation. An Expiry also knows whether the operation is waiting for a rate limiter, so that the provider
// is not blamed for a request that it never got.
type Expiry struct {
	at     time.Time
	holdup atomic.Pointer[func() error]
}

// WithExpiry returns the context for an operation, and sets the time of its Expiry.
func WithExpiry(ctx context.Context, e *Expiry, at time.Time) context.Context {
	e.at = at
	return context.WithValue(ctx, expiryKey{}, e)
}

// HoldUp notes that the operation of ctx, if there is one, waits for a rate limiter until end is called. If the operation
// expires meanwhile, explain gives the error for that.
func HoldUp(ctx context.Context, explain func() error) (end func()) {
	e, expires := ctx.Value(expiryKey{}).(*Expiry)
	if !expires {
		return func() {}
	}
	e.holdup.Store(&explain)
	return func() { e.holdup.CompareAndSwap(&explain, nil) }
}

// IsHeldUp reports whether the operation is waiting for a rate limiter.
func (e *Expiry) IsHeldUp() bool { return e.holdup.Load() != nil }

// ExplainHoldup returns the error for an operation that expires now, or nil unless it waits for a rate limiter.
func (e *Expiry) ExplainHoldup() error {
	if explain := e.holdup.Load(); explain != nil {
		return (*explain)()
	}
	return nil
}

// EndOf returns the earlier of the expiry and the deadline of a call, or zero if it has neither.
func EndOf(ctx context.Context) time.Time {
	deadline, hasDeadline := ctx.Deadline()
	if e, expires := ctx.Value(expiryKey{}).(*Expiry); expires && (!hasDeadline || !deadline.Before(e.at)) {
		return e.at
	}
	return deadline
}

// IsRepeated reports whether a call comes from a controller or an executor, whose driver makes it again if it is throttled.
func IsRepeated(ctx context.Context) bool {
	return ctx.Value(expiryKey{}) != nil || ctx.Value(callerKey{}) != nil
}

// Watch describes a list or a check that a controller makes on its schedule.
type Watch struct {
	// IsRoutine says that no step waits for the answer.
	IsRoutine bool
	// WasShared says that the last list of this run had a Phase.
	WasShared bool
	// Phase is set by a provider that answers the lists of several runs with one read. They should list at whole intervals
	// after that time.
	Phase atomic.Pointer[time.Time]
}

type watchKey struct{}

// WithWatch returns a context for a list or a check.
func WithWatch(ctx context.Context, w *Watch) context.Context {
	return context.WithValue(ctx, watchKey{}, w)
}

// WatchOf returns the Watch of a call, or a new zero one.
func WatchOf(ctx context.Context) *Watch {
	if w, has := ctx.Value(watchKey{}).(*Watch); has {
		return w
	}
	return new(Watch)
}

type revocableKey struct{}

// WithRevocableDrain returns a context for the drain of a machine that stays if it is heard from first. A backend must not
// keep such an order for a machine that is silent.
func WithRevocableDrain(ctx context.Context) context.Context {
	return context.WithValue(ctx, revocableKey{}, true)
}

// IsRevocableDrain reports whether ctx comes from WithRevocableDrain.
func IsRevocableDrain(ctx context.Context) bool { return ctx.Value(revocableKey{}) != nil }

// WithheldDrain is the error of a revocable drain for which the backend has given no order.
type WithheldDrain struct{ Err error }

func (w WithheldDrain) Error() string { return w.Err.Error() }
func (w WithheldDrain) Unwrap() error { return w.Err }

type voterKey struct{}

// AsVoter returns a context for a check that is to show whether a machine exists. A backend that would pass it without
// asking the machine has to return ErrNoEvidence.
func AsVoter(ctx context.Context) context.Context {
	return context.WithValue(ctx, voterKey{}, true)
}

// IsVoter reports whether ctx comes from AsVoter.
func IsVoter(ctx context.Context) bool { return ctx.Value(voterKey{}) != nil }

// ErrNoEvidence is the result of such a check for a machine that is not meant to answer.
var ErrNoEvidence = errors.New("the machine does not run")

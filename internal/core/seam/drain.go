// This file has what a manager, its controller and their keeper share about the steps that a service adds to a drain.
// controller_drain_hooks.go in the root package takes those steps.

package seam

import (
	"context"
	"errors"
	"time"
)

// EnsureWait is the longest time for which a machine that is free to go waits for an Ensure.
const EnsureWait = 5 * time.Minute

// ErrUnanswered is the result of a hook that has not returned yet, or may not be called yet.
var ErrUnanswered = errors.New("it has yet to answer")

// DrainHooks are asked every few seconds, and return within a moment. Each is nil if the service lacks its hook. req is a
// provisioning.DrainNodeRequest.
type DrainHooks struct {
	// Drain returns the latest result of the hook, or ErrUnanswered.
	Drain func(ctx context.Context, req any) error
	// Ensure returns nil once an Ensure has succeeded that began after the lists showed the machine as leaving. isListed says
	// that they do not show that yet.
	Ensure func(ctx context.Context, req any, isListed bool) error
}

// A Hook names a step of the service in a drain.
type Hook uint8

// The steps, in their order.
const (
	DrainHook  Hook = iota + 1 // It comes after the budget, the turn and the leave command.
	EnsureHook                 // It comes after the proxies, and is the last before SIGTERM.
)

// A DrainStop asks a keeper whether a machine may go as far as a step of the service. The keeper does not let it go in that call.
type DrainStop struct {
	Before Hook
	// IsBlank is set by the keeper for a member of a quorum whose command has never started, so that there is nothing to drain.
	IsBlank bool
}

type drainStopKey struct{}

// WithDrainStop returns a context for the DrainNode of a tenant.
func WithDrainStop(ctx context.Context, stop *DrainStop) context.Context {
	return context.WithValue(ctx, drainStopKey{}, stop)
}

// DrainStopOf returns nil if the machine may go all the way.
func DrainStopOf(ctx context.Context) *DrainStop {
	stop, _ := ctx.Value(drainStopKey{}).(*DrainStop)
	return stop
}

// IsBefore reports whether a drain has to stop before this step. s may be nil.
func (s *DrainStop) IsBefore(h Hook) bool { return s != nil && s.Before == h }

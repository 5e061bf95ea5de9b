// This file defines how a backend checks ready nodes.

package provisioning

import (
	"context"
	"errors"
)

// Checker is an optional interface of an [EffectBackend] that can tell whether a ready
// node still works. A [Controller] uses it for groups with a [Health.ToleranceSeconds].
type Checker interface {
	// CheckNode returns nil if the agent works. An error makes the node suspected, and
	// two good checks in a row withdraw that. [NotStarted] and [Throttled] are no news:
	// return them if the node was never asked, but not if it cannot be reached.
	//
	// A service may see a fault that the checks do not. So good checks withdraw its own
	// [NodeSuspected] only after it has not repeated that for two minutes, or for half the
	// tolerance if that is less.
	//
	// Each ready node is checked once in a [ControllerConfig.CheckInterval], and ctx
	// ends after half of it. Return then: at most 64 calls run at a time, so calls that
	// hang stop the checks of other nodes. A call may overlap with any other call for
	// the node, including Follow.
	CheckNode(ctx context.Context, req CheckNodeRequest) error
}

// CheckNodeRequest is the request of [Checker.CheckNode]. It has the fields of a
// [FollowRequest].
type CheckNodeRequest FollowRequest

// errNoChecker is no news. A nil would withdraw the suspicions that a service reports.
var errNoChecker = NotStarted(errors.New("provisioning: the backend has no method CheckNode"))

// CheckNode implements [Checker]. It calls the provider's backend if that is one.
func (p ByProvider) CheckNode(ctx context.Context, req CheckNodeRequest) error {
	return checkNode(ctx, p[req.Spec.Provider], req)
}

// CheckNode implements [Checker]. It calls the wrapped backend if that is one.
func (r *rateLimited) CheckNode(ctx context.Context, req CheckNodeRequest) error {
	if _, ok := innermost(r, req.Spec.Provider).(Checker); ok {
		if err := r.wait(ctx); err != nil {
			return err
		}
	}
	return checkNode(ctx, r.backend, req)
}

func checkNode(ctx context.Context, backend EffectBackend, req CheckNodeRequest) error {
	if checker, ok := backend.(Checker); ok {
		return checker.CheckNode(ctx, req)
	}
	return errNoChecker
}

// This file defines what a reserve needs from a backend.

package pool

import (
	"context"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// Stopper is a backend that can stop the machine of a ready node, and start it again. A pool or a
// scaler needs one for [Config.Reserve]. phonehome.Backend is one, and package fakebackend has one for tests.
//
// It lists a stopped machine as dead, like any other that does not run. Configure wraps it, so that
// the controller does not replace the machines that were stopped on purpose. Configure finds the Stopper
// if that is the Backend itself, or is in a [provisioning.ByProvider]. So apply
// [provisioning.RateLimited] and wrappers of your own afterwards:
//
//	config = jobs.Configure(config)
//	config.Backend = provisioning.RateLimited(config.Backend, limiter)
//
// Stops and starts do not pass through such a limiter, but they wait after [provisioning.Throttled]
// and [provisioning.RetryAfter]. Each may take ten minutes in all. Their requests have no Sink.
//
// With a Stopper of your own, keep Reserve in the Config until the machines that were started are gone. Without the
// wrapper, their calls would go to the address of their first boot.
type Stopper interface {
	provisioning.EffectBackend
	provisioning.Lister
	provisioning.Checker
	provisioning.Drainer
	// ValidateStop returns why the machines of a group could not be stopped, or nil. It is called like
	// [provisioning.GroupValidator.ValidateGroup], once for each alternative.
	ValidateStop(provisioning.NodeGroupSpec) []provisioning.ShapeFault
	// StopMachine returns nil once the machine has stopped. The end of its agent must not be reported.
	//
	// The call is repeated after [provisioning.ErrStillWorking], [provisioning.NotStarted] and Throttled.
	// Any other error gives the machine up, because a stop without a clear answer might arrive later, under a job.
	StopMachine(context.Context, provisioning.FollowRequest) error
	// StartMachine returns nil once the agent is ready in the new boot. It may wait for that, or return
	// ErrStillWorking. It may be called for a machine that runs already, and by another process than
	// StopMachine. LookupEndpoint follows, because the address may have changed.
	//
	// After a [provisioning.Rejected] with [provisioning.ErrCapacity] or [provisioning.ErrQuota], the
	// machine stays in the reserve, unless waiting jobs need its place in a full group.
	// Any other refusal and [provisioning.LeaseLost] give it up. After other
	// errors the call is repeated.
	StartMachine(context.Context, provisioning.FollowRequest) error
}

// The two interfaces have the same methods.
var (
	_ reserve.Stopper = Stopper(nil)
	_ Stopper         = reserve.Stopper(nil)
)

// This file makes the calls of a revocable drain, after which a node may still return to service.
// state_return.go explains when it does.

package provisioning

import (
	"context"
	"errors"
	"net"
	"slices"

	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/tag"
)

var (
	errAnswersAgain = errors.New("it passes its check again, and stays if it passes the next one too")
	errSeemsOffline = tag.Mark(tag.SeemsOffline, errors.New("it is kept until its provider answers, because the fault may be in the service's own network"))
)

// A revocableDrain is what a drainingBackend has to know about a node that may return.
type revocableDrain struct {
	check     CheckNodeRequest
	isChecked bool // good checks can bring the node back
	isSilent  bool // an earlier call has got no answer
	endsSoon  bool // its time to answer is about to run out
}

// drainRevocably is DrainNode for a node that may return.
func (b *drainingBackend) drainRevocably(ctx context.Context, req DrainNodeRequest, d *revocableDrain) error {
	var checkErr error
	if d.isChecked {
		// Also before the first call, because the node may have waited at the brake until an outage was over.
		if checkErr = b.checker.checkNow(ctx, d.check); checkErr == nil {
			return unsentDrain{unsentAnswers, errAnswersAgain}
		}
	}
	switch {
	case b.seemsOffline(ctx, req):
		return unsentDrain{unsentOffline, errSeemsOffline}
	case errors.Is(checkErr, context.DeadlineExceeded) && d.isSilent && !d.endsSoon:
		// The drain would hang too, and would be the first call to get through when the network is back.
		return unsentDrain{unsentUnreachable, checkErr}
	}

	err := b.drainInSteps(seam.WithRevocableDrain(ctx), req)

	// A tenant of the user is asked first, and may have taken the node out of service by itself.
	group, _, _ := req.Key.Node.split()
	tenantMayHaveActed := b.tenants.tenantOf(group) != nil && b.tenants.supervisorOf(group) == nil
	if isUndelivered(err) && !tenantMayHaveActed {
		return unsentDrain{unsentUnreachable, err}
	}
	return err
}

// seemsOffline reports whether the provider of a node answers neither lists nor a look-up. Lists alone
// would not do, because a missing permission would then end all repairs.
func (b *drainingBackend) seemsOffline(ctx context.Context, req DrainNodeRequest) bool {
	if !b.listsFail(req.Spec.Provider) {
		return false
	}
	err := callWithin(ctx, DefaultCancelTimeout, func(ctx context.Context) error {
		_, err := b.EffectBackend.LookupEndpoint(ctx, LookupEndpointRequest{Key: req.Key, Operation: req.Operation, Spec: req.Spec, Lease: req.Lease})
		return err
	})
	return err != nil && !errors.Is(err, ErrLeaseLost)
}

// listsFail reports whether the last list of the machines at a provider has failed.
func (c *Controller) listsFail(provider ProviderKind) bool {
	now := c.clock.Now()
	return slices.ContainsFunc(c.lists, func(s *listSchedule) bool {
		return s.source.providers.cover(provider) && s.failure(now).Text != ""
	})
}

// isUndelivered reports whether a drain that has failed with err is known not to have reached its node.
func isUndelivered(err error) bool {
	op, isNetworkError := errors.AsType[*net.OpError](err)
	_, isWithheld := errors.AsType[seam.WithheldDrain](err)
	failedToDial := isNetworkError && op.Op == "dial"
	return neverReachedNode(err) || isWithheld || failedToDial
}

// revocableDrainOf returns nil unless the attempt with this key may return to service.
func (d *ClusterDriver) revocableDrainOf(key ExternalKey, deliver func(Observation)) *revocableDrain {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	n := d.cluster.state.find(key.Node)
	if n == nil || n.key() != key || !n.mayReturn() {
		return nil
	}
	runsOutAt := n.drainSince.Plus(n.drainTimeout)
	return &revocableDrain{
		check:     CheckNodeRequest(n.followRequest(deliver)),
		isSilent:  n.isSilent(),
		isChecked: !n.hasDrainHold() && n.leaving.revocableByCheck && d.cluster.config.checksNodesOf(&n.group.tracker.want),
		endsSoon:  n.lastFailureAt < runsOutAt && runsOutAt < n.lastFailureAt.Plus(returnTime),
	}
}

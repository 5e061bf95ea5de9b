// This file has the methods with which a service lets one machine go.

package provisioning

import (
	"context"
	"fmt"
	"time"
)

// Retire gives the machine of an attempt back after it has finished its work; see
// [Drainer]. That is no failure, so the slot gets a new machine without delay. It also
// works for a node above the count, and during a pause.
//
// Retire returns nil once the request is stored, or if the attempt is leaving or over. It
// waits for a pass, so do not call it from OnEvent. It returns [ErrUnknownSlot] for a key
// of another run, [ErrControllerClosed], or the cause of ctx. After the last two the
// request may still take effect. It is safe to repeat.
func (c *Controller) Retire(ctx context.Context, key ExternalKey, reason string) error {
	if key.Run != c.driver.runID() {
		return fmt.Errorf("%w: %s of run %q", ErrUnknownSlot, key.Node, key.Run)
	}
	if c.closed.Load() {
		return ErrControllerClosed
	}
	c.driver.Deliver(Observation{Kind: RetireRequested, Node: key.Node, Attempt: key.Attempt, Reason: reason})
	delivered := c.driver.deliveries()
	c.rouse()
	return c.await(ctx, func() (bool, error) { return c.driver.hasStored(delivered), nil })
}

// LeaseEnds reports that the provider will take the machine of an attempt after the given
// time, as spot markets announce; see the observation [LeaseEnds]. token and the result
// are as in [Controller.Lost].
func (c *Controller) LeaseEnds(token string, in time.Duration) bool {
	key, ok := c.driver.attemptOf(token)
	if ok {
		c.Deliver(Observation{Kind: LeaseEnds, Node: key.Node, Attempt: key.Attempt, At: c.clock.Now().Add(in)})
	}
	return ok
}

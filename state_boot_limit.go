// This file raises the time limit of a boot for a spec that has never been ready; see
// RetryPolicy.MaxBootstrapTimeout.
//
// Suppose that an image needs 32 minutes, and that the limit is 30. Each machine is then destroyed
// just before it would be ready, and a group of ten rents 470 of them in a day. Nothing tells such
// an image from one that hangs, except waiting for longer. So each round of timeouts doubles the
// limit, until a machine comes up. The group then keeps what that machine has needed, because its
// repairs and its next image will need that too.

package provisioning

import "time"

// A bootLimit says how often a group has doubled its BootstrapTimeout. It is part of the rolloutState.
type bootLimit struct {
	doublings uint8

	// needed is the number of doublings that the last spec which came up has needed. A new spec
	// begins with it, so that an image which hangs leaves no long limit behind.
	needed uint8

	// raisedAt is when the limit was last doubled. The machines that were rented before belong to the
	// round that has caused that, so their timeouts do not count again.
	raisedAt instant
}

func (r *rolloutState) doubleBootLimit(now instant) {
	r.boots.doublings++
	r.boots.raisedAt = now
}

// recordFirstBoot records that a node is ready with the target, which needs so many doublings.
func (r *rolloutState) recordFirstBoot(doublings uint8) {
	r.targetWasReady = true
	r.boots = bootLimit{doublings: doublings, needed: doublings}
}

// maxBootDoublings keeps the shift of a duration within range.
const maxBootDoublings = 16

// bootstrapTimeoutAfter returns BootstrapTimeout after it was doubled so many times.
func (p *RetryPolicy) bootstrapTimeoutAfter(doublings uint8) time.Duration {
	switch {
	case p.BootstrapTimeout < 0 || p.MaxBootstrapTimeout <= p.BootstrapTimeout:
		return p.BootstrapTimeout
	case p.BootstrapTimeout > p.MaxBootstrapTimeout>>doublings:
		return p.MaxBootstrapTimeout
	}
	return p.BootstrapTimeout << doublings
}

// bootstrapTimeout returns the limit of a boot of n that begins now.
func (n *node) bootstrapTimeout(policy *RetryPolicy) time.Duration {
	if n.group == nil {
		return policy.BootstrapTimeout
	}
	return policy.bootstrapTimeoutAfter(n.group.rolloutState.boots.doublings)
}

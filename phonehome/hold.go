// This file gets the order run to a new machine without a wait for its next report.

package phonehome

import (
	"context"
	"time"
)

// maxHold is half of the time that the script gives a request.
const maxHold = 5 * time.Second

// holding is the state of a node whose machine may report before the controller starts its bootstrap.
type holding struct {
	hurry   func()        // asks for the next look-up; nil unless the last one has found no endpoint
	held    bool          // a report waits for an order
	ordered chan struct{} // closed when there is one; nil if no report has waited
}

// hurryLookup is called for each report, because a machine that has reported needs no address.
func (n *node) hurryLookup() {
	if n.hurry != nil && n.order == wait {
		n.hurry()
	}
}

// releaseReports ends the hold once there is an order.
func (n *node) releaseReports() {
	if n.ordered != nil && n.order != wait {
		close(n.ordered)
		n.ordered = nil
	}
}

// awaitOrder holds a report until its node has an order, and returns that. It returns wait if none comes in time.
// The caller holds mu, which is released meanwhile. Only one report of a machine is held at a time (F2).
func (b *Backend) awaitOrder(request context.Context, n *node) order {
	if n.order != wait || n.held {
		return n.order
	}
	ordered := make(chan struct{})
	n.held, n.ordered = true, ordered
	b.mu.Unlock()
	select {
	case <-ordered:
	case <-request.Done():
	case <-time.After(min(maxHold, b.config.interval())):
	}
	b.mu.Lock()
	n.held = false
	return n.order
}

// isHeld reports whether the machine of a token is waiting for an answer right now.
func (b *Backend) isHeld(token string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.nodes[token]
	return n != nil && n.held
}

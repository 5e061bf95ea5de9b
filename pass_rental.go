// This file reports when a machine is rented and when it is gone.
//
// Both events follow from the change of a node's lease, and not from the end of its attempt. An attempt may end
// without a machine, and an orphan is a machine without an attempt. Besides, the result of a destroy may be the
// last thing that a controller stores. The next one then ends the attempt, and no longer knows the machine.

package provisioning

import (
	"cmp"
	"time"
)

// rental describes the machine of a node. It returns nil if lease is empty. The lease and the endpoint
// are arguments because the node has forgotten them when its machine is gone.
func (n *node) rental(lease ProviderLeaseID, endpoint *SSHEndpoint, at instant) *Rental {
	if lease == "" {
		return nil
	}
	spec := &n.template.spec
	r := &Rental{Key: n.heldSlot().Key, Provider: spec.Provider, Lease: lease, Image: spec.Shape.Image,
		Type: cmp.Or(spec.Shape.InstanceType, spec.Shape.GPUName), PricePerHour: n.placed().price.amount()}
	r.Group, _, _ = r.Key.Node.split()
	if endpoint != nil {
		r.Address = endpoint.Host
	}
	since := cmp.Or(n.rentedAt, n.lastCreateAt, at) // an earlier release did not store rentedAt
	r.Billed = time.Duration(max(at-since, 0))
	return r
}

// noteRental adds the events for a change of a node's lease. lease and endpoint are from before the change.
func (c *cluster) noteRental(n *node, lease ProviderLeaseID, endpoint *SSHEndpoint, at instant) {
	if n.lease == lease {
		return
	}
	e := Event{At: at.time(), Node: n.id, Attempt: n.attempt}
	if n.orphan != nil { // as in EventOrphan
		e.Node, e.Attempt = n.orphan.Node, n.orphan.Attempt
	}
	if lease != "" {
		gone := e
		gone.Kind, gone.Rental, gone.Leaving = EventMachineGone, n.rental(lease, endpoint, at), n.leaving.why
		gone.Reason = cmp.Or(n.failedReason, c.whyUnfit(n))
		c.note(gone)
	}
	if n.lease != "" && n.orphan == nil {
		e.Kind, e.Rental = EventMachineRented, n.rental(n.lease, n.endpoint, at)
		c.note(e)
	}
}

// This file says how far the create of a node is, and why it has given no machine.

package lifecycle

import (
	"time"

	"github.com/swactor/provisioning"
)

// Refusal says why a slot has got no machine.
type Refusal uint8

// The refusals. All but Unknown are certain: no machine has come of the create.
const (
	NoRefusal Refusal = iota // no create has been answered yet, or the last answer was a machine
	SoldOut                  // the provider has no capacity
	Quota                    // the account may have no more machines
	BadSpec                  // the provider does not accept the spec
	Capped                   // the spending cap has no room, so no create is sent; only ReadSlot finds this out
	Rejected                 // the create has failed, and the provider has named no cause
	Unknown                  // the result is unknown, so the machine may yet appear
)

// Create is how far the attempt has come with renting its machine.
type Create struct {
	// Refusal is the last answer. A new attempt begins without one, and so may a new process. So a tenant that wants to
	// know for how long a slot has been refused has to time that itself.
	Refusal Refusal
	// AwaitsAlternative says that the next attempt waits for an alternative that is closed. That is also so while
	// another slot tries the alternative, and that call may just be slow. Only ReadSlot finds this out.
	AwaitsAlternative bool

	InFlight  bool // a create is under way
	Resolving bool // that create only looks for the machine of an earlier one
	FirstCall bool // the first call of the attempt is under way, and may just be slow
	Unclear   bool // the result of a create is unknown, and the attempt is not being deleted

	// Looks counts the creates after the first. After an unclear result, each of them looks for the machine.
	Looks int
	// At is when the last create was answered. The boot of a machine counts from then.
	At time.Time
}

func createOf(m *provisioning.ManagedNode) Create {
	c := Create{
		Refusal: refusalOf(m, provisioning.NoCause),
		Unclear: m.Retry.Ambiguous == provisioning.CreateLease && m.Intent == provisioning.Active,
		Looks:   max(int(m.Retry.CreatesSent)-1, 0),
		At:      m.Retry.LastCreateAt,
	}
	if call := m.Pending; call != nil {
		c.InFlight, c.FirstCall = call.Kind == provisioning.CreateLease, call.ID.Sequence <= 1
		c.Resolving = c.InFlight && call.Resolving
	}
	return c
}

// refusalOf prefers the cause for which the attempt has failed, because that is stored and the setback is not.
func refusalOf(m *provisioning.ManagedNode, setback provisioning.FailureCause) Refusal {
	for _, cause := range [...]provisioning.FailureCause{m.Record.FailedCause, setback} {
		switch cause {
		case provisioning.OutOfCapacity:
			return SoldOut
		case provisioning.QuotaReached:
			return Quota
		case provisioning.InvalidSpec:
			return BadSpec
		}
	}
	switch {
	case setback == provisioning.NoCause:
		return NoRefusal
	case m.Retry.Ambiguous == provisioning.CreateLease:
		return Unknown
	}
	return Rejected
}

// ReadSlot is Read for the present node of a slot. If the slot has no machine and no create under way, it also finds
// out whether the cap or a closed alternative is in the way. That takes an explanation, so it is too slow for all
// slots of a large group. The slot may be Vacant, and have a Refusal all the same.
func ReadSlot(c *provisioning.Controller, slot provisioning.LogicalNodeID) Node {
	m, _ := c.Driver().Node(slot)
	n := Read(c.Driver(), &m)
	if n.HasMachine() || n.Create.InFlight {
		return n
	}
	e, _ := c.Explain(slot) // nothing is in the way of a slot that is not desired
	if n.Create.AwaitsAlternative = e.SoldOut; e.Capped {
		n.Create.Refusal = Capped
	}
	return n
}

// This file gives up the machines that are kept only for their data. Package members and provisiond each decide
// whether that is allowed.

package sizing

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// Machine is a machine on record.
type Machine struct {
	Key       provisioning.ExternalKey // of its record
	RentedFor provisioning.LogicalNodeID
	Lease     provisioning.ProviderLeaseID
}

// IsOrphan reports whether its slot has forgotten the machine.
func (m Machine) IsOrphan() bool { return m.RentedFor != m.Key.Node }

// MachinesOf returns those of a group, with its orphans.
func MachinesOf(c *provisioning.Controller, group provisioning.NodeGroupID) (all []Machine) {
	for _, slot := range c.Slots() {
		n := lifecycle.InSlot(c.Driver(), slot.Node)
		m := Machine{Key: n.Key, RentedFor: n.Key.Node, Lease: n.Machine.Lease}
		if n.Orphan != nil {
			m.RentedFor = n.Orphan.Node
		}
		if id, _, _ := SlotOf(m.RentedFor); id == group && n.HasMachine() {
			all = append(all, m)
		}
	}
	return all
}

// GiveUp has a machine destroyed with its data. It retires the node first, so that the loss is no failure of its image.
func GiveUp(c *provisioning.Controller, key provisioning.ExternalKey) {
	order := provisioning.Observation{Kind: provisioning.RetireRequested, Node: key.Node, Attempt: key.Attempt, Reason: "erased by an operator"}
	c.Deliver(order)
	order.Kind, order.Checked = provisioning.NodeLost, true
	c.Deliver(order)
}

// erasable is the tenant of a keeper of package members.
type erasable interface{ AllowFounding() }

// NoteErasure tells the keeper of a quorum, if it has one, that its data is given up on purpose.
func NoteErasure(c *provisioning.Controller, group provisioning.NodeGroupID) {
	if t, has := core.As[erasable](c.Tenant(group)); has {
		t.AllowFounding()
	}
}

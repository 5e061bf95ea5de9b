// This file counts the machines that a cluster has lost unexpectedly.

package assess

import (
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// lossLedger learns of losses from the events of a controller, because a repair may begin and end between two looks. It has
// a lock of its own, so that a pass never waits for a look.
type lossLedger struct {
	mu      sync.Mutex
	byGroup map[groupID]uint64
	// unreplaced has the slots that have had no ready machine since their loss. The record of a slot says that only until its
	// next attempt begins.
	unreplaced map[provisioning.LogicalNodeID]bool
}

// CountLosses makes the observer count the losses of a controller, in addition to those of its predecessors.
func (o *Observer) CountLosses(c *provisioning.Controller) {
	c.OnEvent(func(e provisioning.Event) {
		switch e.Kind {
		case provisioning.EventMachineGone:
			if record, has := c.Driver().Node(e.Node); has && record.Attempt == e.Attempt && lifecycle.IsUnexpectedLoss(&record) {
				o.losses.add(e.Rental.Group, e.Node)
			}
		case provisioning.EventReady, provisioning.EventReaped:
			o.losses.settle(e.Node)
		}
	})
}

func (l *lossLedger) add(group groupID, slot provisioning.LogicalNodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byGroup == nil {
		l.byGroup, l.unreplaced = make(map[groupID]uint64), make(map[provisioning.LogicalNodeID]bool)
	}
	l.byGroup[group]++
	l.unreplaced[slot] = true
}

// settle is for a slot that works again, or is no longer wanted.
func (l *lossLedger) settle(slot provisioning.LogicalNodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.unreplaced, slot)
}

func (l *lossLedger) isUnreplaced(slot provisioning.LogicalNodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.unreplaced[slot]
}

// of returns the counts of those wanted groups that have lost a machine.
func (l *lossLedger) of(groups []Group) (all []condition.Losses) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range groups {
		g := &groups[i]
		desired := g.Count
		if g.Elastic { // its Count is only what has to be up
			desired = g.Status.Desired
		}
		if lost := l.byGroup[g.ID]; lost > 0 {
			all = append(all, condition.Losses{Group: g.ID, Lost: lost, Desired: desired})
		}
	}
	return all
}

// Casualties counts what does not work in a group, apart from what has yet to start or was meant to end.
type Casualties struct {
	Lost           int // slots that have unexpectedly lost a working machine, and have no other
	FailedBoots    int // slots whose machine has failed before it was ready
	FailingMembers int // see [Supervisor]
}

// Supervisor is a tenant that runs commands on its machines.
type Supervisor interface {
	// FailingMembers counts the machines that do not work because their command has exited, or fails its check.
	FailingMembers() int
}

// readFailingMembers returns 0 unless the cluster is paused, because only then is the answer needed.
func (f *Facts) readFailingMembers(c *provisioning.Controller, id groupID) int {
	if supervisor, is := core.As[Supervisor](c.Tenant(id)); is && f.Status.Paused {
		return supervisor.FailingMembers()
	}
	return 0
}

// add counts a slot if it is a casualty.
func (c *Casualties) add(driver *provisioning.ClusterDriver, e *provisioning.Explanation, losses *lossLedger) {
	if e.Ready && !e.Suspected() {
		return
	}
	slots := max(e.Slots, 1) // in a very large cluster, one explanation stands for many
	record, _ := driver.Node(e.Node)
	switch n := lifecycle.FromRecord(&record); {
	case lifecycle.IsUnexpectedLoss(&record), losses.isUnreplaced(e.Node):
		c.Lost += slots
	case n.MachineFailed() && n.ReadyAt.IsZero():
		c.FailedBoots += slots
	}
}

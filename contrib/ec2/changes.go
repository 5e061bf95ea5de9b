// This file remembers the stops and starts that EC2 has accepted, so that each is sent once and
// one read serves them all.

package ec2provisioning

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// readInterval is the least time between two reads of the machines that stop or start.
	readInterval = time.Second
	// abandonAfter is how long a machine is read after the last question about it. EC2 refuses
	// a whole read if it has forgotten one of the machines, an hour after its end.
	abandonAfter = time.Minute
)

// powerAction is the name of a call that stops or starts a machine.
type powerAction string

const (
	actionStop  powerAction = "StopInstances"
	actionStart powerAction = "StartInstances"
)

// change is a stop or a start that EC2 has accepted.
type change struct {
	action     powerAction
	acceptedAt time.Time
	askedAt    time.Time
	latest     instance  // from the last read, or else from the answer to the call
	readAt     time.Time // when the last read began, or acceptedAt
	wasPending bool      // a read has shown that the start has begun
}

// changes has the changes that are under way. It is safe for concurrent use.
type changes struct {
	mu       sync.Mutex
	machines map[provisioning.ProviderLeaseID]*change
	readAt   time.Time
}

// begin records a change that EC2 has just accepted.
func (c *changes) begin(action powerAction, answered instance) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(c.machines, func(_ provisioning.ProviderLeaseID, old *change) bool { return now.Sub(old.askedAt) > forgetAfter })
	c.machines[answered.lease()] = &change{action: action, acceptedAt: now, askedAt: now, latest: answered, readAt: now}
}

// resume reports whether this action is on record for a machine. It forgets the opposite one.
func (c *changes) resume(lease provisioning.ProviderLeaseID, action powerAction) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.machines[lease]
	if last == nil || last.action != action {
		delete(c.machines, lease)
		return false
	}
	last.askedAt = time.Now()
	return true
}

// get returns a copy of the change of a machine, or a zero one.
func (c *changes) get(lease provisioning.ProviderLeaseID) change {
	c.mu.Lock()
	defer c.mu.Unlock()
	if last := c.machines[lease]; last != nil {
		return *last
	}
	return change{}
}

func (c *changes) forget(lease provisioning.ProviderLeaseID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.machines, lease)
}

// due returns the machines that the caller has to read now, in order. It returns none if
// another caller has got them within the last readInterval.
func (c *changes) due() (leases []provisioning.ProviderLeaseID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) < readInterval {
		return nil
	}
	c.readAt = time.Now()
	for lease, last := range c.machines {
		if time.Since(last.askedAt) < abandonAfter {
			leases = append(leases, lease)
		}
	}
	slices.Sort(leases)
	return leases
}

// update records the result of a read. A read that was overtaken by another one, or by a new
// change, is ignored.
func (c *changes) update(found []instance, began time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, i := range found {
		if last := c.machines[i.lease()]; last != nil && !began.Before(last.readAt) {
			last.latest, last.readAt = i, began
			last.wasPending = last.wasPending || i.State == "pending"
		}
	}
}

// This file lists the machines of each provider at intervals.

package provisioning

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// inventory is a Lister of a controller. Controller.mu guards the fields that change.
type inventory struct {
	machineSource
	running   bool
	since     time.Time     // the wait for the next listing counts from here
	wait      time.Duration // 0 before the first listing
	failures  uint32
	lastError string // of the last listing, or "" if it succeeded
}

// list starts the listings that are due. It returns when the next one is, or zero.
func (c *Controller) list(now time.Time) (next time.Time) {
	for _, i := range c.inventory {
		c.mu.Lock()
		i.since = sooner(i.since, now) // the clock may have been set back
		due, failures := !i.running && !i.since.Add(i.wait).After(now), i.failures
		if due {
			i.running, i.since, i.wait = true, now, c.interval
		} else if !i.running {
			next = sooner(next, i.since.Add(i.wait))
		}
		c.mu.Unlock()
		if due {
			c.startList(i, failures, now)
		}
	}
	return next
}

func (c *Controller) startList(i *inventory, failures uint32, now time.Time) {
	listing := &Listing{BeganAt: now, Providers: i.providers}
	c.startCall(now, &sideCall{timeout: c.interval, failures: failures, failed: Event{Kind: EventListFailed},
		overdue: "a list of machines takes longer than InventoryInterval",
		call: func(ctx context.Context) (err error) {
			listing.Machines, err = i.list(ctx, c.driver.runID())
			return err
		},
		done: func(r sideResult) {
			if r.err == nil {
				// A fixed order lets the journal recognize a list that has not changed.
				slices.SortFunc(listing.Machines, func(a, b Machine) int {
					return cmp.Or(cmp.Compare(a.Key.Attempt, b.Key.Attempt), cmp.Compare(a.Lease, b.Lease))
				})
				c.Deliver(Observation{Kind: MachinesListed, Listing: listing})
				c.suspectSilent(listing.Machines)
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			i.running, i.failures, i.lastError = false, r.failures, r.text
			if r.err != nil {
				i.since, i.wait = r.at, max(min(r.backoff, c.interval), r.asked)
			}
		}})
}

// suspectSilent reports the nodes whose machines a list shows as silent.
func (c *Controller) suspectSilent(machines []Machine) {
	for _, m := range machines {
		if !m.Silent {
			continue
		}
		if n, ok := c.driver.Node(m.Key.Node); ok && n.Record.Lease == m.Lease { // a second machine has the same key
			c.Deliver(Observation{Kind: NodeSuspected, Node: m.Key.Node, Attempt: m.Key.Attempt, Reason: "the provider has lost contact with the machine"})
		}
	}
}

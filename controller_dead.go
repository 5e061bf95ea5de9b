// This file asks a machine before it believes a list that calls it dead.
//
// Lists lag. A machine that was stopped and has just been started again may run a job while the provider still lists it as
// stopped, and a dead machine is destroyed without a drain. So the machine's own answer outranks the list.

package provisioning

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// relistAfter is how soon the next list follows one that a machine has contradicted. A check may rest on a report from
// just before the machine died, and its successor should not wait for a whole InventoryInterval.
const relistAfter = 30 * time.Second

// disputeDead checks the machines that a list calls dead and that may have work. It takes the mark off those
// that pass, or that cannot be asked yet, and reports whether there were any.
//
// Unless it drains, such a machine is left out of the list. Its node is not up then, and is looked up if no list
// shows it alive for SettleTime. So a check that always passes cannot keep a dead machine for ever.
func (c *Controller) disputeDead(ctx context.Context, l *Listing) (disputed bool) {
	if c.checks.checker == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, c.checks.interval/2) // for all checks, because the list waits for them
	defer cancel()
	var asking sync.WaitGroup
	permits, suspects := make(chan struct{}, maxCheckCalls), c.driver.listedDead(l.Machines, c.Deliver)
	for _, s := range suspects {
		permits <- struct{}{}
		asking.Go(func() {
			defer func() { <-permits }()
			if ctx.Err() == nil {
				err := c.checkOnce(ctx, s.request)
				s.machine.Dead = err != nil && (!isNoNews(err) || errors.Is(err, errNoChecker) || ctx.Err() != nil)
			}
		})
	}
	asking.Wait()
	omitted := make(map[leaseKey]bool)
	for _, s := range suspects {
		disputed = disputed || !s.machine.Dead
		omitted[s.machine.leaseKey()] = !s.machine.Dead && !s.drains
	}
	l.Machines = slices.DeleteFunc(l.Machines, func(m Machine) bool { return omitted[m.leaseKey()] })
	return disputed
}

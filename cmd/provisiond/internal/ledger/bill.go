// This file adds up the machines of one job.

package ledger

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// Bill keeps a record of every machine, so do not use it in a long-lived service. The zero value is ready to use, and
// its methods are safe for concurrent use.
type Bill struct {
	mu      sync.Mutex
	rentals map[rentalID]rental
}

// rentalID has the lease, because an orphan may have the key of another machine.
type rentalID struct {
	key   provisioning.ExternalKey
	lease provisioning.ProviderLeaseID
}

type rental struct {
	from, to     time.Time // to is zero while the machine is billed
	pricePerHour float64
}

func (b *Bill) set(id rentalID, r rental) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rentals == nil {
		b.rentals = make(map[rentalID]rental)
	}
	b.rentals[id] = r
}

// Open adds the machines that a controller has found in its store. Call it before that runs.
func (b *Bill) Open(c *provisioning.Controller) {
	for _, slot := range c.Billed() {
		n := lifecycle.InSlot(c.Driver(), slot.Key.Node)
		if slot.Lease == "" || n.Machine.Lease != slot.Lease { // it is added with its event
			continue
		}
		r := rental{from: n.Create.At}
		if g := c.Driver().ShapeOf(n.Group).Group(n.Group); g != nil {
			all := g.Capacity.Alternatives
			if i := slices.IndexFunc(all, func(a provisioning.Alternative) bool { return a.Name == n.Machine.Alternative }); i >= 0 {
				r.pricePerHour = all[i].PricePerHour
			}
		}
		b.set(rentalID{slot.Key, slot.Lease}, r)
	}
}

// Record takes any event.
func (b *Bill) Record(e provisioning.Event) {
	if e.Kind != provisioning.EventMachineRented && e.Kind != provisioning.EventMachineGone {
		return
	}
	r := rental{from: e.At.Add(-e.Rental.Billed), pricePerHour: e.Rental.PricePerHour}
	if e.Kind == provisioning.EventMachineGone {
		r.to = e.At
	}
	b.set(rentalID{e.Rental.Key, e.Rental.Lease}, r)
}

// Describe returns a clause such as "2 machines were billed for 1h4m0s in all". It leaves out the time before since, in
// which a kept machine has served earlier runs.
func (b *Bill) Describe(since, now time.Time) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var total time.Duration
	cost, hasPrices := 0.0, true
	for _, r := range b.rentals {
		if r.to.IsZero() {
			r.to = now
		}
		billed := max(0, min(r.to.Round(0).Sub(r.from), r.to.Round(0).Sub(since))) // by the wall clock, because a laptop may have slept
		total, cost, hasPrices = total+billed, cost+billed.Hours()*r.pricePerHour, hasPrices && r.pricePerHour > 0
	}
	total = total.Round(time.Second)
	text := fmt.Sprintf("%d machines were billed for %v in all", len(b.rentals), total)
	switch len(b.rentals) {
	case 0:
		return "no machine was billed"
	case 1:
		text = fmt.Sprintf("1 machine was billed for %v", total)
	}
	if hasPrices {
		text += fmt.Sprintf(" (about %.2f by pricePerHour)", cost)
	}
	return text
}

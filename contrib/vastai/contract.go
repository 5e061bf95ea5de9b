// This file finds out when contracts end.

package vastprovisioning

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// contractTimeout is how long the end of a contract is remembered. A host may extend it.
const contractTimeout = 10 * time.Minute

// contracts remembers when contracts end.
type contracts struct {
	mu        sync.Mutex
	ends      map[int64]unixTime // by machine
	expiresAt time.Time
}

// known returns a copy of the ends that are remembered.
func (c *contracts) known() map[int64]unixTime {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().After(c.expiresAt) {
		c.ends, c.expiresAt = make(map[int64]unixTime), time.Now().Add(contractTimeout)
	}
	return maps.Clone(c.ends)
}

func (c *contracts) remember(ends map[int64]unixTime) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.Copy(c.ends, ends)
}

// LeaseEnds returns when the contracts of machines end. vast.ai then stops them.
func (p *Provider) LeaseEnds(ctx context.Context, attempts []sshboot.Attempt) (ends map[provisioning.ProviderLeaseID]time.Time, err error) {
	known := p.contracts.known()
	var unknown []int64
	for _, a := range attempts {
		if _, ok := known[idOf(a.Lease)]; !ok {
			unknown = append(unknown, idOf(a.Lease))
		}
	}
	for ids := range slices.Chunk(unknown, pageSize) { // so that an error keeps the pages before it
		var found map[int64]instance
		if found, err = p.fetchByID(ctx, ids); err != nil {
			break
		}
		for _, id := range ids {
			known[id] = found[id].EndsAt
		}
	}
	p.contracts.remember(known)
	ends = make(map[provisioning.ProviderLeaseID]time.Time)
	for _, a := range attempts {
		if end := known[idOf(a.Lease)]; end > 0 {
			ends[a.Lease] = end.time()
		}
	}
	return ends, err
}

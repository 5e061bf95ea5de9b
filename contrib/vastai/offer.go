// This file searches for offers and chooses one.

package vastprovisioning

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Filters has conditions on offers, by field and operator, as in "search offers" of
// https://docs.vast.ai/api-reference:
//
//	Filters{"num_gpus": {"eq": 2}, "geolocation": {"in": []string{"DE", "FR"}}}
type Filters map[string]map[string]any

func (f Filters) set(field, operator string, value any) {
	if f[field] == nil {
		f[field] = make(map[string]any)
	}
	f[field][operator] = value
}

type offer struct {
	ID      int64
	Host    hostID `json:"machine_id"`
	Rented  bool
	Price   float64  `json:"dph_total"`          // per hour, with the disk
	Storage float64  `json:"storage_total_cost"` // per hour
	MinBid  float64  `json:"min_bid"`            // the lowest that gets the machine, per hour
	EndsAt  unixTime `json:"end_date"`
}

const (
	// choices is how many of the cheapest offers an attempt chooses from. If two buyers take
	// the same offer, both pay and only one gets the machine. With more choices that is
	// rarer, and machines cost more.
	choices = 32
	// searchTimeout is how long the result of a search is used. vast.ai allows fewer searches
	// than creates.
	searchTimeout = 15 * time.Second
	// leastContract is how long an offer must last. A shorter one may end before its image is pulled.
	leastContract = time.Hour
)

// query is the JSON body of a search.
type query string

// result is the answer to a search.
type result struct {
	offers []offer // the cheapest first
	err    error
	at     time.Time // in the driver's clock
}

// offers remembers the recent searches and choices of a provider.
type offers struct {
	searches sshboot.Batch[query, result]

	mu     sync.Mutex
	recent map[query]result
	taken  map[int64]time.Time // when an offer was chosen, in the driver's clock
}

// choose returns an offer for the attempt. The choice depends on the key, so other
// processes mostly choose other offers. This process does not choose the offer again
// before the settle time is over, unless it is released.
func (p *Provider) choose(ctx context.Context, req provisioning.CreateLeaseRequest) (offer, error) {
	if req.Spec.Shape.MaxPricePerHour == nil {
		return offer{}, provisioning.Rejected(errNoPrice)
	}
	q, err := p.queryOf(req)
	if err != nil {
		return offer{}, provisioning.Rejected(fmt.Errorf("%w: Search: %w", ErrConfig, err))
	}
	if chosen, ok := p.offers.take(p.hosts.withoutBroken(p.offers.recall(q, req.Now, p.config.Settle)), req); ok {
		return chosen, nil
	}
	found, _, err := p.offers.searches.Get(ctx, q)
	if err := cmp.Or(err, found.err); err != nil {
		return offer{}, provisioning.NotStarted(err)
	}
	p.offers.remember(q, found.offers, req.Now)
	if chosen, ok := p.offers.take(p.hosts.withoutBroken(found.offers), req); ok {
		return chosen, nil
	}
	if chosen, ok := p.offers.take(found.offers, req); ok { // only hosts that have failed are left, and one may have been repaired
		return chosen, nil
	}
	return offer{}, provisioning.Rejected(fmt.Errorf("vastprovisioning: no offer fits %s: %w", q, provisioning.ErrCapacity))
}

func (p *Provider) queryOf(req provisioning.CreateLeaseRequest) (query, error) {
	shape, filters := &req.Spec.Shape, Filters{"external": {"eq": false}}
	if p.config.hasSSH() {
		filters.set("direct_port_count", "gte", 2) // for the SSH servers of vast.ai and of the seed
	}
	if p.config.Search != nil {
		for field, conditions := range p.config.Search(req) {
			for operator, value := range conditions {
				filters.set(field, operator, value)
			}
		}
	}
	disk := cmp.Or(shape.DiskGB, defaultDiskGB)
	filters.set("rentable", "eq", true)
	filters.set("dph_total", "lte", *shape.MaxPricePerHour)
	filters.set("disk_space", "gte", disk)
	if shape.GPUName != "" {
		filters.set("gpu_name", "eq", strings.ReplaceAll(shape.GPUName, "_", " ")) // as the official client does
	}
	if shape.RequireVerified {
		filters.set("verified", "eq", true)
	}
	for field, least := range map[string]*float64{
		"gpu_ram": shape.MinGPURAMMB, "inet_down": shape.MinDownMbps, "inet_up": shape.MinUpMbps, "reliability": shape.MinReliability,
	} {
		if least != nil {
			filters.set(field, "gte", *least)
		}
	}
	body := map[string]any{"order": [][2]string{{"dph_total", "asc"}}, "limit": 2 * choices, "allocated_storage": disk} // some may be taken
	if shape.Interruptible {
		body["type"] = "bid"
	}
	for field, conditions := range filters {
		body[field] = conditions
	}
	text, err := json.Marshal(body)
	return query(text), err
}

// search sends each query. The error of one does not concern the others.
func (p *Provider) search(ctx context.Context, queries []query) (map[query]result, error) {
	results := make(map[query]result)
	for _, q := range queries {
		var found struct{ Offers []offer }
		_, err := p.call(ctx, http.MethodPost, "/api/v0/bundles/", json.RawMessage(q), &found)
		if err == nil && found.Offers == nil {
			err = errNoList
		}
		results[q] = result{offers: found.Offers, err: err}
	}
	return results, nil
}

// recall forgets what is too old, and returns the offers of a recent search. A search is
// forgotten sooner than a choice, or an offer could be rented twice.
func (o *offers) recall(q query, now time.Time, settle time.Duration) []offer {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.taken, func(_ int64, at time.Time) bool { return now.Sub(at) > settle })
	maps.DeleteFunc(o.recent, func(_ query, r result) bool { return now.Sub(r.at) > min(searchTimeout, settle/2) })
	return o.recent[q].offers
}

func (o *offers) remember(q query, found []offer, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.recent[q] = result{offers: found, at: now}
}

// take chooses one of the offers and marks it as taken. It returns false if none fits.
func (o *offers) take(found []offer, req provisioning.CreateLeaseRequest) (offer, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	good := slices.DeleteFunc(slices.Clone(found), func(f offer) bool {
		_, taken := o.taken[f.ID]
		ending := f.EndsAt != 0 && time.Until(f.EndsAt.time()) < leastContract
		return taken || ending || f.Rented || f.Price > *req.Spec.Shape.MaxPricePerHour // the API ignores some filters
	})
	if len(good) == 0 {
		return offer{}, false
	}
	hash := fnv.New32a()
	fmt.Fprint(hash, req.Key.Token(), req.Operation) // a repeated create may avoid an offer that refuses it
	chosen := good[hash.Sum32()%uint32(min(len(good), choices))]
	o.taken[chosen.ID] = req.Now
	return chosen, true
}

// release lets an offer be chosen again.
func (o *offers) release(free offer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.taken, free.ID)
}

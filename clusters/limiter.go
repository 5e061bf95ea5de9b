// This file gives the clusters that use one backend a common rate limit, which is learned from the provider's refusals.

package clusters

import (
	"maps"
	"reflect"
	"sync"
	"weak"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/turns"
)

// A pace is the rate limit that the clusters on one backend share.
type pace = turns.Pace[provisioning.ExternalKey]

// paces has one pace for each backend that a cluster uses. The hook Configure may give each cluster a backend of its
// own, so the entries whose pace nothing uses any more are swept out.
type paces struct {
	mu        sync.Mutex // guards the rest
	byBackend map[any]weak.Pointer[pace]
	sweepAt   int // the length of byBackend at which it is swept next
}

// paced wraps a backend in the shared rate limit. It leaves a result of provisioning.RateLimited as it is, and treats each
// backend of a provisioning.ByProvider separately.
func (c *cluster) paced(backend provisioning.EffectBackend) provisioning.EffectBackend {
	return core.Root.WithSharedPace(backend, c.manager.paces.of)
}

// of returns the pace of a backend, and creates it if there is none.
func (p *paces) of(backend any) *pace {
	key := backend
	if !reflect.ValueOf(backend).Comparable() { // such as a struct with a map, whose values cannot be told apart
		key = reflect.TypeOf(backend)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if found := p.byBackend[key].Value(); found != nil {
		return found
	}
	if p.byBackend == nil {
		p.byBackend = make(map[any]weak.Pointer[pace])
	}
	if len(p.byBackend) >= p.sweepAt {
		maps.DeleteFunc(p.byBackend, func(_ any, w weak.Pointer[pace]) bool { return w.Value() == nil })
		p.sweepAt = 2 * len(p.byBackend)
	}
	fresh := turns.NewPace[provisioning.ExternalKey]()
	p.byBackend[key] = weak.Make(fresh)
	return fresh
}

// This file has what the clusters that use one backend share: a rate limit, which is learned from the provider's refusals, and
// their doubt about its credentials.

package clusters

import (
	"maps"
	"reflect"
	"sync"
	"weak"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/turns"
)

// A pace is the rate limit that the clusters on one backend share.
type pace = turns.Pace[provisioning.ExternalKey]

// perBackend has one T for each backend that a cluster uses. The hook Configure may give each cluster a backend of its
// own, so the entries whose value nothing uses any more are swept out.
type perBackend[T any] struct {
	mu        sync.Mutex // guards the rest
	byBackend map[any]weak.Pointer[T]
	sweepAt   int // the length of byBackend at which it is swept next
}

// paced wraps a backend in the shared rate limit. It leaves a result of provisioning.RateLimited as it is, and treats each
// backend of a provisioning.ByProvider separately.
func (c *cluster) paced(backend provisioning.EffectBackend) provisioning.EffectBackend {
	return core.Root.WithSharedPace(backend, func(backend any) *pace {
		return c.manager.paces.of(backend, turns.NewPace[provisioning.ExternalKey])
	})
}

func (m *Manager) accountOf(lister any) *seam.Account {
	return m.accounts.of(lister, func() *seam.Account { return new(seam.Account) })
}

// of returns the value of a backend, and creates it if there is none.
func (p *perBackend[T]) of(backend any, create func() *T) *T {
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
		p.byBackend = make(map[any]weak.Pointer[T])
	}
	if len(p.byBackend) >= p.sweepAt {
		maps.DeleteFunc(p.byBackend, func(_ any, w weak.Pointer[T]) bool { return w.Value() == nil })
		p.sweepAt = 2 * len(p.byBackend)
	}
	fresh := create()
	p.byBackend[key] = weak.Make(fresh)
	return fresh
}

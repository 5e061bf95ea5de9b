// This file answers concurrent look-ups with one request.

package sshboot

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Batch answers concurrent look-ups from one shared list, so that polling costs the same
// for one machine as for a page of them. It is no cache: each answer comes from a Fetch
// that began after the question. Set the fields before the first call of Get.
type Batch[K comparable, V any] struct {
	// Fetch returns the values of the keys, which are distinct. It leaves out what the
	// provider does not know. Only one call runs at a time. Its ctx ends when no caller
	// waits for it any more.
	Fetch func(ctx context.Context, keys []K) (map[K]V, error)
	// Gap is the least time from the end of one Fetch to the start of the next.
	Gap time.Duration

	mu   sync.Mutex
	last *round[K, V]
}

// round is one call of Fetch.
type round[K comparable, V any] struct {
	// Batch.mu guards these.
	keys    []K
	waiting int
	closed  bool // it takes no more keys

	cancel context.CancelFunc
	done   chan struct{} // closed when the fields below are set
	values map[K]V
	err    error
	nextAt time.Time // when the next round may fetch
}

// Get waits for the next Fetch and returns the value of a key, and whether there is one.
// The error is that of Fetch or of ctx.
func (b *Batch[K, V]) Get(ctx context.Context, key K) (value V, found bool, err error) {
	r := b.join(ctx, key)
	defer b.leave(r)
	select {
	case <-ctx.Done():
		return value, false, ctx.Err()
	case <-r.done:
	}
	if r.err == nil {
		value, found = r.values[key]
	}
	return value, found, r.err
}

func (b *Batch[K, V]) join(ctx context.Context, key K) *round[K, V] {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.last
	if r == nil || r.closed {
		shared, cancel := context.WithCancel(context.WithoutCancel(ctx))
		r = &round[K, V]{cancel: cancel, done: make(chan struct{})}
		go b.run(shared, r, b.last)
		b.last = r
	}
	r.waiting++
	if !slices.Contains(r.keys, key) {
		r.keys = append(r.keys, key)
	}
	return r
}

func (b *Batch[K, V]) leave(r *round[K, V]) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.waiting--; r.waiting == 0 {
		r.closed = true
		r.cancel()
	}
}

// run fetches the values of a round. previous is nil for the first.
func (b *Batch[K, V]) run(ctx context.Context, r, previous *round[K, V]) {
	defer close(r.done)
	if previous != nil {
		<-previous.done
		r.nextAt = previous.nextAt
		select {
		case <-time.After(time.Until(r.nextAt)):
		case <-ctx.Done():
			return
		}
	}
	b.mu.Lock()
	r.closed = true
	b.mu.Unlock()
	r.values, r.err = b.Fetch(ctx, r.keys)
	r.nextAt = time.Now().Add(b.Gap)
}

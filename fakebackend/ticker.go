// This file moves the time of the backend for package memberstest.

package fakebackend

import (
	"context"
	"time"

	"github.com/swactor/provisioning/internal/supervise/fakecloud"
)

func init() {
	fakecloud.Tick = func(ctx context.Context, backend any, onChange func()) { backend.(*Backend).tick(ctx, onChange) }
}

// ticker is the state of tick. While no event is scheduled and no machine has changed, a tick would only set the time. So the
// goroutine rests, and readClock sets the time in its place.
type ticker struct {
	beganAt    time.Time     // the ticks come whole seconds after it
	rest       chan struct{} // nil unless the goroutine rests, and closed to end that
	hasChanges bool          // of the machines, since the last tick
}

func (t *ticker) lastTick() time.Time {
	return t.beganAt.Add(time.Since(t.beganAt).Truncate(time.Second))
}

// tick implements [fakecloud.Tick].
func (b *Backend) tick(ctx context.Context, onChange func()) {
	b.mu.Lock()
	b.ticker.beganAt = time.Now()
	b.mu.Unlock()
	for {
		b.rest(ctx)
		select {
		case <-time.After(time.Until(b.ticker.lastTick().Add(time.Second))):
		case <-ctx.Done():
			return
		}
		b.AdvanceTo(time.Now())
		if b.takeChanges() {
			onChange()
		}
	}
}

// rest returns once the next tick has work, or ctx has ended.
func (b *Backend) rest(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next() != nil || b.ticker.hasChanges {
		return
	}
	rest := make(chan struct{})
	b.ticker.rest = rest
	b.mu.Unlock()
	select {
	case <-rest:
	case <-ctx.Done():
	}
	b.mu.Lock()
	b.endRest()
}

func (b *Backend) takeChanges() (hasChanges bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	hasChanges, b.ticker.hasChanges = b.ticker.hasChanges, false
	return hasChanges
}

// readClock returns the time of the backend. The caller holds the lock, as for the methods below.
func (b *Backend) readClock() time.Time {
	if b.ticker.rest != nil {
		if last := b.ticker.lastTick(); last.After(b.now) {
			b.now = last
		}
	}
	return b.now
}

func (b *Backend) endRest() {
	if b.ticker.rest != nil {
		b.readClock()
		close(b.ticker.rest)
		b.ticker.rest = nil
	}
}

// noteChange follows each change of the result of Machines.
func (b *Backend) noteChange() {
	b.ticker.hasChanges = true
	b.endRest()
}

// This file ends a context before another process can take the store over.

package secretstore

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// A lease is the context of a [Store].
type lease struct {
	context.Context
	end    context.CancelCauseFunc
	length time.Duration

	mu      sync.Mutex
	endsAt  time.Time
	timer   *time.Timer
	failure error // of the last renewal
}

// newLease returns a lease that ends a tenth earlier than the others expect. That leaves time for the calls that are just
// being sent, and for clocks that run at different rates.
func newLease(length time.Duration, sentAt time.Time) *lease {
	l := &lease{length: length - length/10}
	l.Context, l.end = context.WithCancelCause(context.Background())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endsAt = sentAt.Add(l.length)
	l.timer = time.AfterFunc(time.Until(l.endsAt), l.endIfExpired)
	return l
}

// extend counts from the time at which a confirmed write was sent, because others may have seen it from then on.
func (l *lease) extend(sentAt time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endsAt = sentAt.Add(l.length)
	l.failure = nil
	l.timer.Reset(time.Until(l.endsAt))
}

func (l *lease) noteFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failure = err
}

// Err reads the clock, because the timer is late after a suspension.
func (l *lease) Err() error {
	l.endIfExpired()
	return l.Context.Err()
}

// endIfExpired also asks the wall clock, because the monotonic one may stand still while the host is suspended.
func (l *lease) endIfExpired() {
	l.mu.Lock()
	endsAt := l.endsAt
	failure := l.failure
	l.mu.Unlock()

	now := time.Now()
	if now.Before(endsAt) && now.Round(0).Before(endsAt) {
		return
	}
	cause := fmt.Errorf("%w, or soon may: the lease was not renewed in time", provisioning.ErrFenced)
	if failure != nil {
		cause = fmt.Errorf("%w: %w", cause, failure)
	}
	l.end(cause)
}

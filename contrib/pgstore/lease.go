// This file ends a context before the lease in the database expires.

package pgstore

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
)

// The causes with which a lease ends, beside [provisioning.ErrFenced] itself.
var (
	errExpired    = fmt.Errorf("%w, or may soon: the lease was not renewed in time", provisioning.ErrFenced)
	errClosed     = fmt.Errorf("%w, or may soon: the store is closed", provisioning.ErrFenced)
	errRolledBack = fmt.Errorf("%w, or may soon: the database has lost commits: %w", provisioning.ErrFenced, provisioning.ErrStoreRolledBack)
)

// lease is the context of all calls of the backend.
type lease struct {
	context.Context
	end    context.CancelCauseFunc
	endsAt atomic.Pointer[time.Time]
}

// newLease returns a lease with the values of ctx.
func newLease(ctx context.Context, sentAt time.Time, length time.Duration) *lease {
	l := new(lease)
	l.Context, l.end = context.WithCancelCause(context.WithoutCancel(ctx))
	l.extend(sentAt, length)
	return l
}

// extend notes a renewal. The database counts from a moment after sentAt. A tenth of the
// length is left for calls that are just being sent.
func (l *lease) extend(sentAt time.Time, length time.Duration) {
	endsAt := sentAt.Add(length - length/10)
	l.endsAt.Store(&endsAt)
	time.AfterFunc(time.Until(endsAt), func() { l.Err() })
}

// Err implements [context.Context]. It reads the clock, because timers are late after a
// suspension. The monotonic clock may stand still then, and the wall clock may be set back,
// so the stricter one counts.
func (l *lease) Err() error {
	if now, endsAt := time.Now(), *l.endsAt.Load(); !now.Before(endsAt) || !now.Round(0).Before(endsAt) {
		l.end(errExpired)
	}
	return l.Context.Err()
}

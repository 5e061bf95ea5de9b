// This file paces the calls of all clusters.

package main

import (
	"context"
	"time"
)

// limiter lets one call through at each tick. A *rate.Limiter of golang.org/x/time/rate fits in
// its place, and also allows bursts.
type limiter struct{ ticks <-chan time.Time }

func newLimiter(perSecond int) limiter {
	return limiter{time.Tick(time.Second / time.Duration(perSecond))}
}

func (l limiter) Wait(ctx context.Context) error {
	select {
	case <-l.ticks:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

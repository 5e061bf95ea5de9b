// This file keeps the rate limits of vast.ai.

package vastprovisioning

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// thresholds has the least time between two lists, creates and destroys. They are the fields
// x-rate-limit in api-reference/openapi/yaml of https://github.com/vast-ai/docs.
var thresholds = map[string]time.Duration{http.MethodGet: time.Second, http.MethodPut: 4500 * time.Millisecond, http.MethodDelete: 3 * time.Second}

const (
	latencyMargin = 100 * time.Millisecond // requests do not arrive as evenly as they are sent
	maxQueueTime  = 15 * time.Second       // a longer queue belongs in the driver, where no timeout runs
)

// limits spaces the requests of a method once vast.ai has refused one. The driver's pacing
// is not enough here: all its kinds of calls read lists, and the limits allow no bursts.
type limits struct {
	mu     sync.Mutex
	nextAt map[string]time.Time // the next free turn, by method
}

var errQueueFull = provisioning.Throttled(errors.New("vastprovisioning: too many requests wait for the rate limit"))

// refused turns on the limit of a method.
func (l *limits) refused(method string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.nextAt == nil {
		l.nextAt = make(map[string]time.Time)
	}
	if at := time.Now().Add(thresholds[method]); at.After(l.nextAt[method]) {
		l.nextAt[method] = at
	}
}

// wait returns when a request may be sent. The error is NotStarted.
func (l *limits) wait(ctx context.Context, method string) error {
	l.mu.Lock()
	turnAt, limited := l.nextAt[method]
	queue := max(0, time.Until(turnAt))
	if limited && queue <= maxQueueTime {
		l.nextAt[method] = time.Now().Add(queue + thresholds[method] + latencyMargin)
	}
	l.mu.Unlock()
	if queue > maxQueueTime {
		return errQueueFull
	}
	select {
	case <-time.After(queue):
		return nil
	case <-ctx.Done():
		return provisioning.NotStarted(ctx.Err())
	}
}

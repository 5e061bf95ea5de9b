// This file holds the calls of all groups back while the server throttles.

package ci

import (
	"errors"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// A scaler waits just as long for its own calls.
const (
	defaultPause = 30 * time.Second // if the server names no time
	maxPause     = time.Hour
)

// throttle is needed because a rate limit belongs to the token, while a scaler knows only of its own calls.
type throttle struct {
	mu      sync.Mutex
	until   time.Time
	refusal error
}

func (t *throttle) call(call func() error) error {
	t.mu.Lock()
	left, refusal := time.Until(t.until), t.refusal
	t.mu.Unlock()
	if left > 0 {
		return provisioning.RetryAfter(refusal, left)
	}
	err := call()
	if pause := pauseAfter(err); pause > 0 {
		t.mu.Lock()
		defer t.mu.Unlock()
		if until := time.Now().Add(pause); until.After(t.until) {
			t.until, t.refusal = until, err
		}
	}
	return err
}

func pauseAfter(err error) time.Duration {
	var asked interface{ RetryAfter() time.Duration }
	switch {
	case errors.Is(err, provisioning.ErrStillWorking): // it is about one agent
	case errors.As(err, &asked) && asked.RetryAfter() > 0:
		return min(asked.RetryAfter(), maxPause)
	case errors.Is(err, provisioning.ErrThrottled):
		return defaultPause
	}
	return 0
}

// This file limits a call that is no step of the ladder, and describes its failure.

package provisioning

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// callWithin calls the backend with a ctx that ends after timeout. A panic becomes an
// error. The text of the error is cut.
func callWithin(ctx context.Context, timeout time.Duration, call func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer func() {
		if cause := recover(); cause != nil {
			err = &panicError{describePanic("the backend", cause), panicStack()}
		}
	}()
	return cutError(call(ctx))
}

// cutError returns err if its text is short and can be read, and otherwise an error that
// wraps it. Call it with no lock held.
func cutError(err error) (short error) {
	if err == nil {
		return nil
	}
	defer func() {
		if recover() != nil { // a nil pointer, whose other methods may panic too
			short = errors.New(cutText(fmt.Sprint(err)))
		}
	}()
	if text := err.Error(); len(text) > maxText {
		return &shortError{cutText(text), err}
	}
	return err
}

type shortError struct {
	text string
	err  error
}

func (e *shortError) Error() string { return e.text }
func (e *shortError) Unwrap() error { return e.err }

// askedWait returns the wait that err asks for with [RetryAfter], limited and with
// jitter, or 0. The other arguments are those of delay.
func (p *RetryPolicy) askedWait(err error, run RunID, attempt NodeAttemptID, n uint32) time.Duration {
	return p.lengthened(min(max(retryAfterOf(err), 0), p.MaxRetryAfter), sample(run, attempt, n))
}

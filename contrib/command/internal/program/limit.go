// This file limits the calls that run at once.

package program

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// A single small limit would slow a fleet down, because most programs spend their time waiting for a cloud: 16 at a
// time, 1,000 creates of 30 s take half an hour. So only the starts have a small limit. A start needs nothing but
// CPU time, which makes the calls begin as fast as the host can bear.
const (
	maxStarting = 8
	// maxRunning protects the host's tables. A call holds a thread, at least two processes, and six open files.
	maxRunning = 1024
)

// The controller's timeout runs while a call waits here, so a wait could get a good program killed. A call therefore
// never waits for another program to end. It waits only for earlier starts, with which it would have to share the CPU
// anyway, and only for maxWait or a twentieth of its time. Otherwise it is throttled. It then waits in the controller,
// where no timeout runs, and comes back with all of its time.
const maxWait = 5 * time.Second

func patience(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(maxWait, time.Until(deadline)/20)
	}
	return maxWait
}

var errBusy = errors.New("the program was not started, because this host is busy with earlier calls")

// Limits has a limit for each verb, so that slow creates hold up no destroy. A missing verb has no limit.
type Limits map[Verb]*limit

// ProviderLimits returns the limits for one provider. List needs none, because the provider runs one at a time.
func ProviderLimits() Limits { return Limits{Create: newLimit(), Get: newLimit(), Destroy: newLimit()} }

type limit struct{ starting, running semaphore }

func newLimit() *limit { return &limit{make(semaphore, maxStarting), make(semaphore, maxRunning)} }

// turn is the permission to run a program. Call started once it runs, and end in any case.
type turn struct{ started, end func() }

// await returns the turn of a call. Its error has the class NotStarted.
func (l *limit) await(ctx context.Context) (turn, error) {
	if l == nil {
		return turn{func() {}, func() {}}, nil
	}
	if err := l.starting.acquire(ctx); err != nil {
		return turn{}, err
	}
	if !l.running.tryAcquire() {
		l.starting.release()
		return turn{}, provisioning.Throttled(errBusy)
	}
	started := sync.OnceFunc(l.starting.release)
	return turn{started, func() { started(); l.running.release() }}, nil
}

type semaphore chan struct{}

func (s semaphore) tryAcquire() bool {
	select {
	case s <- struct{}{}:
		return true
	default:
		return false
	}
}

func (s semaphore) acquire(ctx context.Context) error {
	if s.tryAcquire() {
		return nil
	}
	select {
	case s <- struct{}{}:
		return nil
	case <-time.After(patience(ctx)):
		return provisioning.Throttled(errBusy)
	case <-ctx.Done():
		return provisioning.NotStarted(ctx.Err())
	}
}

func (s semaphore) release() { <-s }

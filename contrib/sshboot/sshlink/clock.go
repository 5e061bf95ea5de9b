// This file notices that the host has slept, before the controller can act on the new time.

package sshlink

import (
	"context"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// shortestSleep is the least step between two readings that counts as a sleep. The clock is read at each tick.
const shortestSleep = 10 * time.Second

// sleepClock is the clock of the controller. After a sleep all timers fire at once, so a watchdog would come too late.
// Instead, the first reading stops the loop, and the clock shows the time before the sleep until that loop has ended.
// For the controller, all of the sleep is then a gap between two loops.
type sleepClock struct {
	provisioning.Clock

	mu       sync.Mutex
	readAt   time.Time
	hasSlept bool      // since the last takeSleep
	stopLoop func()    // nil between two loops
	frozenAt time.Time // zero unless the running loop has slept
}

func (c *sleepClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.read(); !c.frozenAt.IsZero() {
		return c.frozenAt
	}
	return c.readAt
}

// read also compares the wall times, because the monotonic clock stands still under a closed lid. The caller holds mu.
func (c *sleepClock) read() {
	last := c.readAt
	c.readAt = c.Clock.Now()
	if max(c.readAt.Sub(last), c.readAt.Round(0).Sub(last)) < shortestSleep {
		return
	}
	if c.hasSlept = true; c.stopLoop != nil && c.frozenAt.IsZero() {
		c.frozenAt = last
		c.stopLoop()
	}
}

// takeSleep reports whether the host has slept since the last call.
func (c *sleepClock) takeSleep() (hasSlept bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.read()
	hasSlept, c.hasSlept = c.hasSlept, false
	return hasSlept
}

// guard has the next sleep stop a loop, until release. It reports whether that loop may start.
func (c *sleepClock) guard(stopLoop func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopLoop = stopLoop
	return !c.hasSlept
}

func (c *sleepClock) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopLoop, c.frozenAt = nil, time.Time{}
}

type systemClock struct{}

func (systemClock) Now() time.Time { return time.Now() }

func (systemClock) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(time.Until(until)):
	}
}

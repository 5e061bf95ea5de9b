// This file relates the clock of a machine to that of the keeper, so that the exits of two ranks can be put in order (M15).

package machine

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

// clockSamples covers a minute of reports, in which two clocks drift apart by a few milliseconds at most.
const clockSamples = 12

// bootClock translates a machine's time since its boot into the keeper's time.
//
// Each report gives an estimate of the boot, which is late by as long as the report was on its way. That can be far
// longer than the gap between the exits of two ranks. So the earliest of the last estimates counts.
type bootClock struct {
	uptime    time.Duration // in the last report
	estimates []clock.Instant
}

func (c *bootClock) note(uptime time.Duration, now clock.Instant) {
	if uptime < c.uptime { // it has booted again
		c.estimates = nil
	}
	c.uptime, c.estimates = uptime, append(c.estimates, now-clock.Instant(uptime))
	c.estimates = c.estimates[max(0, len(c.estimates)-clockSamples):]
}

func (c *bootClock) instantOf(uptime time.Duration) clock.Instant {
	return slices.Min(c.estimates) + clock.Instant(uptime)
}

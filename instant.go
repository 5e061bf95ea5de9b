// This file defines the times that a driver stores, and its clock.

package provisioning

import (
	"fmt"
	"math"
	"time"
)

const (
	maxInstant       instant = math.MaxInt64
	instantEpochUnix         = -2208988800 // 1900-01-01T00:00:00Z
)

// instant is a time in the driver's clock, in nanoseconds since 1900-01-01 UTC.
// Zero means unset. The epoch is not 1970, so that the Unix epoch is a valid
// time. The largest instant is in 2192.
type instant int64

// instantOf converts t. It returns false if t is out of range.
func instantOf(t time.Time) (instant, bool) {
	seconds := t.Unix() - instantEpochUnix
	if seconds < 0 || seconds > math.MaxInt64/int64(time.Second) {
		return 0, false
	}
	i := instant(seconds)*instant(time.Second) + instant(t.Nanosecond())
	return i, i > 0 // the last second may overflow
}

// nearestInstant converts t. It returns the nearest instant if t is out of
// range.
func nearestInstant(t time.Time) instant {
	if i, ok := instantOf(t); ok {
		return i
	}
	if t.Unix() <= instantEpochUnix {
		return 1
	}
	return maxInstant
}

func (i instant) time() time.Time {
	if i == 0 {
		return time.Time{}
	}
	return time.Unix(int64(i)/int64(time.Second)+instantEpochUnix, int64(i)%int64(time.Second)).UTC()
}

// plus adds a duration that is not negative. It returns maxInstant on overflow.
func (i instant) plus(d time.Duration) instant {
	if instant(d) > maxInstant-i {
		return maxInstant
	}
	return i + instant(d)
}

// due reports whether a deadline is set and has passed. All code uses due and
// ahead to compare deadlines, so that waiting and expiring agree.
func (i instant) due(now instant) bool { return i != 0 && i <= now }

// ahead reports whether a deadline is set and has not passed.
func (i instant) ahead(now instant) bool { return i > now }

// ifAhead returns the deadline if it is ahead, or 0.
func (i instant) ifAhead(now instant) instant {
	if i.ahead(now) {
		return i
	}
	return 0
}

// firstAhead returns the earliest of the deadlines that are ahead, or 0.
func firstAhead(now instant, deadlines ...instant) (first instant) {
	for _, at := range deadlines {
		first = earliest(first, at.ifAhead(now))
	}
	return first
}

func earliest(a, b instant) instant {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// driverClock only runs forward. It starts at the first time it is fed and then
// adds up the steps forward. So a step back lengthens no wait and makes nothing
// due early.
//
// A reading may be wrong by years. The clock cannot undo a step forward, so a
// wrong reading must not use up the clock:
//
//   - A step adds at most the longest wait, because everything stored is due
//     after that. It adds more only to catch up with now. A clock that flips
//     between two times costs one longest wait per flip.
//   - A leap must end long before the last instant, so that the cluster can run
//     on.
type driverClock struct {
	tick instant // 0 before the first reading
	last time.Time
}

// latestLeap is the latest reading that the clock leaps to. 50 years remain
// after it.
const latestLeap = maxInstant - instant(50*365*24*time.Hour)

// read returns now in this clock. It returns ErrClockExhausted if now is out of
// range, or if now plus the longest wait is.
func (c *driverClock) read(now time.Time, longest time.Duration) (instant, error) {
	at, ok := instantOf(now)
	tick, leaps := at, true
	if c.tick != 0 {
		step := max(now.Sub(c.last), 0) // uses the monotonic readings if both have one
		if tick, leaps = c.tick.plus(step), step > longest; leaps {
			tick = min(tick, max(at, c.tick.plus(longest)))
		}
	}
	if !ok || leaps && at > latestLeap || instant(longest) >= maxInstant-tick {
		return 0, fmt.Errorf("%w: at %v with a longest wait of %v", ErrClockExhausted, now, longest)
	}
	return tick, nil
}

func (c *driverClock) feed(now time.Time, tick instant) { c.tick, c.last = tick, now }

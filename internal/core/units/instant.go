// Package units defines the two quantities that the core calculates with: points in time and
// hourly prices. The root package knows them as instant and money.
package units

import (
	"math"
	"time"
)

// An Instant is a time on the driver's clock, in nanoseconds since the start of 1900 in UTC. It
// takes a third of the memory of a time.Time, which matters because a node holds over a dozen.
//
// The zero Instant means "not set". That is why the epoch is not 1970: a test may well start its
// clock at the Unix epoch.
type Instant int64

const (
	// MaxInstant is the last Instant. It is in the year 2192.
	MaxInstant Instant = math.MaxInt64

	// EpochUnix is the Unix time of the zero Instant, 1900-01-01T00:00:00Z.
	EpochUnix = -2208988800
)

// InstantOf converts t to an Instant. It returns false unless t is after the epoch and no later
// than MaxInstant.
func InstantOf(t time.Time) (Instant, bool) {
	seconds := t.Unix() - EpochUnix
	if seconds < 0 || seconds > math.MaxInt64/int64(time.Second) {
		return 0, false
	}
	i := Instant(seconds)*Instant(time.Second) + Instant(t.Nanosecond())
	return i, i > 0 // The sum may overflow in the last second.
}

// NearestInstant is like InstantOf, but returns the first or the last Instant if t is out of range.
func NearestInstant(t time.Time) Instant {
	if i, ok := InstantOf(t); ok {
		return i
	}
	if t.Unix() <= EpochUnix {
		return 1
	}
	return MaxInstant
}

// AsTime returns i in UTC, or the zero time if i is not set.
func (i Instant) AsTime() time.Time {
	if i == 0 {
		return time.Time{}
	}
	return time.Unix(int64(i)/int64(time.Second)+EpochUnix, int64(i)%int64(time.Second)).UTC()
}

// Plus returns i+d, or MaxInstant if that would overflow. d must not be negative.
func (i Instant) Plus(d time.Duration) Instant {
	if Instant(d) > MaxInstant-i {
		return MaxInstant
	}
	return i + Instant(d)
}

// Due reports whether the deadline i is set and has been reached.
//
// A deadline that is set is either Due or Ahead, and never both. Use these two methods rather than
// < and <=, so that the code that waits for a deadline and the code that acts on it agree about
// the moment at which it equals now.
func (i Instant) Due(now Instant) bool { return i != 0 && i <= now }

// Ahead reports whether the deadline i is set and has not been reached yet.
func (i Instant) Ahead(now Instant) bool { return i > now }

// IfAhead returns the deadline i if it is Ahead, and otherwise 0.
func (i Instant) IfAhead(now Instant) Instant {
	if i.Ahead(now) {
		return i
	}
	return 0
}

// Earliest returns the earlier of a and b. Unlike min, it ignores one that is not set.
func Earliest(a, b Instant) Instant {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// FirstAhead returns the earliest of the deadlines that are Ahead, or 0 if none is.
func FirstAhead(now Instant, deadlines ...Instant) Instant {
	var first Instant
	for _, deadline := range deadlines {
		first = Earliest(first, deadline.IfAhead(now))
	}
	return first
}

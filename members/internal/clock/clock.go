// Package clock has the time by which package members decides. It reads no clock itself: the present time is always an argument.
package clock

import "time"

// Instant is a reading of [provisioning.Controller.ActiveTime].
type Instant time.Duration

func (t Instant) Since(earlier Instant) time.Duration { return time.Duration(t - earlier) }

// AsTime is for a package that compares times only with each other. The result is not the time of day.
func (t Instant) AsTime() time.Time { return time.Unix(0, int64(t)) }

// Stopwatch measures for how long a condition has held.
type Stopwatch struct {
	Runs    bool
	StartAt Instant
}

// Set starts the stopwatch unless it runs already, or stops and resets it.
func (s *Stopwatch) Set(runs bool, now Instant) {
	if runs != s.Runs {
		*s = Stopwatch{runs, now}
	}
}

// Skip takes a time off that does not count.
func (s *Stopwatch) Skip(d time.Duration) {
	if s.Runs {
		s.StartAt += Instant(d)
	}
}

func (s Stopwatch) HasRun(d time.Duration, now Instant) bool {
	return s.Runs && now.Since(s.StartAt) >= d
}

// Started returns a stopwatch that runs from now on.
func Started(now Instant) Stopwatch { return Stopwatch{true, now} }

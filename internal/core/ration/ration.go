// Package ration limits how often booting machines are asked for their addresses.
//
// A provider with an hourly quota of requests refuses nothing until the quota is gone, so a rate
// limiter that learns from refusals would come too late. 1,000 machines that are each looked up
// every 2 seconds use up a quota of 3,600 requests within 8 seconds, long before one is up.
//
// Machines that were created together tend to come up together, so a few look-ups can stand in for
// all of them. A region starts with a [Credit] of 200 look-ups that may find nothing. When that is
// used up, the caller queues the look-ups, and lets them through on the slow schedule of [NextDue].
// Each look-up that finds its machine earns credit for two more, which need not wait for the
// schedule. So once most machines are up, the number of look-ups doubles with each round trip.
package ration

import (
	"math"
	"time"
)

const (
	// initialCredit is how many look-ups may find nothing before the rationing begins.
	initialCredit = 200

	// creditPerFind is how many look-ups a successful one pays for.
	creditPerFind = 2

	// minPerInterval is how many look-ups the schedule allows in one probe interval, at least.
	minPerInterval = 10

	// intervalsPerRound speeds up the schedule of a long queue, so that it gets through the whole
	// queue in about this many probe intervals.
	intervalsPerRound = 60
)

// A Credit is the number of look-ups that one region may make without waiting for the schedule.
// The zero value holds the initial credit.
type Credit struct {
	// spent is the initial credit minus the current one. It is negative if finds have earned more
	// than was used.
	spent int
}

// Available reports whether there is credit for another look-up.
func (c *Credit) Available() bool { return c.spent < initialCredit }

// Spend pays for one look-up. Call it only if credit is available.
func (c *Credit) Spend() { c.spent++ }

// Earn records a look-up that has ended the wait of its machine. queued is the number of look-ups
// that are waiting. The credit never grows beyond what they need plus the initial credit, so that
// the successes of one boot do not switch the rationing off for the next.
func (c *Credit) Earn(queued int) { c.spent = max(c.spent-creditPerFind, -queued) }

// NextDue returns when the schedule allows the next look-up, given that the one that was due at
// the time due is made at the time now. T is a time in nanoseconds. interval is how often one
// machine would be looked up without rationing, and queued is the number of look-ups that are
// still waiting.
//
// With an interval of 2 seconds, a look-up is due every 200 ms if up to 600 are queued, and every
// 20 ms if 6,000 are. A caller that is late may catch up on at most one interval.
func NextDue[T ~int64](due, now T, interval time.Duration, queued int) T {
	perInterval := max(minPerInterval, queued/intervalsPerRound)
	gap := T(interval / time.Duration(perInterval))
	from := max(due, now-T(interval))
	if gap > math.MaxInt64-from {
		return math.MaxInt64
	}
	return from + gap
}

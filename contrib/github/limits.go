// This file keeps the requests within GitHub's rate limits. The figures are from its pages "Rate limits
// for the REST API" and "Best practices for using the REST API".

package githubprovisioning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/go-github/v94/github"

	"github.com/swactor/provisioning"
)

// points are the unit of the secondary limit, which is 900 a minute.
type points int

const (
	readPoints  points = 1
	writePoints points = 5
	// pointsPerMinute leaves the rest to the list of runners, which must not wait for a burst of registrations.
	pointsPerMinute = 800
	// maxPointsWait leaves time for the request within the minute that the scaler gives a call.
	maxPointsWait = 45 * time.Second
	// maxConcurrent is well below GitHub's 100, which all programs of the account share.
	maxConcurrent = 20
	// leastHourlyLimit is that of a token or an App. It also paces a server that has no limit.
	leastHourlyLimit = 5000
)

// errCrowded says that a request was not sent.
var errCrowded = errors.New("too many requests wait for GitHub's limit of 900 points a minute")

// limits is safe for concurrent use.
type limits struct {
	slots chan struct{} // one for each request under way

	mu        sync.Mutex
	spentAt   []time.Time // of the last pointsPerMinute points, in order; some may be in the future
	rate      github.Rate // of the last answer that had one
	holdUntil time.Time
	refusal   error         // that has set holdUntil
	penalty   time.Duration // the last hold that GitHub gave no time for
}

func newLimits() *limits { return &limits{slots: make(chan struct{}, maxConcurrent)} }

// spend waits until the points fit into the last minute, or returns errCrowded at once if that takes
// longer than patience.
func (l *limits) spend(ctx context.Context, cost points, patience time.Duration) error {
	if deadline, ok := ctx.Deadline(); ok { // a caller that gives up would waste the points
		patience = min(patience, time.Until(deadline)*3/4)
	}
	l.mu.Lock()
	now, wait := time.Now(), time.Duration(0)
	over := max(0, len(l.spentAt)+int(cost)-pointsPerMinute)
	if over > 0 {
		wait = max(0, l.spentAt[over-1].Add(time.Minute).Sub(now))
	}
	if wait > max(0, patience) {
		l.mu.Unlock()
		return errCrowded
	}
	l.spentAt = append(l.spentAt[over:], slices.Repeat([]time.Time{now.Add(wait)}, int(cost))...)
	l.mu.Unlock()
	return sleep(ctx, wait)
}

// enter takes a slot. It fails while GitHub wants to be left alone, because it may ban a program that goes on.
func (l *limits) enter(ctx context.Context) (leave func(), err error) {
	select {
	case l.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if wait := time.Until(l.holdUntil); wait > 0 {
		<-l.slots
		return nil, provisioning.RetryAfter(provisioning.Throttled(l.refusal), wait)
	}
	return func() { <-l.slots }, nil
}

// note takes the outcome of a request, and returns its error, which it marks if it is that of a rate limit.
func (l *limits) note(response *github.Response, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if response != nil && response.Rate.Limit > 0 && cmp.Or(response.Rate.Resource, "core") == "core" {
		l.rate = response.Rate
	}
	wait, throttled := throttleOf(err)
	if !throttled {
		if err == nil {
			l.penalty = 0
		}
		return err
	}
	if wait == 0 && time.Until(l.holdUntil) <= 0 { // requests that were refused together count once
		l.penalty = min(max(time.Minute, 2*l.penalty), 16*time.Minute)
		wait = l.penalty
	}
	if until := time.Now().Add(min(wait, time.Hour)); until.After(l.holdUntil) {
		// go-github's text differs for each request, and the scaler logs each change of an error.
		l.holdUntil, l.refusal = until, fmt.Errorf("GitHub's rate limit is reached until %s", until.UTC().Format(time.RFC3339))
	}
	return provisioning.RetryAfter(provisioning.Throttled(l.refusal), time.Until(l.holdUntil))
}

// throttleOf reports whether err is that of a rate limit, and how long GitHub asks to wait, or 0.
func throttleOf(err error) (wait time.Duration, throttled bool) {
	if limit, ok := errors.AsType[*github.RateLimitError](err); ok {
		return max(0, time.Until(limit.Rate.Reset.Time)), true
	}
	if limit, ok := errors.AsType[*github.AbuseRateLimitError](err); ok {
		return max(0, limit.GetRetryAfter()), true
	}
	// go-github knows a secondary limit only by the link to its documentation.
	refusal, ok := errors.AsType[*github.ErrorResponse](err)
	if !ok {
		return 0, false
	}
	seconds, _ := strconv.ParseUint(refusal.Response.Header.Get("Retry-After"), 10, 31) // 0 if there is none
	saysSo := seconds > 0 || strings.Contains(refusal.Message, "rate limit")
	status := refusal.Response.StatusCode
	return time.Duration(seconds) * time.Second, status == http.StatusTooManyRequests || status == http.StatusForbidden && saysSo
}

// pollPause returns how long polls wait after a request that has counted against the hourly limit.
//
// They take at most 40% of that limit, which is a request each 1.8 s out of 5,000. They leave its last
// fifth to registrations, and spread half of what is above that over the rest of the hour. So they slow down
// gradually if the fleet is large, or if other programs use the same account.
func (l *limits) pollPause() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	least := time.Hour * 5 / 2 / time.Duration(cmp.Or(l.rate.Limit, leastHourlyLimit))
	left := min(time.Until(l.rate.Reset.Time), time.Hour)
	spare := l.rate.Remaining - l.rate.Limit/5
	return max(least, left/time.Duration(max(1, spare/2)))
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// This file decides how long a gang rests after it has given its machines back (M8). A try that fails can cost money, so the
// rest has to keep a gang that never starts cheaper than one that runs. GaveBack begins the rest. After tries that have rented
// something, or if the gang has a sidecar, it takes the longer of a backoff that doubles (nextBackoff) and a time that makes up
// for their cost (payback).

package gang

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
)

const (
	// RestTime is the usual length of the first rest.
	RestTime = 5 * time.Minute
	// LongestRest limits the backoff, unless two billing periods are longer. A spot market has a lower limit; see nextBackoff.
	// A program may not have told us that its provider bills each started hour, and one try an hour then still costs less than
	// the gang.
	LongestRest = time.Hour
	// restsPerPeriod keeps the number of tries small where a long period is billed, such as a day.
	restsPerPeriod = 12
	// cheapTry is the cost, in the time of the running gang, that a try may have without a longer rest.
	cheapTry = 30 * time.Minute
)

// isRestOver reports whether a rest has had its time, and no longer waits for a needed group. The time also counts as over if
// the clock has been set back to before the rest, which could otherwise last for years.
func isRestOver(r group.Rest, s Supply) bool {
	passed := s.Wall.Sub(r.Since)
	isTimeUp := passed >= r.Length || passed < 0
	stillAwaitsNeed := r.AwaitsNeed && s.LacksNeed
	return isTimeUp && !stillAwaitsNeed
}

// limitRest applies the MaxRest of the group.
func (r *Renter) limitRest(longest time.Duration) {
	if longest > 0 {
		r.Rest.Length = min(r.Rest.Length, longest)
	}
}

// describeRest says why the gang rests and until when, or returns "".
func describeRest(r group.Rest, now time.Time, reader wording.Reader) string {
	if r == (group.Rest{}) {
		return ""
	}
	when := "until the groups that it needs are up"
	if until := r.Since.Add(r.Length); now.Before(until) || !r.AwaitsNeed {
		when = "until " + until.UTC().Format("15:04 MST on January 2")
	}
	return fmt.Sprintf("It has given its machines back, because %s. It rests %s, or until %s; %s limits such a rest",
		r.Why, when, reader.EndRest(), reader.Name(wording.MaxRest))
}

// refusalWaits has the wait of a gang that rests after a refusal. The end of that rest helps only if the refusal has ended too.
var refusalWaits = map[lifecycle.Refusal]*wait.Reason{
	lifecycle.SoldOut:  wait.SoldOut,
	lifecycle.Quota:    wait.Quota,
	lifecycle.BadSpec:  wait.InvalidSpec,
	lifecycle.Capped:   wait.SpendingCap,
	lifecycle.Rejected: wait.CallFails,
}

// waitOfRest returns what a gang that rests waits for, and until when.
func waitOfRest(r group.Rest, now time.Time) (*wait.Reason, time.Time) {
	switch until := r.Since.Add(r.Length); {
	case wait.Named(r.Refusal) != nil:
		return wait.Named(r.Refusal), time.Time{}
	case now.Before(until) || !r.AwaitsNeed:
		return wait.GangRests, until
	}
	return wait.NeededGroup, time.Time{}
}

// Rests reports whether the gang has given its machines back, and may not rent yet.
func (r *Renter) Rests() bool { return r.Rest != group.Rest{} }

// GaveBack notes that the count has fallen to 0 for the reason why, and begins a rest unless the next alternative is worth a try.
func (r *Renter) GaveBack(s Supply, why string) {
	stalled := r.hasStalled(s) // Read this before Stalled is reset.
	r.Tries++
	r.Rentals += s.Rented
	r.Stalled = 0
	r.Duds = 0
	r.machines = nil

	isFree := r.Rentals == 0 && !s.HasSidecar // a sidecar is rented again for each try
	hasTriedAll := r.Tries%max(1, s.Alternatives) == 0
	beganPeriods := s.BilledPer > 0 && !isFree
	if !hasTriedAll && !beganPeriods && !stalled { // a stall says nothing against the alternative
		return
	}
	isFirst := r.Backoff == 0 // Read this before Backoff grows.
	r.Rest = group.Rest{Why: why, Since: s.Wall, Length: RestTime, AwaitsNeed: stalled && s.LacksNeed}
	if s.Wait != nil && r.hasBeenRefusedTooLong(s) {
		r.Rest.Refusal = s.Wait.Name
	}
	if !isFree {
		r.Backoff = nextBackoff(r.Backoff, s)
		r.Rest.Length = max(r.Backoff, r.payback(s))
	}
	if r.Rest.AwaitsNeed && isFirst { // only a head that keeps coming and going needs a rest on top
		r.Rest.Length = 0
	}
	r.limitRest(s.MaxRest)

	// These are reset last, because payback reads them.
	r.Idled = 0
	r.Rentals = 0
}

// nextBackoff doubles the rest up to its limit. A spot market changes by the minute, so there the rest grows only for
// the sake of a billing period.
func nextBackoff(last time.Duration, s Supply) time.Duration {
	longest := LongestRest
	if s.Market {
		longest = RestTime
	}
	first := max(RestTime, s.BilledPer/restsPerPeriod)
	return min(max(first, 2*last), max(longest, 2*s.BilledPer))
}

// payback returns the rest after which the tries have cost two thirds of what the running gang would have, or 0 if they were cheap.
//
// Suppose that eight machines do not boot in half an hour, and neither do their successors. Where started hours are billed,
// that one hour has cost as much as two of the running gang. So the next try begins three hours after this one did.
func (r *Renter) payback(s Supply) time.Duration {
	billed := r.Idled
	if s.BilledPer > 0 {
		billed = (r.Idled/s.BilledPer + 1) * s.BilledPer
	}
	// Each slot has had a machine for at most the whole time, and each further machine has begun one more period.
	slots := min(r.Rentals, s.Count)
	cost := (billed*time.Duration(slots) + s.BilledPer*time.Duration(r.Rentals-slots)) / time.Duration(s.Count)
	if cost <= max(cheapTry, s.BilledPer) {
		return 0
	}
	triesAndRest := cost * 3 / 2 // so that cost is two thirds of it
	return triesAndRest - r.Idled
}

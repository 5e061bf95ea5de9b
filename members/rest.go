// This file decides how long a gang rests after it has given its machines back (M8). It is pure.

package members

import (
	"fmt"
	"time"
)

const (
	restTime = 5 * time.Minute
	// longestRest holds on demand, unless two billing periods are longer. A program may not have told us that its provider
	// bills each started hour, and one try an hour then still costs less than the gang.
	longestRest = time.Hour
	// restsPerPeriod keeps the number of tries small where a long period is billed, such as a day.
	restsPerPeriod = 12
	// cheapTry is the cost, in the time of the running gang, that a try may have without a longer rest.
	cheapTry = 30 * time.Minute
)

// rest is a time in which a gang rents nothing. The zero value is none. It goes by the wall clock, because it also
// passes while no service runs.
type rest struct {
	Why    string        `json:"why,omitzero"` // the try has failed
	Since  time.Time     `json:"since,omitzero"`
	Length time.Duration `json:"length,omitzero"`
	// AwaitsNeed says that it also lasts until the needed groups are up, because a try without them is in vain.
	AwaitsNeed bool `json:"awaitsNeed,omitzero"`
}

// isOver is also true if the clock has been set back to before the rest, which could otherwise last for years.
func (r rest) isOver(s supply) bool {
	passed := s.wall.Sub(r.Since)
	isTimeUp := passed >= r.Length || passed < 0
	stillAwaitsNeed := r.AwaitsNeed && s.lacksNeed
	return isTimeUp && !stillAwaitsNeed
}

// limit applies [Group.MaxRest].
func (r *rest) limit(longest time.Duration) {
	if longest > 0 {
		r.Length = min(r.Length, longest)
	}
}

// describe says why the gang rests and until when, or returns "".
func (r rest) describe(now time.Time) string {
	if r == (rest{}) {
		return ""
	}
	when := "until the groups that it needs are up"
	if until := r.Since.Add(r.Length); now.Before(until) || !r.AwaitsNeed {
		when = "until " + until.UTC().Format("15:04 MST on January 2")
	}
	return fmt.Sprintf("It has given its machines back, because %s. It rests %s, or until a retry; maxRest limits such a rest", r.Why, when)
}

// rests reports whether the gang has given its machines back, and may not rent yet.
func (r *renter) rests() bool { return r.Rest != rest{} }

// gaveBack notes that the count has fallen to 0 for the reason why, and begins a rest unless the next alternative is worth a try.
func (r *renter) gaveBack(s supply, why string) {
	stalled := r.hasStalled(s)
	r.Tries++
	r.Rentals += s.rented
	r.Stalled, r.Duds, r.machines = 0, 0, nil

	isFree := r.Rentals == 0 && !s.hasSidecar // which is rented anew for each try
	hasTriedAll := r.Tries%max(1, s.alternatives) == 0
	beganPeriods := s.billedPer > 0 && !isFree
	if !hasTriedAll && !beganPeriods && !stalled { // a stall says nothing against the alternative
		return
	}
	isFirst := r.Backoff == 0
	r.Rest = rest{Why: why, Since: s.wall, Length: restTime, AwaitsNeed: stalled && s.lacksNeed}
	if !isFree {
		r.Backoff = nextBackoff(r.Backoff, s)
		r.Rest.Length = max(r.Backoff, r.payback(s))
	}
	if r.Rest.AwaitsNeed && isFirst { // only a head that keeps coming and going needs a rest on top
		r.Rest.Length = 0
	}
	r.Rest.limit(s.maxRest)
	r.Idled, r.Rentals = 0, 0
}

// nextBackoff doubles the rest up to its limit. A spot market changes by the minute, so there the rest grows only for
// the sake of a billing period.
func nextBackoff(last time.Duration, s supply) time.Duration {
	longest := longestRest
	if s.market {
		longest = restTime
	}
	first := max(restTime, s.billedPer/restsPerPeriod)
	return min(max(first, 2*last), max(longest, 2*s.billedPer))
}

// payback returns the rest after which dear tries have cost two thirds of what the running gang would have.
//
// Suppose that eight machines do not boot in half an hour, and neither do their successors. Where started hours are billed,
// that one hour has cost as much as two of the running gang. So the next try begins three hours after this one did.
func (r *renter) payback(s supply) time.Duration {
	billed := r.Idled
	if s.billedPer > 0 {
		billed = (r.Idled/s.billedPer + 1) * s.billedPer
	}
	// Each slot has had a machine for at most the whole time, and each further machine has begun one more period.
	slots := min(r.Rentals, s.count)
	cost := (billed*time.Duration(slots) + s.billedPer*time.Duration(r.Rentals-slots)) / time.Duration(s.count)
	if cost <= max(cheapTry, s.billedPer) {
		return 0
	}
	return cost*3/2 - r.Idled
}

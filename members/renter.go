// This file rents all machines of a gang or none (M8). It is pure: supply.go feeds it, and carries out its decisions.

package members

import (
	"cmp"
	"time"
)

const (
	refusalTime = 90 * time.Second
	restTime    = 5 * time.Minute
	// gatherTime is how long a gang that lacks machines keeps other gangs from renting.
	gatherTime = 10 * time.Minute
)

// supply says how a gang's renting goes.
type supply struct {
	now          instant
	wanted       int // 0 if the group is not in the desired state
	count        int // in the desired state
	rented       int // machines that have not begun to leave
	billed       bool
	alternatives int
	paused       bool
	refused      bool // a slot has no machine because of capacity, a quota or the spending cap
	vacant       bool // a slot has no machine, for any reason
}

// renter chooses the count of a gang.
type renter struct {
	looked    bool
	queued    stopwatch // it is ready to rent, and waits for other gangs
	gathering stopwatch // it rents, and lacks machines
	refused   stopwatch
	resting   stopwatch
	tries     int
}

// rests reports whether the gang waits before its next try.
func (r *renter) rests() bool { return r.resting.runs }

// wake lets the gang try at once.
func (r *renter) wake() { r.resting = stopwatch{} }

// size returns the count that the gang should have. hasTurn says that no other gang is ahead.
func (r *renter) size(s supply, hasTurn bool) int {
	if r.resting.hasRun(restTime, s.now) {
		r.resting.set(false, s.now)
	}
	lacks := s.rented < s.count
	// The last machines must be gone before the next try, or they would tie it to their alternative.
	ready := s.count < s.wanted && !s.paused && (s.count > 0 || !s.billed && !r.resting.runs)
	wasQueued := r.queued.runs
	r.looked = true
	r.queued.set(ready, s.now)
	r.gathering.set(lacks, s.now)
	// A create that is due or under way may be refused again, so only a machine ends a refusal.
	r.refused.set(lacks && !s.paused && (s.refused || s.vacant && r.refused.runs), s.now)

	switch {
	case s.count > s.wanted:
		return s.wanted
	case s.refused && r.refused.hasRun(refusalTime, s.now):
		return 0
	case ready && wasQueued && hasTurn:
		r.gathering = stopwatch{true, s.now} // before the next gang asks
		return s.wanted
	case s.count > 0 && !lacks:
		r.tries = 0
	}
	return s.count
}

// gaveBack notes that the count has fallen to 0 after a refusal.
func (r *renter) gaveBack(s supply) {
	r.tries++
	r.resting.set(r.tries%max(1, s.alternatives) == 0, s.now)
}

// hasTurn reports whether gangs[i] may begin to rent. The gang that has waited longest is first. Two gangs
// that rent at once could each get half of a quota, and then both would have to give it back.
func hasTurn(gangs []*renter, i int, now instant) bool {
	for j, other := range gangs {
		isAhead := other.queued.runs && cmp.Or(cmp.Compare(other.queued.startAt, gangs[i].queued.startAt), j-i) < 0
		gathers := other.gathering.runs && !other.gathering.hasRun(gatherTime, now)
		if j != i && (!other.looked || isAhead || gathers) {
			return false
		}
	}
	return true
}

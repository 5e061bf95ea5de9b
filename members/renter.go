// This file rents all machines of a gang or none (M8). It is pure: supply.go feeds it, and carries out its decisions.
//
// A try lasts from the moment that a gang stops working, or begins to rent, until it works or gives its machines back.
// This file decides when a try has failed, and rest.go how long the gang then rests.

package members

import (
	"cmp"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
)

const (
	refusalTime = 90 * time.Second
	// rejectionTime takes the place of refusalTime if the provider names no cause, because that may pass by itself.
	rejectionTime = 5 * time.Minute
	// bootsToTry is how many machines in a row may fail to boot in one slot. That many also close an alternative, and by
	// default halt a rollout, and either may complete the gang.
	bootsToTry = 3
	// gatherTime is how long a gang that lacks machines keeps other gangs from renting.
	gatherTime = 10 * time.Minute
)

// activity says what the machines of a gang do.
type activity uint8

const (
	gangIdles activity = iota
	gangWorks
	// gangMayWork is for a time that must not count against a gang, and does not clear it either. Its ranks may be
	// at work behind a network cut, or it waits for a drain or for the result of a call.
	gangMayWork
)

// supply says how a gang's renting goes.
type supply struct {
	now  instant
	wall time.Time

	wanted       int    // 0 if the group is not in the desired state
	count        int    // in the desired state
	spec         string // a digest of what it and its needed groups rent; empty while it works
	alternatives int
	billedPer    time.Duration
	maxRest      time.Duration // or 0
	paused       bool
	halted       bool // its rollout

	// machines has the attempt of each slot whose machine has not begun to leave, and 0 for any other slot.
	machines []provisioning.NodeAttemptID
	rented   int    // how many those are
	billed   bool   // for any machine, even one that leaves
	vacant   bool   // a slot has no machine, for any reason
	refusal  string // why a slot is refused a machine, or ""
	unnamed  bool   // the provider has named no cause for any refusal
	market   bool   // it is only that spot machines are sold out, which changes by the minute

	activity   activity
	lack       string                     // what it waits for, if it idles
	arrived    provisioning.NodeAttemptID // the newest rank that has booted, or 0 while that would not help
	stallLimit time.Duration              // how long it may idle without such an arrival; 0 for ever
	hasSidecar bool
	lacksNeed  bool // a needed group that is no sidecar has no machine up
}

// rentMemo is what the store has about a gang that does not work. Without it, each restart of the service would begin the
// wait anew and end the rest, so a service that restarts every ten minutes would pay for six started hours in each.
type rentMemo struct {
	Spec string `json:"spec,omitzero"` // the rest of the memo is void with another one

	// These are about the present try.
	Arrived provisioning.NodeAttemptID `json:"arrived,omitzero"`
	Stalled time.Duration              `json:"stalled,omitzero"` // the idle time since that rank arrived
	Duds    int                        `json:"duds,omitzero"`    // machines that have come and gone

	// These are about the tries since the last rest.
	Idled   time.Duration `json:"idled,omitzero"`   // with at least one machine
	Rentals int           `json:"rentals,omitzero"` // machines that have gone

	Tries   int           `json:"tries,omitzero"`   // since it last worked
	Backoff time.Duration `json:"backoff,omitzero"` // the last rest that has doubled
	Rest    rest          `json:"rest,omitzero"`
}

// renter chooses the count of a gang.
type renter struct {
	rentMemo
	looked    bool
	lookedAt  instant
	halted    bool
	queued    stopwatch // it is ready to rent, and waits for other gangs
	gathering stopwatch // it rents, and lacks machines
	refused   stopwatch

	machines []provisioning.NodeAttemptID // at the last look
	// veterans is the newest machine from before the try. Such a machine is no dud if it goes.
	veterans provisioning.NodeAttemptID
}

// toStore returns the memo with whole minutes, so that a wait costs one write a minute, and a short one none.
func (r *renter) toStore() rentMemo {
	m := r.rentMemo
	m.Stalled, m.Idled = m.Stalled.Truncate(time.Minute), m.Idled.Truncate(time.Minute)
	if m.Idled > 0 { // it estimates the bill, which is better too high than too low
		m.Idled += time.Minute
	}
	if m == (rentMemo{Spec: m.Spec, Arrived: m.Arrived}) {
		return rentMemo{}
	}
	return m
}

// wake ends the rest, and forgets the tries so far.
func (r *renter) wake() { r.rentMemo = rentMemo{Spec: r.Spec} }

// size returns the count that the gang should have. hasTurn says that no other gang is ahead.
func (r *renter) size(s supply, hasTurn bool) int {
	r.observe(s)
	// The last machines must be gone before the next try, or they would tie it to their alternative.
	mayBegin := s.count > 0 || !s.billed && !r.rests()
	ready := s.count < s.wanted && !s.paused && mayBegin
	wasQueued := r.queued.runs
	r.queued.set(ready, s.now)

	switch {
	case s.count > s.wanted:
		return s.wanted
	case r.whyGiveBack(s) != "":
		return 0
	case ready && wasQueued && hasTurn:
		r.gathering = stopwatch{true, s.now} // before the next gang asks
		return s.wanted
	}
	return s.count
}

// observe brings the clocks and the counts up to date.
func (r *renter) observe(s supply) {
	r.countDuds(s)
	passed := s.now.since(r.lookedAt)
	if !r.looked {
		passed, r.halted = 0, s.halted
	}
	r.looked, r.lookedAt = true, s.now

	lacks := s.rented < s.count && s.activity != gangWorks
	// A create that is due or under way may be refused again, so only a machine ends a refusal.
	isRefused := s.refusal != "" || s.vacant && r.refused.runs
	r.gathering.set(lacks, s.now)
	r.refused.set(lacks && isRefused && !s.paused, s.now)

	isNewChance := s.halted && !r.halted // the controller goes back to the spec that has worked
	r.halted = s.halted
	switch {
	case s.activity == gangWorks, s.wanted == 0, s.spec != r.Spec:
		r.rentMemo = rentMemo{Spec: s.spec}
	case s.count == 0:
		r.Rest.limit(s.maxRest) // which may be newer than the rest
		if r.Rest.isOver(s) {
			r.Rest = rest{}
		}
	case isNewChance:
		r.Stalled, r.Duds = 0, 0
	case s.arrived > r.Arrived:
		r.Arrived, r.Stalled = s.arrived, 0
	case s.activity == gangIdles && !s.paused:
		r.Stalled += passed
		if s.rented > 0 {
			r.Idled += passed
		}
	}
}

// countDuds counts the machines that have left before the gang has worked with them.
func (r *renter) countDuds(s supply) {
	// A new spec replaces the machines that are there, and so does a process that starts with one.
	hasNewSpec := s.spec != r.Spec && (r.Spec != "" || !r.looked)
	for i, attempt := range s.machines {
		if s.activity == gangWorks || hasNewSpec {
			r.veterans = max(r.veterans, attempt)
		}
		if i < len(r.machines) && r.machines[i] != attempt && r.machines[i] > r.veterans {
			r.Duds++
			r.Rentals++
		}
	}
	r.machines = s.machines
}

// whyGiveBack says why the try has failed, or returns "". The more is known about the reason, the sooner that is.
func (r *renter) whyGiveBack(s supply) string {
	limit := refusalTime
	if s.unnamed {
		limit = rejectionTime
	}
	switch {
	case s.count == 0, s.paused:
	case s.refusal != "" && r.refused.hasRun(limit, s.now):
		return s.refusal
	case s.activity != gangIdles:
	case r.Duds > max(s.count, bootsToTry):
		return fmt.Sprintf("%d machines have failed before it could start", r.Duds)
	case r.hasStalled(s):
		return fmt.Sprintf("it has waited for %v (%s)", s.stallLimit, s.lack)
	}
	return ""
}

func (r *renter) hasStalled(s supply) bool { return s.stallLimit > 0 && r.Stalled >= s.stallLimit }

// hasTurn reports whether gangs[i] may begin to rent. The gang that has waited longest is first. Two gangs
// that rent at once could each get half of a quota, and then both would have to give it back.
func hasTurn(gangs []*renter, i int, now instant) bool {
	for j, other := range gangs {
		isAhead := other.queued.runs && cmp.Or(cmp.Compare(other.queued.startAt, gangs[i].queued.startAt), j-i) < 0
		gathers := other.gathering.runs && !other.gathering.hasRun(gatherTime, now)
		goesFirst := !other.looked || isAhead || gathers // before its first look, a gang may turn out to be gathering
		if j != i && goesFirst {
			return false
		}
	}
	return true
}

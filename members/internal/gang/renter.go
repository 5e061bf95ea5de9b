// This file rents all machines of a gang or none (M8), because an incomplete gang costs money and does nothing. supply.go
// gives the Renter a Supply, and sizer.go in package members sets the count that the Renter chooses.
//
// A try lasts from the moment that a gang stops working, or begins to rent, until it works or gives its machines back. This
// file decides when a try has failed, and rest.go how long the gang then rests. For example, a gang of eight gets seven
// machines, and the last one is sold out. After RefusalTime, Size returns 0. After the rest it returns 8 again, once the gang
// has its turn, that is, once no other gang is ahead of it.

package gang

import (
	"cmp"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
)

const (
	// RefusalTime is how long a slot may be refused a machine before the gang gives the others back.
	RefusalTime = 90 * time.Second
	// RejectionTime takes the place of RefusalTime if the provider names no cause, because that may pass by itself.
	RejectionTime = 5 * time.Minute
	// BootsToTry is how many machines in a row may fail to boot in one slot. That many also close an alternative, and by
	// default halt a rollout, and either may complete the gang.
	BootsToTry = 3
	// GatherTime is how long a gang that lacks machines keeps other gangs from renting.
	GatherTime = 10 * time.Minute
)

// Activity says what the machines of a gang do.
type Activity uint8

const (
	// Idles means that the gang cannot work, because it lacks a rank or a needed group.
	Idles Activity = iota
	// Works means that it has what it needs to work. Its rounds may still fail, which is a matter for Blame.
	Works
	// MayWork is for a time that must not count against a gang, and does not clear it either. Its ranks may be
	// at work behind a network cut, or it waits for a drain or for the result of a call.
	MayWork
)

// A Supply is all that a Renter knows about the slots and the ranks of its gang at one moment.
type Supply struct {
	Now  clock.Instant
	Wall time.Time

	Wanted       int    // the size of the gang, or 0 if it is not in the desired state or needs no machines
	Count        int    // the count that the desired state has now
	Spec         string // a digest of what it and its needed groups rent; empty while it works
	Alternatives int
	BilledPer    time.Duration
	MaxRest      time.Duration // or 0
	Paused       bool
	Halted       bool // its rollout is halted

	// Machines has the attempt of each slot whose machine has not begun to leave, and 0 for any other slot.
	Machines []provisioning.NodeAttemptID
	Rented   int          // how many those are
	Billed   bool         // some machine is billed, even if it leaves
	Vacant   bool         // a slot has no machine, for any reason
	Refusal  string       // why a slot is refused a machine, or ""
	Wait     *wait.Reason // the same as a row of the table, or nil if the provider has not refused
	Unnamed  bool         // the provider has named no cause for any refusal
	Market   bool         // it is only that spot machines are sold out, which changes by the minute

	Activity   Activity
	Lack       string                     // what it waits for, if it idles
	Arrived    provisioning.NodeAttemptID // the newest rank that has booted, or 0 while that would not help
	StallLimit time.Duration              // how long it may idle without such an arrival; 0 for ever
	HasSidecar bool
	LacksNeed  bool // a needed group that is no sidecar has no machine up
}

// Renter chooses the count of a gang.
type Renter struct {
	group.RentMemo
	looked    bool // observe has been called, last at lookedAt
	lookedAt  clock.Instant
	halted    bool            // Supply.Halted at that call
	queued    clock.Stopwatch // it is ready to rent, and waits for other gangs
	gathering clock.Stopwatch // it rents, and lacks machines
	refused   clock.Stopwatch // it lacks machines, and a slot has been refused one

	machines []provisioning.NodeAttemptID // at the last look
	// veterans is the newest machine from before the try. Such a machine is no dud if it goes; see countDuds.
	veterans provisioning.NodeAttemptID
}

// ToStore returns the memo with whole minutes, so that a wait costs one write a minute, and a short one none.
func (r *Renter) ToStore() group.RentMemo {
	m := r.RentMemo
	m.Stalled = m.Stalled.Truncate(time.Minute)
	m.Idled = m.Idled.Truncate(time.Minute)
	if m.Idled > 0 { // it estimates the bill, which is better too high than too low
		m.Idled += time.Minute
	}
	if m == (group.RentMemo{Spec: m.Spec, Arrived: m.Arrived}) { // these two alone are not worth a write
		return group.RentMemo{}
	}
	return m
}

// Wake ends the rest, and forgets the tries so far.
func (r *Renter) Wake() { r.RentMemo = group.RentMemo{Spec: r.Spec} }

// Size records s, and returns the count that the gang should have. hasTurn says that no other gang is ahead; see HasTurn.
func (r *Renter) Size(s Supply, hasTurn bool) int {
	r.observe(s)
	// The last machines must be gone before the next try, or they would tie it to their alternative.
	mayBegin := s.Count > 0 || !s.Billed && !r.Rests()
	ready := s.Count < s.Wanted && !s.Paused && mayBegin
	// Read this before it is set. hasTurn was worked out before this call, so it counts only if the gang was in the queue by then.
	wasQueued := r.queued.Runs
	r.queued.Set(ready, s.Now)

	switch {
	case s.Count > s.Wanted:
		return s.Wanted
	case r.WhyGiveBack(s) != "":
		return 0
	case ready && wasQueued && hasTurn:
		r.gathering = clock.Started(s.Now) // This starts now, so that the next gang to ask has to wait.
		return s.Wanted
	}
	return s.Count
}

// observe brings the clocks and the counts up to date.
func (r *Renter) observe(s Supply) {
	r.countDuds(s) // This comes first, because it reads r.looked and r.Spec as the last call has left them.
	passed := s.Now.Since(r.lookedAt)
	if !r.looked {
		passed = 0
		r.halted = s.Halted
	}
	r.looked = true
	r.lookedAt = s.Now

	lacks := s.Rented < s.Count && s.Activity != Works
	// A create that is due or under way may be refused again, so only a machine ends a refusal.
	isRefused := s.Refusal != "" || s.Vacant && r.refused.Runs
	r.gathering.Set(lacks, s.Now)
	r.refused.Set(lacks && isRefused && !s.Paused, s.Now)

	isNewChance := s.Halted && !r.halted // the controller goes back to the spec that has worked
	r.halted = s.Halted
	switch {
	case s.Activity == Works, s.Wanted == 0, s.Spec != r.Spec:
		r.RentMemo = group.RentMemo{Spec: s.Spec}
	case s.Count == 0:
		r.limitRest(s.MaxRest) // which may be newer than the rest
		if isRestOver(r.Rest, s) {
			r.Rest = group.Rest{}
		}
	case isNewChance:
		r.Stalled = 0
		r.Duds = 0
	case s.Arrived > r.Arrived:
		r.Arrived = s.Arrived
		r.Stalled = 0
	case s.Activity == Idles && !s.Paused:
		r.Stalled += passed
		if s.Rented > 0 {
			r.Idled += passed
		}
	}
}

// countDuds counts the duds, which are the machines that have left before the gang has worked with them.
func (r *Renter) countDuds(s Supply) {
	// A new spec replaces the machines that are there, and so does a process that starts with one.
	hasNewSpec := s.Spec != r.Spec && (r.Spec != "" || !r.looked)
	for i, attempt := range s.Machines {
		if s.Activity == Works || hasNewSpec {
			r.veterans = max(r.veterans, attempt)
		}
		if i < len(r.machines) && r.machines[i] != attempt && r.machines[i] > r.veterans {
			r.Duds++
			r.Rentals++
		}
	}
	r.machines = s.Machines
}

// hasBeenRefusedTooLong reports whether the refusal of a slot ends the try.
func (r *Renter) hasBeenRefusedTooLong(s Supply) bool {
	limit := RefusalTime
	if s.Unnamed {
		limit = RejectionTime
	}
	return s.Refusal != "" && r.refused.HasRun(limit, s.Now)
}

// WhyGiveBack says why the try has failed, or returns "". The more is known about the reason, the sooner that is.
func (r *Renter) WhyGiveBack(s Supply) string {
	switch {
	case s.Count == 0, s.Paused:
		// There is nothing to give back, or the count has to stay.
	case r.hasBeenRefusedTooLong(s):
		return s.Refusal
	case s.Activity != Idles:
		// The remaining reasons apply only to a gang that is known to idle.
	case r.Duds > max(s.Count, BootsToTry):
		return fmt.Sprintf("%d machines have failed before it could start", r.Duds)
	case r.hasStalled(s):
		return fmt.Sprintf("it has waited for %v (%s)", s.StallLimit, s.Lack)
	}
	return ""
}

// hasStalled reports whether the gang has idled for StallLimit without a new rank.
func (r *Renter) hasStalled(s Supply) bool { return s.StallLimit > 0 && r.Stalled >= s.StallLimit }

// HasTurn reports whether gangs[i] may begin to rent. The gang that has waited longest is first. Two gangs
// that rent at once could each get half of a quota, and then both would have to give it back.
func HasTurn(gangs []*Renter, i int, now clock.Instant) bool {
	for j, other := range gangs {
		isAhead := other.queued.Runs && cmp.Or(cmp.Compare(other.queued.StartAt, gangs[i].queued.StartAt), j-i) < 0
		gathers := other.gathering.Runs && !other.gathering.HasRun(GatherTime, now)
		goesFirst := !other.looked || isAhead || gathers // before its first look, a gang may turn out to be gathering
		if j != i && goesFirst {
			return false
		}
	}
	return true
}

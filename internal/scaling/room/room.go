// Package room lets the pools and scalers of one controller make room for each other's jobs.
//
// Suppose that the spending cap is 10, one group keeps seven warm machines at 1 each, and a job of another
// group needs a machine at 4. Neither group can see the problem alone. So the controller puts a [Board] into
// the context of its tenants. A group posts its queue there, the others offer their machines without work,
// and the board chooses which of those goes. It takes one at a time, and only if that can help.
//
// The board reads no clock and stores nothing. After a restart, a shortage that lasts is simply posted again.
package room

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// patience is how long a shortage lasts before a machine goes for it. Most end by themselves when a job
	// does, and a warm machine would then be rented anew for nothing.
	patience = 5 * time.Minute
	// capSettles and quotaSettles are how long a group gets to use the room that a machine has left. The
	// controller notices free money at once, but a free quota only with its next create. Once that create has
	// succeeded, there is nothing left to wait for.
	capSettles   = 15 * time.Second
	quotaSettles = 2 * time.Minute
	// longestExit is how long the board waits for a machine to go. That one may have got a job just in time.
	longestExit = 5 * time.Minute

	// A claim ends once no job has waited for quietTime. If it ended with the shortage, the warm machines would
	// be rented again between two jobs, or between two attempts, and would have to go again at once.
	quietTime = 10 * time.Minute
	// longestHold ends a claim whose jobs have long been waiting for another reason, such as their group's Max.
	longestHold = time.Hour
	// quotaTrial is how long machines go for a quota without any effect. A provider may have several quotas, such
	// as one for GPUs and one for the rest, and its refusal does not say which machines count.
	quotaTrial = 30 * time.Minute
)

// Limit is what several groups compete for.
type Limit uint8

// The limits.
const (
	NoLimit Limit = iota
	Cap
	Quota
)

// Shortage says which limit keeps jobs from getting a machine. It is zero if none does.
type Shortage struct {
	Limit    Limit
	Provider string  // that has the Quota
	Money    float64 // by which the next machine would exceed the Cap; 0 if it only waits for its turn
}

// Queue is what a group posts about its jobs.
type Queue struct {
	Waits    bool // a job does, for any reason
	Shortage Shortage
	Machines int // that the group has
}

// Machine is a machine without work.
type Machine struct {
	Provider string
	Price    float64 // per hour
}

func (s Shortage) isEasedBy(m Machine) bool {
	return s.Limit == Cap && m.Price > 0 || s.Limit == Quota && m.Provider == s.Provider
}

// claim follows a group from its first shortage until its queue is gone.
type claim struct {
	Shortage             // the latest
	shortSince time.Time // zero while the jobs wait for something else, or not at all
	shortAt    time.Time
	waitedAt   time.Time
	machines   int
	grewFrom   int             // its machines when the last one went for it
	yielders   map[string]bool // the groups that hold back for it

	trialSince time.Time // when the first machine went for its quota, or zero
	trialFrom  int       // its machines at that time
	hasGrown   bool      // beyond those, so the groups do share the quota
}

func (c *claim) isOver(now time.Time) bool {
	return now.Sub(c.waitedAt) >= quietTime || now.Sub(c.shortAt) >= longestHold
}

// isFutile reports whether machines have gone for a quota in vain.
func (c *claim) isFutile(now time.Time) bool {
	return c.Limit == Quota && !c.hasGrown && !c.trialSince.IsZero() && now.Sub(c.trialSince) >= quotaTrial
}

// hasUsedRoom reports whether the group has got a machine since the last one went for its quota.
func (c *claim) hasUsedRoom() bool { return c.hasGrown && c.machines > c.grewFrom }

func (c *claim) isOpen(now time.Time) bool { return !c.shortSince.IsZero() && !c.isFutile(now) }

type offer struct {
	spare []Machine
	at    time.Time
}

// Board is shared by the tenants of a controller. It is safe for concurrent use, and its zero value is ready.
type Board struct {
	mu     sync.Mutex
	claims map[string]*claim
	offers map[string]offer

	giver  string    // the group whose machine goes, or went last
	freeAt time.Time // when that machine was gone, or when the board stops waiting for it
}

// Post takes the queue of a group. Call it in each round.
func (b *Board) Post(group string, q Queue, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expire(now)
	c, short := b.claims[group], q.Shortage.Limit != NoLimit
	if c == nil && !short {
		return
	}
	if c == nil {
		c = &claim{yielders: map[string]bool{}}
		b.claims[group] = c
	}
	if q.Waits {
		c.waitedAt = now
	}
	c.machines, c.hasGrown = q.Machines, c.hasGrown || !c.trialSince.IsZero() && q.Machines > c.trialFrom
	if !short {
		c.shortSince = time.Time{}
		return
	}
	if c.Shortage, c.shortAt = q.Shortage, now; c.shortSince.IsZero() {
		c.shortSince = now
	}
}

func (b *Board) expire(now time.Time) {
	if b.claims == nil {
		b.claims, b.offers = map[string]*claim{}, map[string]offer{}
	}
	maps.DeleteFunc(b.claims, func(_ string, c *claim) bool { return c.isOver(now) })
	maps.DeleteFunc(b.offers, func(_ string, o offer) bool { return now.Sub(o.at) >= quietTime })
}

// Standing is what the other groups want from a group.
type Standing struct {
	Asked bool // one of them is short, so the group should call Offer
	// YieldsTo names a group for which it has made room, and must not take that room back yet. It is empty
	// if there is none. Limit is what the jobs of that group have waited for.
	YieldsTo string
	Limit    Limit
}

// Standing returns what the other groups want from a group.
func (b *Board) Standing(group string, now time.Time) (s Standing) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expire(now)
	for name, c := range b.claims {
		s.Asked = s.Asked || name != group && c.isOpen(now)
		if c.yielders[group] && !c.isFutile(now) && (s.YieldsTo == "" || name < s.YieldsTo) {
			s.YieldsTo, s.Limit = name, c.Limit
		}
	}
	return s
}

// Answer is what a group has to do after an offer.
type Answer struct {
	Yields bool // it must not rent more machines without work than it has
	Give   int  // the index of the machine that has to go, or -1. Call Gone when it is destroyed.
}

// Offer takes the machines that a group could give up, the least useful first.
func (b *Board) Offer(group string, spare []Machine, now time.Time) Answer {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expire(now)
	b.offers[group] = offer{spare, now}
	answer := Answer{Give: -1}
	for _, name := range slices.Sorted(maps.Keys(b.claims)) {
		c := b.claims[name]
		if name == group || !c.isOpen(now) || c.shortAt.Sub(c.shortSince) < patience {
			continue
		}
		useful, settles := slices.IndexFunc(spare, c.isEasedBy), capSettles
		if c.Limit == Quota && !c.hasUsedRoom() {
			settles = quotaSettles
		}
		if c.Limit == Quota && useful < 0 || c.Limit == Cap && !b.couldPay(name, c.Money) {
			continue
		}
		c.yielders[group], answer.Yields = true, true
		if useful < 0 || c.Limit == Cap && c.Money == 0 || c.shortAt.Before(b.freeAt.Add(settles)) {
			continue
		}
		answer.Give, b.giver, b.freeAt = useful, group, now.Add(longestExit)
		c.grewFrom = c.machines
		if c.Limit == Quota && c.trialSince.IsZero() {
			c.trialSince, c.trialFrom = now, c.machines
		}
	}
	return answer
}

// couldPay reports whether the machines that the other groups have offered cost as much as a group lacks.
func (b *Board) couldPay(group string, money float64) bool {
	for _, name := range slices.Sorted(maps.Keys(b.offers)) {
		if name == group {
			continue
		}
		for _, m := range b.offers[name].spare {
			money -= m.Price
		}
	}
	return money < Rounding
}

// Rounding is the amount of money below which a difference is only an error of floating-point arithmetic.
const Rounding = 1e-9

// Gone says that the machine that a group had to give up is destroyed.
func (b *Board) Gone(group string, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.giver == group && now.Before(b.freeAt) {
		b.freeAt = now
	}
}

type contextKey struct{}

// With returns a context that carries a new board.
func With(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, new(Board))
}

// From returns the board of a context. If a wrapper of a tenant has dropped it, the tenant gets one of its own.
func From(ctx context.Context) *Board {
	if b, ok := ctx.Value(contextKey{}).(*Board); ok {
		return b
	}
	return new(Board)
}

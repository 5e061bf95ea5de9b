// This file limits the rate of calls to providers. It is a part of the gate; see pass_gate.go.

package provisioning

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/core/pacer"
	"github.com/swactor/provisioning/internal/core/ration"
)

// rateLimits keeps the calls to each provider within the provider's limits, which nobody has to
// configure. Calls are not limited at first. A callLimiter is created for one kind of call in one
// region when either of two things happens, and it stays for the life of the cluster:
//
//   - The provider throttles such a call. The limiter then learns the rate that the provider
//     accepts; see package pacer.
//   - Too many endpoint look-ups have found nothing. The limiter then rations the look-ups of
//     booting machines; see package ration.
//
// A limiter learns only from the answers and their times, so a replay arrives at the same limits.
type rateLimits struct {
	// limiters are in the order of their creation. There are few, so they are searched linearly.
	limiters []*callLimiter

	// lookupCredits has the credit of each region in which a booting machine has been looked up.
	lookupCredits map[providerRegion]*ration.Credit
}

// A providerRegion is where a call goes. Each region of a provider may have limits of its own.
type providerRegion struct {
	provider ProviderKind
	region   string
}

func (n *node) providerRegion() providerRegion {
	return providerRegion{n.template.spec.Provider, n.template.spec.Shape.Region}
}

// A callLimiter queues the nodes that want to make one kind of call in one region, and lets them
// through one at a time.
type callLimiter struct {
	providerRegion
	kind OperationKind

	// nodeQueue holds the waiting nodes, and decides their order.
	nodeQueue

	// Pacer holds the learned rate, and Pacer.Next is when the next node may go. A limiter that only
	// rations has learned no rate, and uses Next for the schedule of package ration. It lets nodes go
	// ahead of that schedule if the region has credit for them.
	pacer.Pacer[instant]

	// refusalText is the error of the last call that was throttled. refusalTag is tag.NoTurn if that came
	// from RateLimited or a manager's shared pace, and not from the provider.
	refusalText string
	refusalTag  MessageTag
}

// onlyRations reports whether the limiter exists only to ration look-ups. That ends with the first
// throttled call, because from then on the provider's own limit sets the pace.
func (l *callLimiter) onlyRations() bool { return l.Refused == 0 }

// limiterFor returns the limiter that n has to pass to make a call of this kind, or nil if there is
// none. Rationing applies only to booting machines, and not, for example, to the look-up that
// checks a machine that seems lost.
func (r *rateLimits) limiterFor(n *node, kind OperationKind) *callLimiter {
	limiter := r.find(n, kind)
	if limiter != nil && limiter.onlyRations() && !n.needsEndpointLookup() {
		return nil
	}
	return limiter
}

// find returns the limiter for a kind of call in the region of n, or nil.
func (r *rateLimits) find(n *node, kind OperationKind) *callLimiter {
	for _, limiter := range r.limiters {
		if limiter.kind == kind && limiter.providerRegion == n.providerRegion() {
			return limiter
		}
	}
	return nil
}

// findOrCreate is like find, but creates the limiter if there is none.
func (r *rateLimits) findOrCreate(n *node, kind OperationKind) *callLimiter {
	if limiter := r.find(n, kind); limiter != nil {
		return limiter
	}
	limiter := &callLimiter{
		providerRegion: n.providerRegion(),
		kind:           kind,
		nodeQueue:      newNodeQueue(),
		Pacer:          pacer.Pacer[instant]{Gap: pacer.FirstGap},
	}
	limiter.fair = true
	r.limiters = append(r.limiters, limiter)
	return limiter
}

// recordDispatch notes in n how many calls its limiter has let through so far. It is called when
// an operation of n is dispatched.
//
// Suppose that 50 calls are in flight, and that the provider throttles them all. The first refusal
// slows the limiter down, but the other 49 calls were sent before that, and must not slow it down
// again. The pacer recognizes them by this number.
func (r *rateLimits) recordDispatch(n *node) {
	n.limiterCalls = 0
	if limiter := r.limiterFor(n, n.pending); limiter != nil {
		n.limiterCalls = limiter.Turns
	}
}

// recordThrottled records that the provider has throttled a call of n that was sent at sentAt.
func (r *rateLimits) recordThrottled(n *node, result *Completion, sentAt, now instant) {
	retryAfter := min(max(result.RetryAfter, 0), n.group.tracker.policy.MaxRetryAfter)
	limiter := r.findOrCreate(n, result.Kind)
	limiter.Refuse(n.limiterCalls, sentAt, now, retryAfter)
	limiter.refusalText, limiter.refusalTag = result.Message, result.Tag
}

// recordLookup updates the credit of a region after the look-up of a booting machine, and starts
// the rationing if the credit is used up. The result must have been recorded in n already.
func (r *rateLimits) recordLookup(n *node, result *Completion) {
	credit := r.creditOf(n.providerRegion())
	limiter := r.find(n, LookupEndpoint)
	switch {
	case n.endpoint != nil || result.Class == ClassLeaseLost:
		queued := 0
		if limiter != nil {
			queued = limiter.byAge.Len()
		}
		credit.Earn(queued)

	case result.Class == ClassNone && limiter == nil:
		// The look-up has found nothing. Once there is a limiter, the result no longer costs credit.
		// Instead, admitRationed charges for each look-up that it lets through ahead of the schedule.
		credit.Spend()
		if !credit.Available() {
			r.findOrCreate(n, LookupEndpoint)
		}
	}
}

func (r *rateLimits) creditOf(region providerRegion) *ration.Credit {
	credit := r.lookupCredits[region]
	if credit == nil {
		if r.lookupCredits == nil {
			r.lookupCredits = make(map[providerRegion]*ration.Credit)
		}
		credit = new(ration.Credit)
		r.lookupCredits[region] = credit
	}
	return credit
}

// admit removes the nodes that may make their calls now from the queues, and returns them.
func (r *rateLimits) admit(now instant) (admitted []*node) {
	for _, limiter := range r.limiters {
		if limiter.onlyRations() {
			admitted = r.admitRationed(admitted, limiter, now)
		} else {
			admitted = r.admitPaced(admitted, limiter, now)
		}
	}
	return admitted
}

// admitPaced appends the nodes to admitted that the learned rate of a limiter lets through.
func (r *rateLimits) admitPaced(admitted []*node, limiter *callLimiter, now instant) []*node {
	for limiter.byAge.Len() > 0 && !limiter.Next.Ahead(now) {
		n := limiter.dequeue(true)
		limiter.Take(r.intervalAfter(n, limiter), now)
		admitted = append(admitted, n)
	}
	return admitted
}

// admitRationed appends the nodes to admitted that a rationing limiter lets through: first those
// that its schedule allows, and then as many as the credit of the region pays for.
func (r *rateLimits) admitRationed(admitted []*node, limiter *callLimiter, now instant) []*node {
	for limiter.byAge.Len() > 0 && !limiter.Next.Ahead(now) {
		n := limiter.dequeue(true)
		interval := n.group.tracker.policy.EndpointProbeInterval
		limiter.Next = ration.NextDue(limiter.Next, now, interval, limiter.byAge.Len())
		admitted = append(admitted, n)
	}
	credit := r.creditOf(limiter.providerRegion)
	for limiter.byAge.Len() > 0 && credit.Available() {
		credit.Spend()
		admitted = append(admitted, limiter.dequeue(true))
	}
	return admitted
}

// intervalAfter returns how long limiter has to wait after it has let n through.
//
// The kinds of calls in a region may share one limit at the provider, so that a fast limiter could
// use up what a slow one needs. Therefore it adopts the longest interval of the region's paced
// limiters that have nodes waiting. If creates go through every 100 ms and look-ups every second,
// both go through every second for as long as both queues have nodes.
//
// Cleanup has priority, because it ends costs. After a cleanup call, a limiter waits only for its
// own interval. The interval of a limiter in which cleanup is waiting is not adopted. Instead, the
// interval after all other calls in the region is multiplied by slowdownForCleanup, to leave more
// of the shared limit to the cleanup. In the example, creates and look-ups then go through every 4
// seconds, whatever the rate of the destroys.
func (r *rateLimits) intervalAfter(n *node, limiter *callLimiter) time.Duration {
	if n.class == cleanupPermit {
		return limiter.Gap
	}
	interval := limiter.Gap
	cleanupWaits := false
	for _, other := range r.limiters {
		competes := other.providerRegion == limiter.providerRegion && !other.onlyRations() && other.byAge.Len() > 0
		if !competes {
			continue
		}
		if other.has(cleanupPermit) {
			cleanupWaits = true
		} else {
			interval = max(interval, other.Gap)
		}
	}
	if cleanupWaits {
		interval *= slowdownForCleanup
	}
	return interval
}

// slowdownForCleanup is the factor by which intervalAfter slows down the other calls in a region
// while cleanup is waiting. They keep the same share of their rate as a nodeQueue gives to the nodes
// that have waited longest.
const slowdownForCleanup = everyNthPermit

// nextAdmission returns the earliest time at which a queued node is due, or 0 if none is queued.
func (r *rateLimits) nextAdmission() (at instant) {
	for _, limiter := range r.limiters {
		if limiter.byAge.Len() > 0 {
			at = earliest(at, limiter.Next)
		}
	}
	return at
}

// paces returns [Status.Paces]: one entry for each provider and kind of call that has been
// throttled.
func (r *rateLimits) paces() (paces []Pace) {
	for _, limiter := range r.limiters {
		if !limiter.onlyRations() {
			paces = addPace(paces, limiter.pace())
		}
	}
	return paces
}

// pace describes this one limiter.
func (l *callLimiter) pace() Pace {
	p := Pace{
		Provider:    l.provider,
		Operation:   l.kind,
		Waiting:     l.byAge.Len(),
		Refused:     l.Refused,
		ClosedUntil: l.Closed.AsTime(),
	}
	if !l.onlyRations() {
		p.PerSecond = l.PerSecond()
	}
	return p
}

// addPace adds the pace of one region to the entry for its provider and kind of call. The entry is
// closed only until the first of its regions opens.
func addPace(paces []Pace, p Pace) []Pace {
	i := slices.IndexFunc(paces, func(sum Pace) bool { return sum.Provider == p.Provider && sum.Operation == p.Operation })
	if i < 0 {
		return append(paces, p)
	}
	sum := &paces[i]
	sum.PerSecond += p.PerSecond
	sum.Waiting += p.Waiting
	sum.Refused += p.Refused
	if p.ClosedUntil.Before(sum.ClosedUntil) {
		sum.ClosedUntil = p.ClosedUntil
	}
	return paces
}

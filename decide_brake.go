// This file implements the brake, which limits how many nodes of one group are replaced at a time
// because they seem lost. pass_leave.go applies it.

package provisioning

import (
	"maps"
	"slices"
	"time"
)

const (
	// silentDrainTime is how long a replacement keeps its place while the old node does not answer
	// its drain. It does not apply during an outage.
	silentDrainTime = 10 * time.Minute

	// successorStableTime is how long the successor of a suspected node has to stay up during an
	// outage before its replacement counts as a success.
	successorStableTime = 10 * time.Minute
)

// A brake limits the concurrent replacements of suspected and lost nodes in one group.
//
// If 100 nodes fail their health check, either 100 machines are broken or the check is. Replacing
// all of them at once is a disaster in the second case, and replacing them one by one takes too
// long in the first. So the brake works like the slow start of TCP. It begins with one place, which
// a replacement occupies until the new node in the slot, the successor, works. Each success frees
// its place and adds another. The 100 nodes are then replaced in seven rounds of 1, 2, 4 and so on.
//
// If those nodes are more than Config.MaxLossShare of the group, that is an outage, and a successor
// has to stay up for successorStableTime before it counts. If it is the check that is broken, the
// first successor fails it within that time, so no place is added.
//
// A replacement that is stuck must not hold up the others, so it can also end without a success.
// See review for the cases. Only Health.MaxUnreplaced limits how many replacements may be stuck; see
// decide_unreplaced.go.
//
// The zero brake is ready for use. A brake is not stored, and resetIfIdle takes it back to one
// place when the trouble is over.
type brake struct {
	// waiting holds the nodes that have to leave, and have not been given a place yet.
	waiting [brakeQueues]nodeHeap

	// replacements holds the replacements that are under way. A *node stays the same over all
	// attempts of its slot, so the key is the old node at first, and later its successor.
	replacements map[*node]replacement

	// underWay counts the entries of replacements for each queue.
	underWay [brakeQueues]int

	// Each queue has 1 + extraFromSuccess + extraFromDrains places. The first counts the
	// successful replacements. The second counts those that ended after silentDrainTime, and
	// an outage resets it.
	extraFromSuccess int
	extraFromDrains  int

	// stableWaits holds the successors that came up during an outage and are waiting out
	// successorStableTime, oldest first. An entry stays until its time is over, even if that
	// successor has failed meanwhile.
	stableWaits []stableWait

	// dirty is true while the group is in brakeSet.dirty.
	dirty bool
}

// A brakeQueue is one of the two queues of a brake. Each has its own places, so that a node whose
// machine is known to be lost does not wait for nodes that are merely suspected.
type brakeQueue uint8

const (
	lostQueue      brakeQueue = iota // for leave rules with the timing atBrakeInOutage
	suspectedQueue                   // for leave rules with the timing atBrake

	brakeQueues
)

// A replacement begins when the brake lets a node leave, and lasts until review ends it.
type replacement struct {
	queue    brakeQueue
	replaced NodeAttemptID // the attempt that was allowed to leave

	// lastSuccessor is the last attempt of the slot that was added to brake.stableWaits.
	lastSuccessor NodeAttemptID

	// duringOutage is true if the old node was only suspected, and was part of an outage or its
	// group has entered one since. It stays true when the outage ends. The machine may well have
	// been working, so stricter rules decide when the next one may go.
	duringOutage bool
}

// A stableWait says when the successor in a slot will have been up for successorStableTime.
type stableWait struct {
	node   *node
	endsAt instant
}

// brakeSettings are the settings of the cluster that decide whether a waiting node may leave.
type brakeSettings struct {
	paused    pause
	unlimited bool // Config.MaxLossShare has turned the brakes off
}

// requeue puts n into the queue that its reason to leave calls for, or takes it out if there is
// none. It reports whether n is waiting now.
func (b *brake) requeue(n *node, now instant) (waiting bool) {
	rule := &noLeaveRule
	if want := &n.group.tracker.want; !n.isLeaving() && want.inUse(int(n.index)) {
		rule = want.mostUrgentLeaveRule(n, true, now)
	}
	return b.enqueue(n, rule)
}

// enqueue is requeue for a node whose reason to leave is known.
func (b *brake) enqueue(n *node, rule *leaveRule) (waiting bool) {
	queue, waiting := queueFor(rule.timing)
	for other := range brakeQueues {
		belongs := waiting && other == queue
		if !belongs && b.waiting[other].has(n) {
			b.waiting[other].remove(n)
		}
	}
	if !waiting {
		return false
	}

	// A successor that seems lost in its turn still has the place of its slot, and goes first.
	// Otherwise the head of the queue would wait for a replacement that can never end.
	// Next come the nodes that Health.MaxUnreplaced never holds back, so that they do not wait
	// behind a node that the limit keeps, and then those for which the limit is one higher.
	priority := instant(3)
	switch {
	case b.isReplacing(n):
		priority = 0
	case n.unreplaced:
		priority = 1
	case n.group != nil && n.group.rolloutState.leeway.isNewTrouble(n.loss.since):
		priority = 2
	}
	heap := &b.waiting[queue]
	heap.kind = brakeHeap // The zero brake has not set up its heaps.
	heap.less = byPriorityAndIndex
	heap.put(n, priority)
	return true
}

// queueFor returns the queue for a leave rule with this timing. ok is false if the brake does not
// apply to it.
func queueFor(timing leaveTiming) (queue brakeQueue, ok bool) {
	switch timing {
	case atBrakeInOutage:
		return lostQueue, true
	case atBrake:
		return suspectedQueue, true
	}
	return 0, false
}

// next returns a waiting node that may leave now, and its queue. It returns nil if there is none.
func (b *brake) next(settings brakeSettings, now instant) (*node, brakeQueue) {
	for queue := range brakeQueues {
		n := b.waiting[queue].min().node
		if n == nil || settings.paused.prevents(n.group.tracker.want.mostUrgentLeaveRule(n, true, now)) {
			continue
		}
		hasPlace := settings.unlimited || b.admits(n, queue)
		if hasPlace && (queue == lostQueue || !n.isKeptByLimit()) {
			return n, queue
		}
	}
	return nil, 0
}

// admits reports whether the slot of n has a place already, or the queue has a free one.
func (b *brake) admits(n *node, queue brakeQueue) bool {
	places := 1 + b.extraFromSuccess + b.extraFromDrains
	return b.isReplacing(n) || b.underWay[queue] < places
}

// beginReplacement takes n out of its queue and gives it a place. The caller makes the node leave.
func (b *brake) beginReplacement(n *node, queue brakeQueue) {
	if b.replacements == nil {
		b.replacements = make(map[*node]replacement)
	}
	b.endReplacement(n) // n may be the successor of an earlier replacement.
	b.waiting[queue].remove(n)
	b.replacements[n] = replacement{queue: queue, replaced: n.attempt, duringOutage: n.loss.state == LossDoubtful}
	b.underWay[queue]++
}

// endReplacement frees the place of the slot of n, if it has one.
func (b *brake) endReplacement(n *node) {
	if r, ok := b.replacements[n]; ok {
		b.underWay[r.queue]--
		delete(b.replacements, n)
	}
}

// update ends the replacements that are over. It is called after a change of n, which can be any
// node of the group.
//
// The brake sets no deadline for the end of a stableWait. That end matters only while other nodes
// are waiting, and during an outage those are looked up every few minutes, which leads here.
func (b *brake) update(n *node, now instant) {
	b.review(n, now)
	for len(b.stableWaits) > 0 && b.stableWaits[0].endsAt.Due(now) {
		b.review(b.stableWaits[0].node, now)
		b.stableWaits = b.stableWaits[1:]
	}
}

// review ends the replacement in the slot of n if it has succeeded, or if the other nodes should
// not wait for it any longer.
func (b *brake) review(n *node, now instant) {
	r, ok := b.replacements[n]
	if !ok {
		return
	}
	isSuccessor := n.attempt != r.replaced
	recovered := !isSuccessor && !n.isLeaving() // See node.recover.
	successorWorks := isSuccessor && n.ready && n.loss.state == NoLoss
	successorFailing := isSuccessor && n.lastFailureAt != 0
	destroyFailing := n.cleanupFailures > 0 && n.drainBy == 0
	stableAt := n.readyAt.Plus(successorStableTime)

	switch {
	case n.isReaped(), recovered:
		// There will be no successor.
		b.endReplacement(n)

	case successorWorks && (!r.duringOutage || stableAt.Due(now)):
		b.extraFromSuccess++
		b.endReplacement(n)

	case successorWorks && r.lastSuccessor != n.attempt:
		// The successor has just come up during an outage, and now has to stay up.
		r.lastSuccessor = n.attempt
		b.replacements[n] = r
		b.stableWaits = append(b.stableWaits, stableWait{node: n, endsAt: stableAt})

	case n.awaitsRefusedSpec():
		// If the new spec has a typo, no successor will ever come.
		b.endReplacement(n)

	case n.hasLongHadNoMachine(now):
		// Its host may be gone for good. Health.MaxUnreplaced says whether another may be tried.
		b.endReplacement(n)

	case r.duringOutage:
		// The other suspected machines may still be working. None of the delays below is
		// reason enough to give up another one.

	case n.hasDrainHold():
		// A tenant may hold the drain for any length of time.
		b.endReplacement(n)

	case n.drainInProgress() && now >= n.drainSince.Plus(silentDrainTime):
		// A dead agent never answers, so its drain takes the whole DrainTimeout, an hour by
		// default. The next node should not have to wait for all of that. A node that answers
		// earlier does not get here, because the case n.busy below ends its replacement.
		b.extraFromDrains++
		b.endReplacement(n)

	case n.busy, n.isKeptForInspection(), destroyFailing, successorFailing:
		// This slot may take a long time. The next node gets its place, but none is added.
		b.endReplacement(n)
	}
}

// endIfRefused ends the replacement in the slot of n if the provider refuses the spec of its
// successor or has long had no machine for it, and reports whether it did. review has the same rules,
// but runs only when n changes, and the refusal may have been the answer to another slot.
func (b *brake) endIfRefused(n *node, now instant) (ended bool) {
	if !b.isReplacing(n) || !n.awaitsRefusedSpec() && !n.hasLongHadNoMachine(now) {
		return false
	}
	b.endReplacement(n)
	return true
}

// awaitsRefusedSpec reports whether the slot of n is without a machine because the provider refuses
// a new spec, that is, one that differs from the fallback of the group.
func (n *node) awaitsRefusedSpec() bool {
	if n.stage == StageDestroyed {
		// In a group with alternatives, this slot may never get to try, because other slots
		// make all the attempts. So their refusals count for it too.
		want := n.want()
		return len(n.group.tracker.roles.refused) > 0 && want != nil && n.group.rolloutState.hasDifferentFallback(want)
	}
	return n.wasRefused() && n.group.rolloutState.hasDifferentFallback(n.template)
}

// enterOutage applies the rules of an outage to the replacements of suspected nodes that began
// before it was recognized. It also takes back the places that silent drains have added, because
// in an outage silence does not suggest that a machine is dead.
func (b *brake) enterOutage() {
	b.extraFromDrains = 0
	for n, r := range b.replacements {
		r.duringOutage = r.queue == suspectedQueue
		b.replacements[n] = r
	}
}

// resetIfIdle takes the brake back to one place if the trouble is over. suspected is the number of
// nodes of the group that seem lost.
//
// The trouble is over when there are no such nodes, and no replacement is still waiting for its
// successor to come up. A successor that came up during an outage has an entry in stableWaits, so
// the second condition is estimated by comparing the number of those with that of the replacements.
func (b *brake) resetIfIdle(suspected int) {
	if suspected == 0 && len(b.replacements) <= len(b.stableWaits) {
		*b = brake{}
	}
}

// inUse reports whether a replacement has begun since the brake was last reset.
func (b *brake) inUse() bool { return b.replacements != nil }

// setDirty records that brakeSet has added the group to its dirty groups, or removed it.
func (b *brake) setDirty(dirty bool) { b.dirty = dirty }

// isReplacing reports whether a replacement is under way in the slot of n.
func (b *brake) isReplacing(n *node) bool {
	_, ok := b.replacements[n]
	return ok
}

// isReplacingDuringOutage is like isReplacing, but only for replacements with duringOutage.
func (b *brake) isReplacingDuringOutage(n *node) bool { return b.replacements[n].duringOutage }

// replacingNodes returns the nodes of the slots with a replacement under way, in slot order.
func (b *brake) replacingNodes() []*node {
	return slices.SortedFunc(maps.Keys(b.replacements), compareNodes)
}

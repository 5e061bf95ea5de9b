// This file limits how many suspected or lost nodes of a group are replaced at a time.

package provisioning

import "time"

const (
	silentTime = 10 * time.Minute // outside an outage, a silent drain holds its place for so long
	steadyTime = 10 * time.Minute // in an outage, a successor has to stay up for so long
)

// brake works like the slow start of TCP: it begins with one place, and each replacement
// that goes well adds another. So a wrong health check costs one node, and a real mass
// loss is repaired in logarithmic time. A brake is not stored, and starts anew when the
// trouble is over.
//
// A replacement that does not go well must not hold up the others. So outside an outage, a
// drain that has had no answer for silentTime frees its place and adds another. A node that is
// busy or kept, a destroy that fails and a successor that fails free the place, but add none.
type brake struct {
	waiting [brakeLanes]nodeHeap
	places  map[*node]place // a node keeps its identity over the attempts of its slot
	taken   [brakeLanes]int
	earned  int     // places added by good successors
	lent    int     // places added by silent drains; an outage takes them back
	steady  []trial // successors in strict places, oldest first
	touched bool    // in cluster.braked
}

// brakeLane separates lost nodes from suspected ones, so that they never wait for them.
// Each lane has all the places.
type brakeLane uint8

const (
	lostLane brakeLane = iota
	suspectedLane

	brakeLanes
)

// place is held by a slot while its node is replaced.
type place struct {
	lane   brakeLane
	left   NodeAttemptID // the attempt that is replaced
	tried  NodeAttemptID // the last successor that was added to brake.steady
	strict bool          // of a suspected node in an outage: only a steady successor frees it
}

// trial says when the successor in a slot has been up for steadyTime.
type trial struct {
	node   *node
	endsAt instant
}

// queue puts a node into the lane for its reason to leave, or removes it. It reports
// whether the node waits. A slot that holds a place comes first.
func (b *brake) queue(n *node, e *exit) (waits bool) {
	for lane, turn := range [brakeLanes]turnRule{lostLane: atBrakeInOutage, suspectedLane: atBrake} {
		if h := &b.waiting[lane]; e.turn != turn && h.has(n) {
			h.remove(n)
		}
	}
	if e.turn != atBrake && e.turn != atBrakeInOutage {
		return false
	}
	h, rank := &b.waiting[lostLane], instant(1)
	if e.turn == atBrake {
		h = &b.waiting[suspectedLane]
	}
	if _, holds := b.places[n]; holds {
		rank = 0
	}
	h.kind, h.less = brakeHeap, byRankAndIndex
	h.put(n, rank)
	return true
}

// admits reports whether the lane has a place for the node.
func (b *brake) admits(n *node, lane brakeLane) bool {
	_, holds := b.places[n]
	return holds || b.taken[lane] <= b.earned+b.lent
}

// take gives a waiting node its place.
func (b *brake) take(n *node, lane brakeLane) {
	if b.places == nil {
		b.places = make(map[*node]place)
	}
	b.free(n)
	b.waiting[lane].remove(n)
	b.places[n] = place{lane: lane, left: n.attempt, strict: n.loss.state == LossDoubtful}
	b.taken[lane]++
}

func (b *brake) free(n *node) {
	if p, holds := b.places[n]; holds {
		b.taken[p.lane]--
		delete(b.places, n)
	}
}

// follow frees the places whose replacement is over, after n has changed. It needs no
// deadline, because the nodes that wait are looked up again and again.
func (b *brake) follow(n *node, at instant) {
	b.review(n, at)
	for ; len(b.steady) > 0 && b.steady[0].endsAt.due(at); b.steady = b.steady[1:] {
		b.review(b.steady[0].node, at)
	}
}

// review frees the place of one slot if its replacement is over.
func (b *brake) review(n *node, at instant) {
	p, holds := b.places[n]
	if !holds {
		return
	}
	successor := n.attempt != p.left
	works := successor && n.ready && n.loss.state == NoLoss
	switch endsAt := n.readyAt.plus(steadyTime); {
	case n.isReaped():
		b.free(n)
	case works && (!p.strict || endsAt.due(at)):
		b.earned++
		b.free(n)
	case works && p.tried != n.attempt:
		p.tried = n.attempt
		b.places[n], b.steady = p, append(b.steady, trial{n, endsAt})
	case n.awaitsRefusedSpec(): // if that is mistyped, no successor ever comes
		b.free(n)
	case p.strict:
	case n.lingers() && at >= n.drainSince.plus(silentTime): // or each dead agent would wait for the whole drain of the last
		b.lent++
		b.free(n)
	case n.busy, n.isKept(), n.cleanupFailures > 0 && n.drainBy == 0, successor && n.lastFailureAt != 0: // others must not wait for this slot
		b.free(n)
	}
}

// awaitsRefusedSpec reports whether an empty slot is to get a new spec that the provider
// refuses. With alternatives, other slots may make all the tries.
func (n *node) awaitsRefusedSpec() bool {
	if n.stage == StageDestroyed {
		want := n.want()
		return len(n.group.desired.refused) > 0 && want != nil && n.group.rollout.fallsBack(want)
	}
	return n.wasRefused() && n.group.rollout.fallsBack(n.template)
}

// tighten makes the suspicions that hold a place part of an outage.
func (b *brake) tighten() {
	b.lent = 0
	for n, p := range b.places {
		p.strict = p.lane == suspectedLane
		b.places[n] = p
	}
}

// inUse reports whether the brake differs from a new one.
func (b *brake) inUse() bool { return b.places != nil }

// replaces reports whether a slot that holds a place has no ready successor yet.
func (b *brake) replaces() bool { return len(b.places) > len(b.steady) }

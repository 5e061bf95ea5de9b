// This file checks I3 and I4 of pass_audit.go: what must hold once no pass is queued. From
// then on only an input or a deadline causes a pass, so work that is left over is forgotten.

package provisioning

import (
	"fmt"
	"maps"
	"slices"
)

func (a *auditor) checkRest() {
	for _, g := range a.state.groups {
		a.checkRollout(g)
		a.checkMarket(g)
		a.checkProof(g)
		a.checkBrake(g)
		for index, n := range g.slots(g.desired.end()) {
			if n == nil {
				a.checkEmptySlot(slot{g, index})
			} else {
				a.checkNode(n)
			}
		}
	}
	expect(a, theCluster, "I3 the turn under the cap", a.market.turn == a.nextCapTurn(a.at))
	a.checkQueues()
	a.checkOrphans()
}

// checkRollout checks I3.
func (a *auditor) checkRollout(g *nodeGroup) {
	d, nodes := &g.desired, slices.Collect(g.between(0, g.end()))
	var sum tally
	for _, n := range nodes {
		expectSame(a, n.id, "I3 role", n.role, d.want.role(n, a.at))
		expect(a, n.id, "I3 a node with a rank waits for its turn", d.waiting.has(n) == (n.role.rank != 0))
		sum.change(n.index, role{}, n.role)
	}
	expectSame(a, g.id, "I3 tally", fmt.Sprint(d.tally), fmt.Sprint(sum))
	if d.want.moves() {
		a.checkMovers(g)
	}

	v := d.want.view(g, a.at)
	expectSame(a, g.id, "I3 course", d.course, v.course)
	expectSame(a, g.id, "I3 a count that has reached its limit has halted the rollout", g.rollout.halted, v.rollout.halted)
	for _, n := range nodes {
		expect(a, n.id, "I3 only a ready node makes up for failures", n.failedAttempts == 0 || n.ready)
		if v.turned[n] {
			expect(a, n.id, "I3 a turn is taken or held back", a.halted || a.holdsTurn(n))
		}
	}
}

// checkMovers checks a group that returns to better alternatives or keeps its stand-ins.
func (a *auditor) checkMovers(g *nodeGroup) {
	d := &g.desired
	var sum movers
	for n := range g.between(0, g.end()) {
		m := d.want.mover(n, a.at)
		expectSame(a, n.id, "I3 mover", d.movers.counted[int(n.index)], m)
		sum.count(int(n.index), m, 1)
	}
	expectSame(a, g.id, "I3 movers", d.movers.describe(), sum.describe())

	for index := range d.want.covers.all() {
		if _, over := d.want.isOver(d.want.covers, index, g); over {
			known := slices.Contains(d.ending, index) || slices.Contains(d.ending, d.want.covers.partner(index))
			expect(a, NewLogicalNodeID(g.id, index), "I3 a pair that is over is among the ending ones", known)
		}
	}
}

// describe returns the same text for the same sums, however much memory their sets have.
func (m *movers) describe() string {
	list := func(s slotSet) []int { return slices.Collect(s.differences(nil)) }
	text := fmt.Sprintln(m.staying, list(m.blocked), list(m.occupied), list(m.bootingSeats))
	for _, r := range m.ranks {
		text += fmt.Sprintln(r.rank, r.outranked, r.standIns, list(r.outrankedSlots), list(r.upStandInSlots), r.heirs, list(r.heirSeats))
	}
	return text
}

// holdsTurn reports whether the replacement of a node would be held back at its turn.
func (a *auditor) holdsTurn(n *node) bool {
	turned := *n
	turned.turn = true
	return a.holderOf(&turned, decide(&turned, turned.want(), a.at), a.at) != noHolder
}

// checkNode checks that a node has nothing to do, and wakes by its next deadline.
func (a *auditor) checkNode(n *node) {
	next := decide(n, n.want(), a.at)
	wakesAt := next.wakeAt(n, a.at)
	if next.action != NoAction && next.fault == nil {
		by := a.holderOf(n, next, a.at)
		expect(a, n.id, "I4 a step is taken or held back", by != noHolder)
		expectSame(a, n.id, "I4 the reason of a hold", n.heldBy, by)
		expect(a, n.id, "I4 a slot without an alternative wakes when it gets one", by != byChoice || a.awaitsChoice(n.slot()))
		wakesAt = n.wakeWhileHeld(a.at)
	}
	if wakesAt = firstAhead(a.at, wakesAt, n.group.desired.want.roleChangesAt(n, a.at)); wakesAt != 0 {
		expect(a, n.id, "I4 a node wakes in time", a.deadlines.has(n) && a.deadlines.entries[n.places[deadlineHeap]-1].at <= wakesAt)
	}
	expect(a, n.id, "I4 a corrected spec has shortened the wait for a restart", !n.missesCorrection(a.at))
}

// checkEmptySlot checks that a slot that is to have a node has a reason to wait.
func (a *auditor) checkEmptySlot(s slot) {
	d := &s.group.desired
	if !d.fills(s.index) {
		return
	}
	id := NewLogicalNodeID(s.group.id, s.index)
	exhausted := a.state.NextAttemptID == ^NodeAttemptID(0)
	expect(a, id, "I4 an empty slot is among the missing ones", a.missingSince(s) != 0)
	expect(a, id, "I4 an empty slot has a reason to wait", a.halted || exhausted || a.awaitsListing(d.want.template) || a.awaitsChoice(s))
}

// awaitsChoice reports whether a slot lacks an alternative, and reviewMarket knows it.
func (a *auditor) awaitsChoice(s slot) bool {
	return a.lacksChoice(s, a.at) && slices.Contains(s.group.desired.market.unmet, s.demand())
}

// checkMarket checks that a group notices when an alternative opens.
func (a *auditor) checkMarket(g *nodeGroup) {
	m := &g.desired.market
	expectSame(a, g.id, "I3 outlook", m.outlook, a.outlookOf(g, a.at))
	if len(m.unmet) > 0 || g.desired.outranked > 0 {
		expect(a, g.id, "I4 a group that waits for an alternative is watched", slices.Contains(a.market.watched, g))
		expect(a, g.id, "I4 the market wakes in time", notAfter(a.market.wakesAt, firstAhead(a.at, m.supplies.changesAt(a.at), a.market.listedBy, a.market.turn.savesUntil)))
	}
}

// notAfter reports whether a wake-up comes by a deadline. 0 stands for never.
func notAfter(wakesAt, deadline instant) bool { return earliest(wakesAt, deadline) == wakesAt }

// checkProof checks that proveSpecs runs once the desired spec has lasted. Both times may
// be too early, because proveSpecs computes them again.
func (a *auditor) checkProof(g *nodeGroup) {
	d := &g.desired
	if d.canary == 0 {
		return
	}
	expect(a, g.id, "I4 the oldest canary is noticed in time", notAfter(d.lastsAt, max(d.want.firstToLast(g, a.at), a.at)))
	expect(a, g.id, "I4 a spec is proven in time", a.awaitsProof(d) || notAfter(a.provenAt, g.provenAt()))
}

// checkBrake checks that the right nodes wait at the brake, and that none of them could go.
func (a *auditor) checkBrake(g *nodeGroup) {
	d := &g.desired
	// The brake frees some places by time alone, and needs no deadline for that. A review at
	// the time 0 frees only the others.
	reviewed := brake{places: maps.Clone(d.brake.places)}
	for n := range g.between(0, g.end()) {
		turn := atOnce
		if !n.hasLeft() && d.want.uses(int(n.index)) {
			turn = d.want.exitOf(n, true, a.at).turn
		}
		expect(a, n.id, "I4 a lost node waits at the brake", d.brake.waiting[lostLane].has(n) == (turn == atBrakeInOutage))
		expect(a, n.id, "I4 a suspected node waits at the brake", d.brake.waiting[suspectedLane].has(n) == (turn == atBrake))
		reviewed.review(n, 0)
	}
	expectSame(a, g.id, "I4 places whose replacement goes on", len(d.brake.places), len(reviewed.places))
	next, _ := a.nextAtBrake(g, a.at)
	expect(a, g.id, "I4 no node waits at the brake while a place is free", next == nil)
}

// checkQueues checks that no queued node could go on.
func (a *auditor) checkQueues() {
	expect(a, theCluster, "I4 no node waits while a permit is free", a.capacity.byAge.Len() == 0 || a.capacity.taken >= a.capacity.limit)
	for _, l := range a.lanes {
		expect(a, l.provider, "I4 no node waits in a lane after its turn", l.byAge.Len() == 0 || l.Next.ahead(a.at))
	}
}

// checkOrphans checks that an orphan waits only while its slot needs it, and wakes with that slot.
func (a *auditor) checkOrphans() {
	waiting := 0
	for n := range a.state.inOrder() {
		if !n.leaving.awaitsSlot {
			continue
		}
		waiting++
		expect(a, n.id, "I4 an orphan wakes with its slot", slices.Contains(a.awaited.Entries[n.orphan.Node], n))
		expect(a, n.id, "I4 an orphan has a reason to wait", n.stillWorks() && (a.keepsOrphans() || a.needsOrphan(n, a.at)))
		expect(a, n.id, "I4 the wait of an orphan has an end, except in a pause", n.leaving.lastCall.ahead(a.at) != a.keepsOrphans())
	}
	known := 0
	for _, orphans := range a.awaited.Entries {
		known += len(orphans)
	}
	expectSame(a, theCluster, "I4 orphans that wait", known, waiting)
}

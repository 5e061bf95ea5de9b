// This file lets stand-ins stay, and lets a group return to better alternatives.
//
// A stand-in that stays and the slot that it covers swap their seats: the rules of a rollout take the
// first for a desired slot, and the second for a surge slot. So a group always has its whole surge,
// however many stand-ins it keeps.

package provisioning

import (
	"cmp"
	"iter"
	"math/bits"
	"slices"
)

// seat returns the index that a slot counts as. It is its own inverse.
func (g *desiredGroup) seat(index int) int {
	if g.covers == nil { // the usual case
		return index
	}
	return g.covers.partner(index)
}

// seats maps slots in order to their seats in order.
func (g *desiredGroup) seats(slots []int32) (seats []int32) {
	if g.covers == nil {
		return slots
	}
	for _, index := range slots {
		seats = append(seats, int32(g.seat(int(index))))
	}
	slices.Sort(seats)
	return seats
}

// isBase reports whether a slot counts as one below the count.
func (g *desiredGroup) isBase(index int) bool { return g.seat(index) < g.count }

// names reports whether the shape desires a slot, covered or not.
func (g *desiredGroup) names(index int) bool { return index < g.count && !g.except.has(index) }

// allowed returns the covers that hold under the shape. A stand-in whose own slot has become
// desired covers no other.
func (g *desiredGroup) allowed(c *covers) *covers {
	if c == nil || !g.capacity.keepStandIns {
		return nil
	}
	next := c
	for index := range c.all() {
		if c.partner(index) < index && g.names(index) {
			next = next.part(index)
		}
	}
	return next
}

// withHeirs gives the seats of the nodes that have left to stand-ins. The lowest seat gets
// the best one.
func (g *desiredGroup) withHeirs(m *movers, nodes *nodeGroup) *covers {
	next, seat := g.covers, -1
	for heir := range g.heirs(m, &nodes.rolloutState) {
		if seat = g.nextVacancy(seat+1, m, nodes); seat >= g.count {
			break
		}
		next = next.relieve(g.seat(seat), g.seat(heir))
	}
	return next
}

// nextVacancy returns the first seat from seat on that a stand-in may take. There is none
// if the result is not below the count.
func (g *desiredGroup) nextVacancy(seat int, m *movers, nodes *nodeGroup) int {
	for seat = m.occupied.nextAbsent(seat); seat < g.count; seat = m.occupied.nextAbsent(seat + 1) {
		if g.names(seat) && g.yieldsSeat(nodes.at(g.seat(seat))) {
			break
		}
	}
	return seat
}

// heirs yields the seats of the stand-ins that may stay, the best rank first, and then the
// highest seat. A stand-in that boots may stay only outside a rollout, because a repair gets a
// spec that has worked.
func (g *desiredGroup) heirs(m *movers, r *rolloutState) iter.Seq[int] {
	return func(yield func(int) bool) {
		if r.halted > 0 {
			return
		}
		for _, of := range slices.Backward(m.ranks) {
			if of.heirs > 0 && !of.heirSeats.yieldBackward(yield) {
				return
			}
		}
		if r.over && r.continuesWith(g.template) {
			m.bootingSeats.yieldBackward(yield)
		}
	}
}

// isOver reports whether the pair of a slot has lost its purpose: the slot of its stand-in is
// empty, or the stand-in has left and the covered slot is free for its successor. The pair then
// ends as soon as the stand-in yields its seat.
func (g *desiredGroup) isOver(c *covers, index int, nodes *nodeGroup) (standIn *node, over bool) {
	covered, higher := min(index, c.partner(index)), max(index, c.partner(index))
	standIn = nodes.at(higher)
	return standIn, covered != higher && (standIn == nil || standIn.hasLeft() && g.names(covered) && nodes.at(covered) == nil)
}

// withoutEnded ends the pairs of some slots if they are over. It also returns the slots whose
// pair has to wait for that, in the memory of slots.
func (g *desiredGroup) withoutEnded(c *covers, slots []int, nodes *nodeGroup) (next *covers, waiting []int) {
	slices.Sort(slots)
	waiting = slots[:0]
	for _, index := range slices.Compact(slots) {
		switch standIn, over := g.isOver(c, index, nodes); {
		case over && g.yieldsSeat(standIn):
			c = c.part(index)
		case over:
			waiting = append(waiting, index)
		}
	}
	return c, waiting
}

// yieldsSeat reports whether a slot needs a new machine and may be emptied instead. It may
// not while the brake watches how its next attempt goes.
func (g *desiredGroup) yieldsSeat(n *node) bool {
	if n == nil {
		return true
	}
	_, braked := n.group.tracker.brake.replacements[n]
	return n.hasLeft() && !braked
}

// withSurge returns a desired group with the seats that it has in the state. g may be nil.
func (s *ClusterState) withSurge(g *desiredGroup) *desiredGroup {
	if g == nil || s.group(g.id) == nil {
		return g
	}
	return new(g.withSurge(s.group(g.id)))
}

// This part holds the pairs of stand-ins and the slots that they cover.

// Cover has the indices of a desired slot and of the stand-in that works in its place.
type Cover struct {
	Slot    int `json:"slot"`
	StandIn int `json:"standIn"`
}

// covers pairs slots. It maps each slot of a pair to the other, and the stand-in is the one
// with the higher index. It is nil if there is no pair.
//
// A value never changes, so snapshots and previews share it with the driver. It is a radix
// tree, and an edit copies only the path to one slot. A rollout edits it once for each node,
// so copying all pairs each time would make its cost quadratic.
type covers struct {
	below    [seatFanOut]*covers // in the inner levels
	partners [seatFanOut]int32   // in the last level: the partner plus 1, or 0
}

const (
	seatBits   = 4
	seatFanOut = 1 << seatBits
	seatShift  = 24 - seatBits // of the first level, so that the tree has room for maxIndex slots
)

// partner returns the other slot of a pair, or the slot itself if it is in none.
func (c *covers) partner(index int) int {
	for shift := seatShift; c != nil && shift > 0; shift -= seatBits {
		c = c.below[(index>>shift)%seatFanOut]
	}
	if c == nil || index >= maxIndex || c.partners[index%seatFanOut] == 0 {
		return index
	}
	return int(c.partners[index%seatFanOut]) - 1
}

// with returns a copy of a subtree in which a slot has another entry.
func (c *covers) with(index int, entry int32, shift int) *covers {
	var next covers
	if c != nil {
		next = *c
	}
	if digit := (index >> shift) % seatFanOut; shift == 0 {
		next.partners[digit] = entry
	} else {
		next.below[digit] = next.below[digit].with(index, entry, shift-seatBits)
	}
	if next == (covers{}) {
		return nil
	}
	return &next
}

// pair pairs two slots that have no partner.
func (c *covers) pair(a, b int) *covers {
	return c.with(a, int32(b)+1, seatShift).with(b, int32(a)+1, seatShift)
}

// part ends the pair of a slot, if it is in one.
func (c *covers) part(index int) *covers {
	partner := c.partner(index)
	if partner == index {
		return c
	}
	return c.with(index, 0, seatShift).with(partner, 0, seatShift)
}

// relieve makes a spare slot a desired one in the place of another.
func (c *covers) relieve(leaver, spare int) *covers {
	empty := c.partner(leaver)
	if c = c.part(leaver); empty == spare {
		return c
	}
	return c.part(spare).pair(c.partner(spare), empty)
}

// differences yields the slots that have another partner in other, in order. It skips the
// subtrees that both share.
func (c *covers) differences(other *covers) iter.Seq[int] {
	return func(yield func(int) bool) { c.compare(other, 0, seatShift, yield) }
}

// compare is differences for the subtrees that begin at the slot first. It returns false if
// yield has.
func (c *covers) compare(other *covers, first, shift int, yield func(int) bool) bool {
	if c == other {
		return true
	}
	var none covers
	if c == nil {
		c = &none
	} else if other == nil {
		other = &none
	}
	for digit := range seatFanOut {
		index := first + digit<<shift
		if c.partners[digit] != other.partners[digit] && !yield(index) {
			return false
		}
		if shift > 0 && !c.below[digit].compare(other.below[digit], index, shift-seatBits, yield) {
			return false
		}
	}
	return true
}

// all yields the slots that have a partner, in order.
func (c *covers) all() iter.Seq[int] { return c.differences(nil) }

// end returns the highest slot that has a partner plus 1.
func (c *covers) end() (end int) {
	for shift := seatShift; c != nil; shift -= seatBits {
		digit := seatFanOut - 1
		for c.below[digit] == nil && c.partners[digit] == 0 { // no subtree is empty
			digit--
		}
		if end += digit << shift; shift == 0 {
			end++
		}
		c = c.below[digit]
	}
	return end
}

func (c *covers) export() (pairs []Cover) {
	for index := range c.all() {
		if partner := c.partner(index); partner > index {
			pairs = append(pairs, Cover{Slot: index, StandIn: partner})
		}
	}
	return pairs
}

// importCovers is the inverse of export. It returns false if the pairs are not valid.
func importCovers(pairs []Cover) (c *covers, ok bool) {
	for _, p := range pairs {
		inRange := p.Slot >= 0 && p.Slot < p.StandIn && p.StandIn < maxIndex
		if !inRange || c.partner(p.Slot) != p.Slot || c.partner(p.StandIn) != p.StandIn {
			return nil, false
		}
		c = c.pair(p.Slot, p.StandIn)
	}
	return c, true
}

// This part plans the surge of a group that returns to better alternatives or keeps its
// stand-ins.

// returnShare is the part of a group that returns at a time.
const returnShare = percentBase + 25

const outranked = "a better alternative has machines again"

// outlook has the best alternatives that may be tried now, or nil. Only a cluster knows them.
type outlook struct {
	open       *alternative
	affordable *alternative // within the cap
}

// beats reports whether there is an alternative, and it is better than a rank.
func (a *alternative) beats(r rank) bool { return a != nil && a.rank() < r }

// returns is the part of a course that moves nodes to a better rank.
type returns struct {
	slots int  // the highest of course.extra
	from  rank // they take only better ranks
}

// moves reports whether this file plans the surge of the group.
func (g *desiredGroup) moves() bool { return g.capacity.returnAfter > 0 || g.capacity.keepStandIns }

func (g *desiredGroup) rankOf(n *node) rank {
	if a := g.template.find(&n.template.digest); a != nil {
		return a.rank()
	}
	return noRank
}

// outrankedAt returns from when a node may move to a better rank, or 0.
func (g *desiredGroup) outrankedAt(n *node) instant {
	if g.capacity.returnAfter == 0 || !n.ready || !g.isBase(int(n.index)) {
		return 0
	}
	if r := g.rankOf(n); r == noRank || !g.template.best().beats(r) {
		return 0
	}
	return n.readyAt.plus(g.capacity.returnAfter)
}

// spares yields the nodes in surge slots, the highest first.
func (g *desiredGroup) spares(nodes *nodeGroup) iter.Seq[*node] {
	return func(yield func(*node) bool) {
		for seat := min(max(nodes.end(), g.covers.end()), g.top()+g.surge()) - 1; seat >= g.top(); seat-- {
			if n := nodes.at(g.seat(seat)); n != nil && g.uses(int(n.index)) && !yield(n) {
				return
			}
		}
	}
}

// mayReturn reports whether no rollout or halt needs the surge.
func (c *course) mayReturn(t *tally) bool { return c.fallback == nil && c.safe == nil && t.waits == 0 }

// withMoves adds the stand-ins for returns to a course, after those that it has.
func (g *desiredGroup) withMoves(c course, t *tally, m *movers, nodes *nodeGroup) course {
	if !g.moves() || c.fallback != nil || !c.surges && t.outranked == 0 && nodes.end() <= g.top() {
		return c
	}
	returning, worst := 0, rank(0)
	if c.mayReturn(t) {
		for _, r := range m.ranks {
			if r.outranked > 0 {
				worst = max(worst, r.rank)
			}
			if nodes.tracker.market.outlook.affordable.beats(r.rank) {
				returning += r.outranked
			}
		}
		returning = min(returning, returnShare.of(g.size, 99))
	}
	c.surges = c.surges || returning > 0
	missing := c.extra
	for _, r := range m.ranks {
		missing -= r.standIns
		c.surges = c.surges || r.standIns > 0 && (t.done < g.size || r.rank < worst) // they are of use
	}
	c.extra = g.roomFor(missing+returning, m)
	if slots := c.extra - g.roomFor(missing, m); slots > 0 {
		c.returns = returns{slots, worst}
	}
	return c
}

// roomFor returns how many surge slots have to be desired for a number of new stand-ins.
func (g *desiredGroup) roomFor(standIns int, m *movers) int {
	return min(m.blocked.afterAbsent(g.top(), standIns)-g.top(), g.surge())
}

// returnTurns returns a node for each that is up beyond the count: an outranked one, or else
// a stand-in that is no better and would block the surge. MaxUnavailable does not apply (C6).
func (g *desiredGroup) returnTurns(c *course, t *tally, m *movers, nodes *nodeGroup) (turns []*node) {
	if !g.moves() || !c.mayReturn(t) || t.up <= g.size || m.staying <= g.size {
		return nil
	}
	outranked, standIns := m.worst(m.staying - g.size)
	for _, index := range standIns {
		n := nodes.at(index)
		if len(outranked) > 0 {
			first := nodes.at(outranked[0])
			if worst := g.rankOf(first); g.rankOf(n) < worst && (g.capacity.keepStandIns || nodes.tracker.market.outlook.open.beats(worst)) {
				n, outranked = first, outranked[1:]
			}
		}
		turns = append(turns, n)
	}
	return turns
}

// This part counts the nodes that a return or a kept stand-in depends on, so that planning
// the surge need not look at the whole group.

// mover is what a node counts for in a group whose nodes move.
type mover struct {
	stays     bool // it is up, and has no reason to leave except a return
	outranked bool // it waits for a return
	standsIn  bool // it boots or works in a surge seat, and has no notice
	blocks    bool // its surge seat cannot have another stand-in soon
	occupies  bool // no heir can take its seat, and a smaller surge does not send it away
	heir      heirState
	seat      int32
	rank      rank
}

// heirState says whether a stand-in could stay in the place of a node that leaves.
type heirState uint8

const (
	noHeir heirState = iota
	bootingHeir
	upHeir
)

// mover returns what a node counts for. n may be nil.
func (g *desiredGroup) mover(n *node, at instant) mover {
	if n == nil {
		return mover{}
	}
	if index := int(n.index); !g.uses(index) {
		if g.seat(index) < index { // the slot that it covers was given up, and has taken its surge seat along
			return mover{blocks: true, seat: n.index}
		}
		return mover{}
	}
	spare := !g.isBase(int(n.index))
	m := mover{seat: int32(g.seat(int(n.index))), rank: g.rankOf(n)}
	m.blocks = spare && (!n.hasLeft() || n.lingers() || n.isKept() || n.cleanupFailures > 0)
	if r := g.rolloutRole(n, at); !n.hasLeft() && !r.doomed && r.rank == 0 {
		m.stays, m.outranked, m.standsIn = r.up, r.outranked, spare
	}
	m.occupies = !n.hasLeft() || spare && n.growing()
	switch {
	case !spare || !g.capacity.keepStandIns || g.leaveRuleOf(n, true, at) != &noLeaveRule:
	case g.isUp(n, at):
		m.heir = upHeir
	case n.lease != "" && n.loss.state == NoLoss:
		m.heir = bootingHeir
	}
	return m
}

// movers is the sum of the movers of a group.
type movers struct {
	staying      int
	blocked      slotSet       // seats
	occupied     slotSet       // seats
	bootingSeats slotSet       // of heirs
	ranks        []rankMovers  // the worst first; none is empty
	counted      map[int]mover // by slot; only follow uses it
}

// rankMovers are the movers of one rank.
type rankMovers struct {
	rank                       rank
	outranked, standIns, heirs int
	outrankedSlots             slotSet
	upStandInSlots             slotSet
	heirSeats                  slotSet // of those that are up
}

// follow counts the mover of a slot, and reports whether it has changed.
func (m *movers) follow(index int, now mover) bool {
	was := m.counted[index]
	if was == now {
		return false
	}
	m.count(index, was, -1)
	m.count(index, now, 1)
	if m.counted == nil {
		m.counted = make(map[int]mover)
	}
	if m.counted[index] = now; now == (mover{}) {
		delete(m.counted, index)
	}
	return true
}

// count adds a mover, or with a sign of -1 takes it out.
func (m *movers) count(index int, v mover, sign int) {
	if v.stays {
		m.staying += sign
	}
	if v.blocks {
		m.blocked.flip(int(v.seat)) // so two nodes that swap seats may be counted in either order
	}
	if v.occupies {
		m.occupied.flip(int(v.seat))
	}
	if v.heir == bootingHeir {
		m.bootingSeats.flip(int(v.seat))
	}
	if !v.outranked && !v.standsIn && v.heir != upHeir {
		return
	}
	i, found := slices.BinarySearchFunc(m.ranks, v.rank, func(r rankMovers, of rank) int { return cmp.Compare(of, r.rank) })
	if !found {
		m.ranks = slices.Insert(m.ranks, i, rankMovers{rank: v.rank})
	}
	r := &m.ranks[i]
	if v.outranked {
		r.outranked += sign
		r.outrankedSlots.flip(index)
	} else if v.standsIn {
		if r.standIns += sign; v.stays {
			r.upStandInSlots.flip(index)
		}
	}
	if v.heir == upHeir {
		r.heirs += sign
		r.heirSeats.flip(int(v.seat))
	}
	if r.outranked == 0 && r.standIns == 0 && r.heirs == 0 {
		m.ranks = slices.Delete(m.ranks, i, i+1)
	}
}

// worst returns the slots of outranked nodes and of stand-ins that are up, at most limit of
// each. The worst rank comes first, and then the lowest slot.
func (m *movers) worst(limit int) (outranked, standIns []int) {
	fill := func(list []int, from slotSet) []int {
		for index := range from.differences(nil) {
			if len(list) == limit {
				break
			}
			list = append(list, index)
		}
		return list
	}
	for _, r := range m.ranks {
		outranked, standIns = fill(outranked, r.outrankedSlots), fill(standIns, r.upStandInSlots)
	}
	return outranked, standIns
}

// flip toggles the bit of a slot.
func (s *slotSet) flip(index int) {
	if missing := index/64 + 1 - len(*s); missing > 0 {
		*s = append(*s, make(slotSet, missing)...)
	}
	(*s)[index/64] ^= 1 << (index % 64)
}

// nextAbsent returns the first slot from index on that the set lacks.
func (s slotSet) nextAbsent(index int) int {
	for s.has(index) {
		index += bits.TrailingZeros64(^(s[index/64] >> (index % 64)))
	}
	return index
}

// afterAbsent returns the end of the shortest range from index on in which the set lacks
// count slots.
func (s slotSet) afterAbsent(index, count int) int {
	for count > 0 && index/64 < len(s) {
		absent := ^s[index/64] >> (index % 64)
		if found := bits.OnesCount64(absent); found < count {
			index, count = index-index%64+64, count-found
			continue
		}
		for range count - 1 {
			absent &= absent - 1
		}
		return index + bits.TrailingZeros64(absent) + 1
	}
	return index + max(count, 0)
}

// yieldBackward yields the slots of the set, the highest first. It returns false if yield has.
func (s slotSet) yieldBackward(yield func(int) bool) bool {
	for i, word := range slices.Backward(s) {
		for word != 0 {
			bit := bits.Len64(word) - 1
			if word &^= 1 << bit; !yield(i*64 + bit) {
				return false
			}
		}
	}
	return true
}

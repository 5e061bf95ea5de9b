// This file has the rules for the two options of Capacity that change how a group uses its surge. A
// group with either of them "migrates". decide_rollout.go explains the other terms.
//
// # Returns
//
// With Capacity.ReturnAfterSeconds, a node that had to take a worse alternative returns to a better
// one. Suppose that w-1 runs on-demand because spot machines were sold out. Once it has been ready
// for that long, it is "outranked". When spot machines may be tried again, withMigrations asks for a
// stand-in with a better rank. When that is up, selectForReturn selects w-1, whose slot then gets a
// new machine.
//
// # Kept stand-ins
//
// That return takes two new machines: the stand-in, and the successor in w-1. With
// Capacity.KeepStandIns, the stand-in takes over instead, and the slot that it covers stays empty.
// That is not limited to returns: a stand-in may take over whenever a regular slot becomes vacant, as
// in a rollout or after a loss.
//
// The two slots then form a pair in desiredGroup.covers, and swap their effective indexes. In a group
// of 4 where w-4 covers w-1, the rules of a rollout treat w-4 as the regular slot 1, and the empty w-1
// as the surge slot 4. So a group has its whole surge however many stand-ins it keeps. In this file,
// "index" is the real index of a slot, and "effective" is the index that it counts as.
//
// decide_switchover.go has the exceptions for a database whose stand-in is kept.

package provisioning

import (
	"cmp"
	"iter"
	"slices"

	"github.com/swactor/provisioning/internal/core/slotset"
)

// migrates reports whether the rules of this file apply to the group.
func (g *desiredGroup) migrates() bool { return g.capacity.returnAfter > 0 || g.capacity.keepStandIns }

// A migrationRole is what one node counts for in a group that migrates, in addition to its
// rolloutRole. The zero value counts for nothing.
type migrationRole struct {
	// staysUp is true if the node is up, and is neither expiring nor waiting for the allowance. An
	// outranked node counts as staying until it is selected.
	staysUp bool

	// outranked is true if the node is up and due for a return.
	outranked bool

	// standsIn is true if the node is booting or working in a surge slot, and is not leaving,
	// expiring or waiting for the allowance.
	standsIn bool

	// blocks is true if the node's surge slot cannot have a new stand-in soon, because the node
	// stays or is slow to leave.
	blocks bool

	// occupies is true if the node has not been told to leave. For a stand-in it remains true until
	// the attempt has failed or its cleanup has begun. It has two uses: nextVacancy skips the
	// occupied regular slots, and wakeMigratingSlots skips the occupied surge slots, whose nodes
	// stay whatever slotTargets.surgeSlots is, as long as keepSurge is true.
	occupies bool

	takeover       takeoverState
	effectiveIndex int32
	rank           rank
}

// A takeoverState says whether a stand-in could take over the slot of a node that is leaving.
type takeoverState uint8

const (
	noTakeover      takeoverState = iota
	takeoverBooting               // It has a machine, but is not up yet.
	takeoverUp
)

// migrationRole returns the role of n, which may be nil.
func (g *desiredGroup) migrationRole(n *node, now instant) migrationRole {
	if n == nil {
		return migrationRole{}
	}
	index := int(n.index)
	effective := g.effectiveIndex(index)
	if !g.inUse(index) {
		if effective < index {
			// n is a kept stand-in whose covered slot has been given up. Until the pair ends, no
			// slot can serve as the surge slot with this index.
			return migrationRole{blocks: true, effectiveIndex: n.index}
		}
		return migrationRole{}
	}

	inSurge := !g.isRegular(index)
	isLeaving := n.isLeaving()
	slowToLeave := n.drainInProgress() || n.isKeptForInspection() || n.cleanupFailures > 0
	role := migrationRole{
		blocks:         inSurge && (!isLeaving || slowToLeave),
		occupies:       !isLeaving && (inSurge || !n.yieldsEmptySlot()) || inSurge && n.isLive(),
		effectiveIndex: int32(effective),
		rank:           g.rankOf(n),
	}
	if inRollout := g.rolloutRole(n, now); !isLeaving && !inRollout.expiring && inRollout.priority == 0 {
		role.staysUp = inRollout.up
		role.outranked = inRollout.outranked
		role.standsIn = inSurge
	}
	if inSurge && g.capacity.keepStandIns && g.mostUrgentLeaveRule(n, true, now) == &noLeaveRule {
		switch {
		case g.isUp(n, now):
			role.takeover = takeoverUp
		case n.lease != "" && n.loss.state == NoLoss:
			role.takeover = takeoverBooting
		}
	}
	if inSurge && g.capacity.keepStandIns && n.isMemberWithoutSlot() {
		role.takeover = takeoverUp
	}
	return role
}

// migrationCounts is the sum of the migrationRoles of a group. It keeps sets of slots as well as
// numbers, so that a pass can find a free slot or the best stand-in without visiting the nodes.
type migrationCounts struct {
	stayingUp int // the number of nodes with staysUp

	// These sets hold the effective indexes of the nodes with blocks, occupies and takeoverBooting.
	blocked           slotset.Set
	occupied          slotset.Set
	bootingCandidates slotset.Set

	// ranks has an entry for each rank with a count that is not 0. The worst rank comes first.
	ranks []rankCounts

	// counted holds the role that update has last counted for each index, unless that is zero. A
	// groupView counts each node once, and leaves it nil.
	counted map[int]migrationRole
}

// rankCounts is the part of migrationCounts that is kept for each rank.
type rankCounts struct {
	rank rank

	// outranked counts the outranked nodes, and outrankedSlots holds their real indexes.
	outranked      int
	outrankedSlots slotset.Set

	// standIns counts the nodes with standsIn, and upStandInSlots holds the real indexes of those
	// that are up.
	standIns       int
	upStandInSlots slotset.Set

	// candidates counts the nodes with takeoverUp, and upCandidates holds their effective indexes.
	candidates   int
	upCandidates slotset.Set
}

// update replaces the role that is counted for the slot at index, and reports whether it differs.
func (m *migrationCounts) update(index int, role migrationRole) (changed bool) {
	previous := m.counted[index]
	if previous == role {
		return false
	}
	m.count(index, previous, -1)
	m.count(index, role, +1)
	if role == (migrationRole{}) {
		delete(m.counted, index)
		return true
	}
	if m.counted == nil {
		m.counted = make(map[int]migrationRole)
	}
	m.counted[index] = role
	return true
}

// count adds the role of the slot at index if delta is +1, and removes it if delta is -1.
//
// Both flip the slot's bits in the sets. When two nodes swap their effective indexes, one may be
// counted at its new index before the other is removed from there. Flipping gives the right result
// in either order, whereas setting and clearing would not.
func (m *migrationCounts) count(index int, role migrationRole, delta int) {
	effective := int(role.effectiveIndex)
	if role.staysUp {
		m.stayingUp += delta
	}
	if role.blocks {
		m.blocked.Flip(effective)
	}
	if role.occupies {
		m.occupied.Flip(effective)
	}
	if role.takeover == takeoverBooting {
		m.bootingCandidates.Flip(effective)
	}
	if !role.outranked && !role.standsIn && role.takeover != takeoverUp {
		return
	}

	worstFirst := func(entry rankCounts, target rank) int { return cmp.Compare(target, entry.rank) }
	i, found := slices.BinarySearchFunc(m.ranks, role.rank, worstFirst)
	if !found {
		m.ranks = slices.Insert(m.ranks, i, rankCounts{rank: role.rank})
	}
	counts := &m.ranks[i]
	if role.outranked {
		counts.outranked += delta
		counts.outrankedSlots.Flip(index)
	} else if role.standsIn {
		counts.standIns += delta
		if role.staysUp {
			counts.upStandInSlots.Flip(index)
		}
	}
	if role.takeover == takeoverUp {
		counts.candidates += delta
		counts.upCandidates.Flip(effective)
	}
	if counts.outranked == 0 && counts.standIns == 0 && counts.candidates == 0 {
		m.ranks = slices.Delete(m.ranks, i, i+1)
	}
}

// worstRanked returns the indexes of the outranked nodes and of the stand-ins that are up, at most
// limit of each. The worst rank comes first, and within a rank the lowest index.
func (m *migrationCounts) worstRanked(limit int) (outranked, standIns []int) {
	fill := func(list []int, from slotset.Set) []int {
		for index := range from.All() {
			if len(list) == limit {
				break
			}
			list = append(list, index)
		}
		return list
	}
	for _, counts := range m.ranks {
		outranked = fill(outranked, counts.outrankedSlots)
		standIns = fill(standIns, counts.upStandInSlots)
	}
	return outranked, standIns
}

// returnShare is the largest part of a group that returns at a time. It is 25%, rounded up.
const returnShare = percentBase + 25

// outrankedText is the reason that events and explanations give for a return.
const outrankedText = "a better alternative has machines again"

// returnTargets is the part of slotTargets that is about returns.
type returnTargets struct {
	// slots is how many of slotTargets.surgeSlots are for returns. They are the highest ones.
	slots int

	// worstRank is the worst rank among the outranked nodes. The slots for returns take only
	// alternatives with a better rank.
	worstRank rank
}

// rankOf returns the rank that the desired list gives to the spec of n, or noRank if it has no such
// alternative.
func (g *desiredGroup) rankOf(n *node) rank {
	if a := g.template.find(&n.template.digest); a != nil {
		return a.rank()
	}
	return noRank
}

// hasRankBelow reports whether the desired list has an alternative with a worse rank than that of n.
func (g *desiredGroup) hasRankBelow(n *node) bool {
	if !g.template.isList() {
		return false
	}
	own := g.rankOf(n)
	return slices.ContainsFunc(g.template.alternatives, func(a alternative) bool { return a.rank() > own })
}

// ranksAbove reports whether a is not nil and has a better rank than r.
func (a *alternative) ranksAbove(r rank) bool { return a != nil && a.rank() < r }

// outrankedAt returns from when n may return to a better rank, or 0 if it has no reason to.
func (g *desiredGroup) outrankedAt(n *node) instant {
	if g.capacity.returnAfter == 0 || !n.ready || !g.isRegular(int(n.index)) {
		return 0
	}
	if current := g.rankOf(n); current == noRank || !g.template.best().ranksAbove(current) {
		return 0
	}
	return n.readyAt.Plus(g.capacity.returnAfter)
}

// allowsReturns reports whether returns may go on. They wait during a halt and while a rollout needs
// the surge.
func (t *slotTargets) allowsReturns(counts *roleCounts) bool {
	return !t.isHalted() && t.repairSpec == nil && counts.outdated == 0
}

// withMigrations adapts the result of baseTargets to a group that migrates. It adds surge slots for
// returns, after those that the group needs anyway.
//
// In such a group the stand-ins can be scattered over the surge, because any of them may be kept or
// given back. So surgeSlots is not the number of stand-ins here. It reaches just far enough to include
// a free slot for each stand-in that is still missing, and keepSurge holds those that exist.
func (d *rolloutDecision) withMigrations(targets slotTargets, nodes *nodeGroup, options returnOptions) slotTargets {
	want := &d.want
	if !want.migrates() || targets.isHalted() {
		return targets
	}
	if !targets.keepSurge && d.roles.outranked == 0 && nodes.end() <= want.surgeStart() {
		return targets // No stand-in is needed, and there is none.
	}

	var returning int
	var worstRank rank
	if targets.allowsReturns(&d.roles) {
		returning, worstRank = d.possibleReturns(options)
	}
	if returning > 0 {
		targets.keepSurge = true
	}

	// A stand-in is of use while a regular slot is not up, or if it could relieve a worse node.
	missing := targets.surgeSlots
	for _, counts := range d.migrations.ranks {
		missing -= counts.standIns
		if counts.standIns > 0 && (d.roles.updatedRegularUp < want.size || counts.rank < worstRank) {
			targets.keepSurge = true
		}
	}

	targets.surgeSlots = d.surgeSlotsFor(missing + returning)
	if forReturns := targets.surgeSlots - d.surgeSlotsFor(missing); forReturns > 0 {
		targets.returns = returnTargets{slots: forReturns, worstRank: worstRank}
	}
	return targets
}

// possibleReturns returns how many outranked nodes could get a better machine now, up to returnShare
// of the group. It also returns the worst rank among all outranked nodes, or 0 if there are none.
func (d *rolloutDecision) possibleReturns(options returnOptions) (count int, worstRank rank) {
	for _, counts := range d.migrations.ranks {
		if counts.outranked > 0 {
			worstRank = max(worstRank, counts.rank)
		}
		if options.affordable.ranksAbove(counts.rank) {
			count += counts.outranked
		}
	}
	return min(count, returnShare.of(d.want.size, roundUp)), worstRank
}

// surgeSlotsFor returns the value of slotTargets.surgeSlots that makes room for a number of new
// stand-ins, as far as the surge allows. If the surge begins at 10 and the slots 10 and 12 are blocked,
// two new stand-ins need 4 slots, and get 11 and 13.
func (d *rolloutDecision) surgeSlotsFor(newStandIns int) int {
	start := d.want.surgeStart()
	return min(d.migrations.blocked.AfterAbsent(start, newStandIns)-start, d.want.surge())
}

// selectForReturn returns the nodes that may leave because more are up than the group needs. If 12
// nodes of a group of 10 have staysUp, it selects at most 2. So a return never takes the group
// below its size, whatever MaxUnavailable would allow (C6).
//
// It goes through the stand-ins that are up, from the worst rank on. If a stand-in can relieve the
// worst outranked node, that node is selected. Otherwise the stand-in itself is, because it is of no
// use and would block the surge.
func (d *rolloutDecision) selectForReturn(nodes *nodeGroup, options returnOptions) []*node {
	want := &d.want
	if !want.migrates() || !d.targets.allowsReturns(&d.roles) {
		return nil
	}
	surplus := d.migrations.stayingUp - want.size
	if surplus <= 0 || d.roles.up <= want.size {
		return nil
	}
	var selected []*node
	outranked, standIns := d.migrations.worstRanked(surplus)
	for _, index := range standIns {
		standIn := nodes.at(index)
		if len(outranked) > 0 && want.canRelieve(standIn, nodes.at(outranked[0]), options) {
			selected = append(selected, nodes.at(outranked[0]))
			outranked = outranked[1:]
		} else {
			selected = append(selected, standIn)
		}
	}
	return selected
}

// canRelieve reports whether the group gains by letting the outranked node n leave now that standIn
// is up. The stand-in has to have a better rank. Unless it can be kept, the slot of n will need
// another machine, so a better alternative has to be open as well.
func (g *desiredGroup) canRelieve(standIn, n *node, options returnOptions) bool {
	current := g.rankOf(n)
	return g.rankOf(standIn) < current && (g.capacity.keepStandIns || options.open.ranksAbove(current))
}

// effectiveIndex returns the index that a slot counts as. That is its own, unless it is in a pair.
// The function is its own inverse, so it also returns the real index for an effective one.
func (g *desiredGroup) effectiveIndex(index int) int {
	if g.covers == nil { // This is the usual case.
		return index
	}
	return g.covers.Partner(index)
}

// effectiveIndexes returns the effective indexes of some slots. Both lists are in ascending order,
// and the result may be indexes itself.
func (g *desiredGroup) effectiveIndexes(indexes []int32) []int32 {
	if g.covers == nil {
		return indexes
	}
	var effective []int32
	for _, index := range indexes {
		effective = append(effective, int32(g.effectiveIndex(int(index))))
	}
	slices.Sort(effective)
	return effective
}

// validCovers returns those of the pairs that still hold under g. None does without KeepStandIns. If
// the group has grown to include the slot of a stand-in, that node is needed in its own slot, and no
// longer covers another.
func (g *desiredGroup) validCovers(pairs *slotset.Pairs) *slotset.Pairs {
	if pairs == nil || !g.capacity.keepStandIns {
		return nil
	}
	valid := pairs
	for index := range pairs.All() {
		isStandIn := pairs.Partner(index) < index
		if isStandIn && g.inShape(index) {
			valid = valid.Unpair(index)
		}
	}
	return valid
}

// coversAfterTakeovers returns the pairs after stand-ins have taken over the vacant regular slots.
// The lowest vacancy gets the best candidate.
func (d *rolloutDecision) coversAfterTakeovers(nodes *nodeGroup) *slotset.Pairs {
	want := &d.want
	pairs := want.covers
	vacancy := -1
	for candidate := range d.takeoverCandidates(&nodes.rolloutState) {
		vacancy = d.nextVacancy(vacancy+1, nodes)
		if vacancy >= want.count || d.keepsSlotFrom(candidate, nodes.at(want.effectiveIndex(vacancy))) {
			break
		}
		pairs = takeOver(pairs, want.effectiveIndex(vacancy), want.effectiveIndex(candidate))
	}
	return pairs
}

// takeoverCandidates yields the effective indexes of the stand-ins that may be kept, of which there
// are none during a halt. Those that are up come first, from the best rank to the worst, and within
// a rank from the highest effective index down.
//
// A stand-in that is still booting may be kept only outside a rollout. During one, it may have a spec
// that does not work, and the vacant slot should be repaired with one that does.
func (d *rolloutDecision) takeoverCandidates(state *rolloutState) iter.Seq[int] {
	return func(yield func(int) bool) {
		if state.haltedAfter > 0 {
			return
		}
		for _, counts := range slices.Backward(d.migrations.ranks) {
			if counts.candidates > 0 && !counts.upCandidates.YieldBackward(yield) {
				return
			}
		}
		if state.finished && state.continuesWith(d.want.template) {
			d.migrations.bootingCandidates.YieldBackward(yield)
		}
	}
}

// nextVacancy returns the lowest effective index at or above from that a stand-in may take over. If
// there is none, the result is not below the count.
func (d *rolloutDecision) nextVacancy(from int, nodes *nodeGroup) int {
	want, occupied := &d.want, d.migrations.occupied
	effective := occupied.NextAbsent(from)
	for effective < want.count {
		if want.inShape(effective) && canVacate(nodes.at(want.effectiveIndex(effective))) {
			break
		}
		effective = occupied.NextAbsent(effective + 1)
	}
	return effective
}

// canVacate reports whether the slot of n needs a new machine, and may be left empty instead. n is nil
// if it is empty already. A slot may not be vacated while the brake is waiting to see how its next
// attempt goes, or while Health.MaxUnreplaced is waiting for a successor in it.
func canVacate(n *node) bool {
	if n == nil || n.yieldsEmptySlot() {
		return true
	}
	tracker := &n.group.tracker
	awaitsSuccessor := n.unreplaced && !tracker.terms.Sized
	return n.isLeaving() && !tracker.brake.isReplacing(n) && !awaitsSuccessor
}

// takeOver returns the pairs after the node in the slot standIn has taken the place of the node in
// the slot leaver. Both are real indexes, and either slot may be in a pair already.
//
// Take a group of 4. If w-4 takes over from w-1, they become a pair, and the next stand-in boots in
// w-1. If that one takes over from w-4, the pair simply ends. If it takes over from w-2 instead, it
// stays as the regular node of w-1, and w-4 covers w-2 from then on.
func takeOver(pairs *slotset.Pairs, leaver, standIn int) *slotset.Pairs {
	vacancy := pairs.Partner(leaver)
	pairs = pairs.Unpair(leaver)
	if vacancy == standIn {
		return pairs
	}
	surgeSlot := pairs.Partner(standIn)
	return pairs.Unpair(standIn).Pair(surgeSlot, vacancy)
}

// isPairObsolete reports whether the slot at index is in one of the pairs, and that pair has lost its
// purpose. That is so if the slot of its stand-in is empty, or if the stand-in is leaving and the
// covered slot is free to take the successor.
func (g *desiredGroup) isPairObsolete(pairs *slotset.Pairs, index int, nodes *nodeGroup) bool {
	partner := pairs.Partner(index)
	if partner == index {
		return false
	}
	covered := min(index, partner)
	standIn := nodes.at(max(index, partner))
	return standIn == nil || standIn.isLeaving() && !standIn.isMemberWithoutSlot() && g.inShape(covered) && nodes.at(covered) == nil
}

// withoutObsoletePairs returns pairs without the obsolete pairs that contain one of indexes. A pair
// cannot end before its stand-in's slot can be vacated, and the indexes of such pairs are returned
// as postponed. That slice overwrites indexes.
func (g *desiredGroup) withoutObsoletePairs(pairs *slotset.Pairs, indexes []int, nodes *nodeGroup) (remaining *slotset.Pairs, postponed []int) {
	slices.Sort(indexes)
	postponed = indexes[:0]
	for _, index := range slices.Compact(indexes) {
		if !g.isPairObsolete(pairs, index, nodes) {
			continue
		}
		standIn := nodes.at(max(index, pairs.Partner(index)))
		if canVacate(standIn) {
			pairs = pairs.Unpair(index)
		} else {
			postponed = append(postponed, index)
		}
	}
	return pairs, postponed
}

// A Cover has the indices of a desired slot and of the stand-in that works in its place; see
// [Capacity.KeepStandIns].
type Cover struct {
	Slot    int `json:"slot"`
	StandIn int `json:"standIn"`
}

// This fails to compile if slotset.Pairs has no room for some valid index.
const _ = uint(slotset.Limit - maxIndex)

// exportCovers returns the pairs in the order of their covered slots. The stand-in is the slot with
// the higher index.
func exportCovers(pairs *slotset.Pairs) []Cover {
	var covers []Cover
	for index := range pairs.All() {
		if partner := pairs.Partner(index); partner > index {
			covers = append(covers, Cover{Slot: index, StandIn: partner})
		}
	}
	return covers
}

// importCovers is the inverse of exportCovers. It returns false if an index is out of range or occurs
// twice, or if a stand-in is not above its slot.
func importCovers(covers []Cover) (pairs *slotset.Pairs, ok bool) {
	for _, c := range covers {
		inRange := 0 <= c.Slot && c.Slot < c.StandIn && c.StandIn < maxIndex
		if !inRange || pairs.Partner(c.Slot) != c.Slot || pairs.Partner(c.StandIn) != c.StandIn {
			return nil, false
		}
		pairs = pairs.Pair(c.Slot, c.StandIn)
	}
	return pairs, true
}

// This file chooses the alternative for a new attempt. A slot makes a capacityRequest, an
// alternativeChooser picks one of the group's alternatives for it, and the node keeps the result as
// its placement. Decide and the pass both do it this way, so there is one implementation of ranks,
// Spread, Together and the spending cap.

package provisioning

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/core/availability"
	"github.com/swactor/provisioning/internal/core/spend"
)

// A placement is the alternative that an attempt has got, and its hourly price. It is stored with
// the node. The zero value means that the attempt has neither, which is the usual case in a group
// without alternatives.
type placement struct {
	name  string // Alternative.Name
	price money

	// reported is true if price is what the backend reported for the machine, rather than the
	// estimate in Alternative.PricePerHour.
	reported bool
}

// placed returns the placement of the node, which may be the zero value.
func (f *coldFields) placed() placement {
	if f.placement == nil {
		return placement{}
	}
	return *f.placement
}

// setPlacement sets the placement of the node. The zero value is kept as nil, so that nodes without
// a placement need no memory for one.
func (f *coldFields) setPlacement(p placement) {
	f.placement = nil
	if p != (placement{}) {
		f.placement = new(p)
	}
}

// placementUnder returns the placement that n should have, given the desired template of its group.
//
// A user may rename or reprice an alternative without replacing its nodes (C3), so the name and
// price are looked up again by the node's spec. There are two exceptions. A price that the backend
// has reported is never replaced by an estimate, and an outdated node keeps the placement that it
// has.
func (n *node) placementUnder(desired *template) placement {
	current := n.placed()
	if !n.matchesSpec(desired) {
		return current
	}
	var updated placement
	if a := desired.find(&n.template.digest); a != nil {
		updated.name = a.Name
		updated.price = moneyOf(a.PricePerHour)
	}
	if current.reported {
		updated.price = current.price
		updated.reported = true
	}
	return updated
}

// restartOn begins the next attempt of the slot, with the spec and the placement chosen for it.
func (n *node) restartOn(spec *template, p placement, attempt NodeAttemptID) {
	sameTarget := n.matchesSpec(n.want())
	n.restart(spec, attempt)
	n.setPlacement(p)
	if !sameTarget {
		n.refusedByAlternative = false // The refusal was of a spec that the slot no longer wants.
	}
}

// priceUnder returns what a new attempt in a costs, given the desired template of its group. capped
// says whether the cluster has a spending cap.
//
// Usually a is one of the desired alternatives, and this is simply its price. But during a rollout
// a may belong to the group's fallback. If the desired list has the same spec, its price is the
// more recent one and is used. A fallback from before the cap was set may have no price at all. It
// would then be exempt from the cap, so it is charged as much as the most expensive desired
// alternative.
func (a *alternative) priceUnder(desired *template, capped bool) money {
	price := a.PricePerHour
	if current := desired.find(&a.template.digest); current != nil {
		price = current.PricePerHour
	}
	if price == 0 && capped && desired.isList() {
		for i := range desired.alternatives {
			price = max(price, desired.alternatives[i].PricePerHour)
		}
	}
	return moneyOf(price)
}

// A groupUsage adds up the placements of a group's attempts. An attempt counts from the moment it
// begins until it is marked as destroyed.
//
// Everything in it follows from the nodes. A pass updates it whenever a node changes (see
// cluster.countPlacement), and Decide computes it with usageOf.
type groupUsage struct {
	// spend is the sum of the prices.
	spend money

	// bySpec counts the attempts by the digest of their spec, for Capacity.Spread.
	bySpec counter[[sha256.Size]byte]

	// byName counts the attempts by the name of their alternative, for Capacity.Together. A new
	// image changes the spec of "zone-a" but not its name, so going by name keeps a group in its
	// zone during a rollout.
	byName counter[string]

	// addressedByName is like byName, but counts only the attempts whose machine has an address.
	// Only a pass fills it in. See alternativeChooser.isVacating.
	addressedByName counter[string]
}

// usageOf computes the usage of a group from its nodes, with the names and prices that they have
// under the desired template.
func usageOf(nodes *nodeGroup, desired *template) groupUsage {
	var usage groupUsage
	for n := range nodes.between(0, nodes.end()) {
		if n.stage != StageDestroyed {
			usage.add(n.template, n.placementUnder(desired), +1)
		}
	}
	return usage
}

// spendOf returns usageOf(nodes, desired).spend, without building the counters.
func spendOf(nodes *nodeGroup, desired *template) money {
	var sum money
	for n := range nodes.between(0, nodes.end()) {
		if n.stage != StageDestroyed {
			sum += n.placementUnder(desired).price
		}
	}
	return sum
}

// add adds an attempt to the sums if delta is +1, and removes it if delta is -1.
func (u *groupUsage) add(spec *template, p placement, delta int) {
	u.spend += money(delta) * p.price
	u.bySpec.add(spec.digest, delta)
	if p.name != "" {
		u.byName.add(p.name, delta)
	}
}

// addNode is like add for the attempt of n, which has a placement. It also updates addressedByName.
func (u *groupUsage) addNode(n *node, delta int) {
	u.add(n.template, *n.placement, delta)
	if n.endpoint != nil && n.placement.name != "" {
		u.addressedByName.add(n.placement.name, delta)
	}
}

// A counter counts occurrences by key. It has no entries that are 0, and the nil counter is ready
// to use.
type counter[K comparable] map[K]int

func (c *counter[K]) add(key K, delta int) {
	if *c == nil {
		*c = make(counter[K])
	}
	count := (*c)[key] + delta
	if count == 0 {
		delete(*c, key)
	} else {
		(*c)[key] = count
	}
}

// A capacityRequest is what a slot asks for when it needs a new attempt.
type capacityRequest struct {
	// spec is the template that the slot is to have. It is usually the group's list of
	// alternatives, but during a rollout it can be the fallback.
	spec *template

	// betterThan restricts the choice to ranks that are better than this one. It is noRank, which
	// restricts nothing, unless the request is for a return.
	betterThan rank
}

// isReturn reports whether the request is for the stand-in of a return. A return moves a working
// node to a better rank, for example from on-demand back to spot machines (see
// Capacity.ReturnAfterSeconds). Unlike a repair, it is never urgent.
func (r capacityRequest) isReturn() bool { return r.betterThan != noRank }

// options returns the alternatives to choose from. A spec that is not a list is treated as one
// alternative that has no name and no price.
func (r capacityRequest) options() []alternative {
	if r.spec.isList() {
		return r.spec.alternatives
	}
	return []alternative{{template: r.spec}}
}

// capacityRequest returns the request of the slot at index, which is to have spec. The last
// targets.returns.slots of the surge slots in use are for returns.
func (g *desiredGroup) capacityRequest(targets *slotTargets, index int, spec *template) capacityRequest {
	firstReturnSlot := g.surgeStart() + targets.surgeSlots - targets.returns.slots
	if targets.returns.slots > 0 && g.effectiveIndex(index) >= firstReturnSlot {
		return capacityRequest{spec: spec, betterThan: targets.returns.worstRank}
	}
	return capacityRequest{spec: spec, betterThan: noRank}
}

// A waitlistEntry says what one group is waiting for. It is kept in the groupTracker, but only the
// capacityWaitlist in pass_placement.go changes it.
type waitlistEntry struct {
	// listed is true while the group is in capacityWaitlist.groups.
	listed bool

	// unmet holds the requests for which slots of the group are waiting. Each appears once, however
	// many slots have made it.
	unmet []capacityRequest

	// returnOptions says where nodes could return to, as of the last review. It is the zero value
	// if no node was due for a return then.
	returnOptions returnOptions
}

// An alternativeChooser chooses alternatives for the new attempts of one group at one moment. It
// changes nothing: a caller that acts on a choice has to add the attempt to the usage and the
// budget itself.
type alternativeChooser struct {
	group  *desiredGroup
	usage  *groupUsage
	budget *spend.Budget
	now    instant

	// The remaining fields are things that a running driver knows, but that a ClusterState does not
	// show. Decide leaves them zero, which means that every alternative is open and every provider
	// has been listed. Its budget has no reservation either.

	availability      availability.Table
	sized             bool        // whether the terms of the group say Sized
	unlisted          []providers // see machineInventory.unlisted
	firstListDeadline instant     // see machineInventory.firstListDeadline
}

// choose returns the best alternative for req, or nil if the slot has to wait.
//
// Take a group with "spot" at rank 0 and "on-demand" at rank 1, and a cap with room for either:
//
//   - While "spot" is open, choose returns "spot".
//   - After a refusal has closed "spot", it returns "on-demand" until the backoff is over.
//   - Then it returns "spot" again, although that is still closed. The attempt becomes the probe.
//   - For up to 30 seconds of the probe it returns nil, because a slot that waits for the answer
//     may be spared the more expensive machine. If the probe takes longer, it returns "on-demand".
//   - If the probe has not ended after 3 minutes, it returns "spot" for another probe.
//
// It also returns nil if the cap has no room for any alternative that may be tried.
func (ch *alternativeChooser) choose(req capacityRequest) *alternative {
	// Just after a start, a provider that has not been listed yet is probably only slow. Wait for
	// it, rather than fill the group with the other providers.
	if ch.firstListDeadline.Ahead(ch.now) && anyCovers(ch.unlisted, req.spec) {
		return nil
	}

	options := req.options()
	allowed := func(a *alternative) bool { return ch.allows(req, a) }
	best, waitForProbe := ch.best(options, allowed, ch.compare, availability.MaxClosure)
	if best == nil && !req.isReturn() {
		best, waitForProbe = ch.best(options, allowed, ch.compare, availability.StarvedClosure)
	}
	if waitForProbe {
		return nil
	}
	return best
}

// chooseForSlot is like choose, but also avoids last resorts, and takes into account what has gone
// wrong since the slot stopped being ready at downSince. It must be called only if choose has a
// result.
//
// Going by rank alone can trap a slot. Suppose that "spot-a" and "spot-b" have rank 0, and that in
// both of them a boot times out after 30 minutes. The backoff of a closed alternative is at most 12
// minutes, so by the time the slot has failed in one, the other is ready for a probe again. The slot
// would alternate between the two for ever, and never try "on-demand" at rank 1 (C5). chooseForSlot
// therefore prefers the alternative with the lowest availability.State.Penalty, whatever its rank.
func (ch *alternativeChooser) chooseForSlot(req capacityRequest, downSince instant) *alternative {
	penalty := func(a *alternative) instant {
		return ch.stateOf(a).Penalty(downSince, ch.now)
	}
	best := ch.choose(req)
	options := req.options()
	for i := range options {
		a := &options[i]
		if !ch.allows(req, a) || ch.stateOf(a).NextTryAt(availability.MaxClosure).Ahead(ch.now) {
			continue
		}
		if penalty(a) < penalty(best) || penalty(a) == penalty(best) && ch.compare(a, best) < 0 {
			best = a
		}
	}
	return best
}

// priceToReserve returns the price of the machine that the group is waiting for, given its unmet
// requests. It returns false if a spend.Reservation would only hold up the other groups for
// nothing: if the group is waiting for no machine, or only for a return, or if it could not get a
// machine even with the money, as when all its alternatives are sold out.
func (ch *alternativeChooser) priceToReserve(unmet []capacityRequest) (money, bool) {
	i := slices.IndexFunc(unmet, func(req capacityRequest) bool { return !req.isReturn() })
	if i < 0 {
		return 0, false
	}
	wanted := ch.chooseIgnoringCap(unmet[i])
	if wanted == nil {
		return 0, false
	}
	return ch.price(wanted), true
}

// chooseIgnoringCap returns an alternative of the best rank that req, which must not be for a
// return, could get if money were no object. It returns nil if the slot would have to wait anyway,
// for example because everything is sold out. Unlike choose, it does not shorten any backoff to
// availability.StarvedClosure.
func (ch *alternativeChooser) chooseIgnoringCap(req capacityRequest) *alternative {
	usable := func(a *alternative) bool { return ch.isUsable(req, a) }
	best, waitForProbe := ch.best(req.options(), usable, ch.compareIgnoringSpread, availability.MaxClosure)
	if waitForProbe {
		return nil
	}
	return best
}

// returnOptions says where the nodes of a group could return to. Each field is nil if there is no
// such alternative.
type returnOptions struct {
	// open is the best alternative that may be tried now, whatever it costs.
	open *alternative

	// affordable is the one that the stand-in of a return would actually get. A return begins only
	// if this has a better rank than the node that is to move.
	affordable *alternative
}

// returnOptions returns the options of a group whose desired template is a list.
func (ch *alternativeChooser) returnOptions() returnOptions {
	list := ch.group.template
	listed := func(a *alternative) bool { return !ch.awaitsFirstList(a) }
	open, _ := ch.best(list.alternatives, listed, ch.compareIgnoringSpread, availability.MaxClosure)

	// noRank-1 is the worst rank that a node can have, so this asks for any return.
	anyReturn := capacityRequest{spec: list, betterThan: noRank - 1}
	return returnOptions{open: open, affordable: ch.choose(anyReturn)}
}

// nextChange returns the first future time at which the choices may be different merely because
// time has passed, or 0 if there is none.
func (ch *alternativeChooser) nextChange() instant {
	return firstAhead(ch.now, ch.availability.NextChange(ch.now), ch.firstListDeadline, ch.budget.NextChange())
}

// best returns the alternative that sorts first by compare, among the options that are allowed and
// may be tried now. Of two that compare equal, it takes the earlier in the list. closureLimit is
// passed to availability.State.NextTryAt.
//
// waitForProbe is true if there is a result, but an allowed alternative of a better rank is being
// probed and its answer is worth waiting for.
func (ch *alternativeChooser) best(
	options []alternative,
	allowed func(*alternative) bool,
	compare func(a, b *alternative) int,
	closureLimit time.Duration,
) (best *alternative, waitForProbe bool) {
	bestProbedRank := noRank
	for i := range options {
		a := &options[i]
		if !allowed(a) {
			continue
		}
		state := ch.stateOf(a)
		if state.ProbeWaitEndsAt().Ahead(ch.now) {
			bestProbedRank = min(bestProbedRank, a.rank())
			continue
		}
		if state.NextTryAt(closureLimit).Ahead(ch.now) {
			continue
		}
		if best == nil || compare(a, best) < 0 {
			best = a
		}
	}
	return best, best != nil && bestProbedRank < best.rank()
}

// compare orders alternatives from most to least preferred: by rank, then by their number of
// machines if the group has Capacity.Spread, and then by how long ago they were last closed.
func (ch *alternativeChooser) compare(a, b *alternative) int {
	if ch.group.capacity.spread && a.Rank == b.Rank {
		machinesInA := ch.usage.bySpec[a.template.digest]
		machinesInB := ch.usage.bySpec[b.template.digest]
		if machinesInA != machinesInB {
			return cmp.Compare(machinesInA, machinesInB)
		}
	}
	return ch.compareIgnoringSpread(a, b)
}

// compareIgnoringSpread is compare without the number of machines.
func (ch *alternativeChooser) compareIgnoringSpread(a, b *alternative) int {
	if a.Rank != b.Rank {
		return cmp.Compare(a.Rank, b.Rank)
	}
	return cmp.Compare(ch.stateOf(a).LastClosedAt(), ch.stateOf(b).LastClosedAt())
}

// allows reports whether req could have a, provided that a may be tried now.
func (ch *alternativeChooser) allows(req capacityRequest, a *alternative) bool {
	if req.isReturn() && ch.stateOf(a).IsLastResort(ch.now) {
		// The create would probably hang, and would occupy a surge slot meanwhile.
		return false
	}
	return a.ranksAbove(req.betterThan) && ch.canAfford(a) && ch.isUsable(req, a)
}

// isUsable checks the conditions of allows that have nothing to do with rank or money.
func (ch *alternativeChooser) isUsable(req capacityRequest, a *alternative) bool {
	return !ch.awaitsFirstList(a) && !ch.wouldSplitGroup(req, a) && !ch.isVacating(req, a)
}

// stateOf returns the availability of a.
func (ch *alternativeChooser) stateOf(a *alternative) *availability.State {
	return ch.availability.Get(&a.template.digest)
}

// placementIn returns the placement that a new attempt in a gets.
func (ch *alternativeChooser) placementIn(a *alternative) placement {
	return placement{name: a.Name, price: ch.price(a)}
}

// price returns what a new attempt in a costs.
func (ch *alternativeChooser) price(a *alternative) money {
	return a.priceUnder(ch.group.template, ch.budget.IsCapped())
}

// canAfford reports whether the cap has room for a new attempt in a.
func (ch *alternativeChooser) canAfford(a *alternative) bool {
	if !ch.budget.IsCapped() {
		return true
	}
	group := spend.Spender{Group: string(ch.group.id), Sized: ch.sized, Committed: ch.usage.spend}
	return ch.budget.CanAfford(group, ch.price(a))
}

// awaitsFirstList reports whether the machines at the provider of a have yet to be listed for the
// first time since the process started.
func (ch *alternativeChooser) awaitsFirstList(a *alternative) bool {
	return anyCovers(ch.unlisted, a.template)
}

// wouldSplitGroup reports whether Capacity.Together rules out a, because the group has no attempt
// there and has one in another of the options (C8).
//
// Attempts in an alternative that is no longer among the options do not count. Otherwise the
// machines of a removed alternative could never be replaced.
func (ch *alternativeChooser) wouldSplitGroup(req capacityRequest, a *alternative) bool {
	if !ch.group.capacity.together || ch.usage.byName[a.Name] > 0 {
		return false
	}
	return slices.ContainsFunc(req.options(), func(other alternative) bool {
		return ch.usage.byName[other.Name] > 0
	})
}

// isVacating reports whether a group with Capacity.Together is trying to get out of a: the
// alternative is closed, and none of the group's attempts there has a machine with an address. No
// new attempt may begin in a until those attempts have ended. After that, the group is free to
// choose any alternative.
//
// Without this rule, a provider that is slow to refuse could tie the group to a sold-out zone for
// ever:
//
//  1. The create of w-0 is refused, while the create of w-1 is still in flight.
//  2. Because of w-1, w-0 may not go elsewhere. A minute later it probes the zone.
//  3. The create of w-1 is refused while that probe is in flight. Now w-1 may not go elsewhere
//     because of w-0, and so on.
func (ch *alternativeChooser) isVacating(req capacityRequest, a *alternative) bool {
	if !ch.group.capacity.together || len(req.options()) < 2 {
		return false
	}
	return ch.stateOf(a).IsClosed() &&
		ch.usage.byName[a.Name] > 0 &&
		ch.usage.addressedByName[a.Name] == 0
}

// This file chooses the alternative of an attempt, from what its group has learned about the
// alternatives. pass_capacity.go does the learning, and keeps a running cluster within its spending cap.

package provisioning

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"
)

const (
	firstClosed   = 3 * time.Minute // doubles with each refused probe
	longestClosed = 12 * time.Minute
	starvedClosed = time.Minute      // for a slot that finds all alternatives closed
	answerTime    = 30 * time.Second // how long slots wait for a probe or a list before they do without
	throttledTime = 4 * time.Minute  // of throttled creates, after which an alternative is a last resort
	maxStrikes    = 3                // failures in a row that close an alternative, whatever their cause
)

// placement is what a node stores about its alternative and its price.
type placement struct {
	name     string
	price    money
	reported bool // the price is from the backend
}

// placed returns the placement of the node, which may be zero.
func (f *facts) placed() placement {
	if f.placement == nil {
		return placement{}
	}
	return *f.placement
}

func (f *facts) setPlacement(p placement) {
	if f.placement = nil; p != (placement{}) {
		f.placement = new(p)
	}
}

// placementUnder returns the placement of a node once a template is desired. That may rename or
// reprice its alternative.
func (n *node) placementUnder(want *template) placement {
	p, old := placement{}, n.placed()
	if !n.fits(want) {
		return old
	}
	if a := want.find(&n.template.digest); a != nil {
		p = placement{name: a.Name, price: moneyOf(a.PricePerHour)}
	}
	if old.reported {
		p.price, p.reported = old.price, true
	}
	return p
}

// priceUnder returns the price of an alternative while a template is desired. Under a cap, a
// fallback without one counts as much as the dearest that is desired.
func (a *alternative) priceUnder(desired *template, capped bool) money {
	price := cmp.Or(desired.find(&a.template.digest), a).PricePerHour
	if price == 0 && capped && desired.isList() {
		for i := range desired.alternatives {
			price = max(price, desired.alternatives[i].PricePerHour)
		}
	}
	return moneyOf(price)
}

// supply is what a group has learned about one spec. It is not stored.
type supply struct {
	machines int // attempts from their choice until they are destroyed

	troubleAt instant
	closedFor time.Duration // from then; 0 if it is open. After that time it takes one probe.
	notBefore instant       // see RetryAfter
	why       failure
	newsFrom  NodeAttemptID // earlier attempts were chosen before the trouble, so their answers are no news

	probe    NodeAttemptID // 0 if none is under way
	probedAt instant

	refusals, failures int // creates and attempts in a row that failed for another cause than capacity

	doubts      int     // Ambiguous creates in a row
	throttledAt instant // the first of the throttled creates in a row, or 0
	silentUntil instant // until then it is a last resort, because an attempt that gets no answer cannot move on (C2)
}

// setback is 0 unless a slot that is down since then should try others first. The older a
// setback is, the lower. A slot without a node has a downSince of 0.
func (s *supply) setback(downSince, at instant) instant {
	switch {
	case s.silentUntil.ahead(at):
		return s.silentUntil
	case s.closedFor > 0 && s.why.cause != Interrupted && downSince.due(s.troubleAt):
		return s.troubleAt
	}
	return 0
}

// opensAt returns when an attempt may begin if nothing stays closed for more than longest,
// or 0 if the alternative is open. A probe without an answer blocks it for a limited time.
func (s *supply) opensAt(longest time.Duration) instant {
	switch {
	case s.closedFor == 0:
		return 0
	case s.probe != 0:
		return s.probedAt.plus(min(firstClosed, longest))
	}
	return max(s.troubleAt.plus(min(s.closedFor, longest)), s.notBefore)
}

// awaitedUntil returns until when slots wait for the probe instead of taking a worse rank, or 0.
func (s *supply) awaitedUntil() instant {
	if s.probe == 0 {
		return 0
	}
	return s.probedAt.plus(answerTime)
}

// supplies has the supply of each spec by its digest.
type supplies map[[sha256.Size]byte]*supply

// untried is read-only.
var untried supply

func (all supplies) of(t *template) *supply { return cmp.Or(all[t.digest], &untried) }

// edit is like of, for writing.
func (all *supplies) edit(t *template) *supply {
	if *all == nil {
		*all = make(supplies)
	}
	if (*all)[t.digest] == nil {
		(*all)[t.digest] = new(supply)
	}
	return (*all)[t.digest]
}

// changesAt returns when time alone may change a choice, or 0.
func (all supplies) changesAt(at instant) (first instant) {
	for _, s := range all {
		first = firstAhead(at, first, s.opensAt(longestClosed), s.opensAt(starvedClosed), s.awaitedUntil(), s.silentUntil)
	}
	return first
}

// choose returns the best of the allowed alternatives that may be tried, or nil. Others
// may have to wait for a probe of a better one.
func (all supplies) choose(list []alternative, allowed func(*alternative) bool, spread bool, longest time.Duration, at instant) (best *alternative, waits bool) {
	probed := noRank
	for i := range list {
		a := &list[i]
		switch s := all.of(a.template); {
		case !allowed(a):
		case s.awaitedUntil().ahead(at):
			probed = min(probed, a.rank())
		case s.opensAt(longest).ahead(at):
		case best == nil || all.compare(a, best, spread) < 0:
			best = a
		}
	}
	return best, best != nil && probed < best.rank()
}

func (all supplies) compare(a, b *alternative, spread bool) int {
	x, y, load := all.of(a.template), all.of(b.template), 0
	if spread {
		load = x.machines - y.machines
	}
	return cmp.Or(cmp.Compare(a.Rank, b.Rank), load, cmp.Compare(x.troubleAt, y.troubleAt))
}

// demand is what a slot asks of the choice.
type demand struct {
	want  *template
	below rank // only better ranks will do; noRank except for a return
}

// options returns the alternatives of a demand.
func (d demand) options() []alternative {
	if d.want.isList() {
		return d.want.alternatives
	}
	return []alternative{{template: d.want}}
}

// demand returns that of a slot which is to have a template.
func (g *desiredGroup) demand(c *course, index int, want *template) demand {
	if c.returns.slots > 0 && g.seat(index) >= g.top()+c.extra-c.returns.slots {
		return demand{want, c.returns.from}
	}
	return demand{want, noRank}
}

// occupancy counts the attempts of a group by the name of their alternative, from their choice until
// they are destroyed. Unlike a supply, a name stays the same in a rollout.
type occupancy map[string]int

func (o *occupancy) add(name string, change int) {
	if name == "" {
		return
	}
	if *o == nil {
		*o = make(occupancy)
	}
	if (*o)[name] += change; (*o)[name] == 0 {
		delete(*o, name)
	}
}

// excludes reports whether a group has to stay together in another alternative of the demand. The
// machines of a removed alternative bind nothing, or they could never be replaced.
func (o occupancy) excludes(g *desiredGroup, d demand, a *alternative) bool {
	return g.capacity.together && o[a.Name] == 0 && slices.ContainsFunc(d.options(), func(other alternative) bool { return o[other.Name] > 0 })
}

// groupMarket is what a cluster keeps about the alternatives of a group.
type groupMarket struct {
	supplies supplies
	occupied occupancy
	located  occupancy // only the attempts whose machine has an address
	spend    money
	unmet    []demand      // for which slots wait
	served   NodeAttemptID // its last attempt that needed a choice; see nextCapTurn
	outlook  outlook
	watched  bool // in market.watched

	inherited []*template // one for each provider at which the group had nodes at the start
}

func (m *groupMarket) inherit(t *template) {
	if !slices.ContainsFunc(m.inherited, func(known *template) bool { return known.spec.Provider == t.spec.Provider }) {
		m.inherited = append(m.inherited, t)
	}
}

// This part lets Decide choose alternatives within the spending cap. A state does not show
// which alternatives are closed, so all count as open.

// purse follows the spend through the steps of a plan, as a pass does.
type purse struct {
	limit money // 0 without a cap; the spend is then not counted
	spend money

	occupied occupancy // of the group that machinesOf has counted last
}

func newPurse(observed *ClusterState, desired *Desired) purse {
	p := purse{limit: moneyOf(desired.maxSpend)}
	if p.limit == 0 {
		return p
	}
	for g, want := range matchGroups(observed, desired) {
		for n := range g.between(0, g.end()) {
			if n.stage != StageDestroyed {
				p.spend += n.placementUnder(want.template).price
			}
		}
	}
	return p
}

// machinesOf counts the machines of each alternative, because Spread and Together affect what
// the next one costs.
func (p *purse) machinesOf(g *nodeGroup, want *desiredGroup) (machines supplies) {
	if p.limit == 0 {
		return nil
	}
	p.occupied = nil
	for n := range g.between(0, g.end()) {
		if n.stage != StageDestroyed {
			machines.edit(n.template).machines++
			p.occupied.add(n.placementUnder(want.template).name, 1)
		}
	}
	return machines
}

// choose returns the best alternative that meets a demand within the cap, or nil.
func (p *purse) choose(g *desiredGroup, d demand, machines supplies) *alternative {
	affordable := func(a *alternative) bool {
		return a.beats(d.below) && !p.occupied.excludes(g, d, a) && (p.limit == 0 || p.spend+a.priceUnder(g.template, true) <= p.limit)
	}
	a, _ := machines.choose(d.options(), affordable, g.capacity.spread, longestClosed, 0)
	return a
}

// pays counts a step of a slot. It returns false if the step begins an attempt for which
// the cap has no room.
func (p *purse) pays(step ActionKind, n *node, v *view, d demand, machines *supplies) bool {
	switch {
	case p.limit == 0:
	case step == MarkDestroyed: // only the next pass may spend its price
		machines.edit(n.template).machines--
		p.occupied.add(n.placementUnder(v.template).name, -1)
	case step == Insert, step == Restart:
		a := p.choose(v.desiredGroup, d, *machines)
		if a == nil {
			return false
		}
		p.spend += a.priceUnder(v.template, true)
		machines.edit(a.template).machines++
		p.occupied.add(a.Name, 1)
	}
	return true
}

// uninformed returns a group with the outlook that its state shows, in place of what a driver
// has learned about its alternatives.
func (p *purse) uninformed(g *nodeGroup, want *desiredGroup) *nodeGroup {
	if want.capacity.returnAfter == 0 || !want.template.isList() {
		return g
	}
	bare := &nodeGroup{id: g.id, pages: g.pages, rolloutState: g.rolloutState}
	bare.tracker.market.outlook = outlook{open: want.template.best(), affordable: p.choose(want, demand{want.template, noRank - 1}, nil)}
	return bare
}

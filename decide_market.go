// This file lets Decide choose alternatives within the spending cap. A state does not show
// which alternatives are closed, so all count as open.

package provisioning

// purse follows the spend through the steps of a plan, as a pass does.
type purse struct {
	limit money // 0 without a cap; the spend is then not counted
	spend money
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

// machinesOf counts the machines of each alternative, because Spread affects what the next
// one costs.
func (p *purse) machinesOf(g *nodeGroup) (machines supplies) {
	if p.limit == 0 {
		return nil
	}
	for n := range g.between(0, g.end()) {
		if n.stage != StageDestroyed {
			machines.edit(n.template).machines++
		}
	}
	return machines
}

// choose returns the best alternative that meets a demand within the cap, or nil.
func (p *purse) choose(g *desiredGroup, d demand, machines supplies) *alternative {
	affordable := func(a *alternative) bool {
		return a.beats(d.below) && (p.limit == 0 || p.spend+a.priceUnder(g.template, true) <= p.limit)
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
	case step == Insert, step == Restart:
		a := p.choose(v.desiredGroup, d, *machines)
		if a == nil {
			return false
		}
		p.spend += a.priceUnder(v.template, true)
		machines.edit(a.template).machines++
	}
	return true
}

// uninformed returns a group with the outlook that its state shows, in place of what a driver
// has learned about its alternatives.
func (p *purse) uninformed(g *nodeGroup, want *desiredGroup) *nodeGroup {
	if want.capacity.returnAfter == 0 || !want.template.isList() {
		return g
	}
	bare := &nodeGroup{id: g.id, pages: g.pages, rollout: g.rollout}
	bare.desired.market.outlook = outlook{open: want.template.best(), affordable: p.choose(want, demand{want.template, noRank - 1}, nil)}
	return bare
}

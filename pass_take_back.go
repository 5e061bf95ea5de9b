// This file lets a slot take back a forgotten machine that has just the spec which the slot is to have.
//
// Suppose that a Store is restored from before a rollout. The machines that run are then unknown, and a list
// does not say which spec they have, so each would be replaced by an equal one. But a machine under package
// phonehome reports the digest of its spec. pass_adoption.go has the same for machines with data, which only
// their tenant can choose.

package provisioning

import (
	"cmp"
	"encoding/hex"
	"slices"
)

// shortDigest is what a machine reports of the digest of its template. Running machines hold this form.
func (t *template) shortDigest() string { return hex.EncodeToString(t.digest[:16]) }

// reportedSpecs has the short digests that forgotten machines have reported, until a pass may act on them.
type reportedSpecs struct{ byKey map[ExternalKey]string }

func (r *reportedSpecs) add(key ExternalKey, digest string) {
	if r.byKey == nil {
		r.byKey = make(map[ExternalKey]string)
	}
	r.byKey[key] = digest
}

func (r *reportedSpecs) take() (all map[ExternalKey]string) {
	all, r.byKey = r.byKey, nil
	return all
}

// takeBackEquals acts on the reported specs. It waits for the end of a pause, which says that the shape is the
// latest, and that the machines are not those of another service.
func (c *cluster) takeBackEquals(now instant) {
	if len(c.inventory.reportedSpecs.byKey) == 0 || c.gate.growthPaused {
		return
	}
	digests := c.inventory.reportedSpecs.take()
	if !c.ownsOrphans() {
		return
	}
	inUse := make(map[NodeAttemptID]bool)
	for n := range c.state.inOrder() {
		inUse[n.attempt] = true
	}
	for _, a := range c.forgottenMachines() {
		key := a.machine.Key
		if inUse[key.Attempt] || key.Attempt >= c.state.NextAttemptID || !c.findSlot(&a, digests[key]) {
			continue
		}
		inUse[key.Attempt] = true
		c.moveIntoSlot(&a, now)
		c.emitOrphan(key, a.machine.String()+"; it has the desired spec, so its slot takes it back", now)
	}
}

// forgottenMachines returns the strangers and the orphans to which nothing has been done yet, the newest first.
func (c *cluster) forgottenMachines() (all []adoption) {
	for lease, m := range c.inventory.strangers {
		if !m.Dead && c.inventory.leases.owner(lease) == nil {
			all = append(all, adoption{machine: m})
		}
	}
	if orphans := c.state.group(orphanGroup); orphans != nil {
		for n := range orphans.between(0, orphans.end()) {
			if n.leaving.awaitsSlot && n.pending == NoOperation {
				all = append(all, adoption{machine: n.asStranger(*n.orphan), orphan: n})
			}
		}
	}
	slices.SortFunc(all, func(a, b adoption) int {
		return cmp.Or(cmp.Compare(b.machine.Key.Attempt, a.machine.Key.Attempt), cmp.Compare(a.machine.Lease, b.machine.Lease))
	})
	return all
}

// findSlot completes a, and reports whether the slot of its machine wants the spec with this digest, and is free.
// The tenant of a sized group would not know what the machine has been doing.
func (c *cluster) findSlot(a *adoption, digest string) bool {
	id, index, _ := a.machine.Key.Node.split()
	g := c.state.group(id)
	if g == nil || g.tracker.terms.Stateful || g.tracker.terms.Sized {
		return false
	}
	want := g.tracker.want.finalSpec(index)
	if want == nil || !g.tracker.want.inShape(index) || !g.at(index).mayYieldTo(a.machine.Key.Attempt) {
		return false
	}
	for _, option := range (capacityRequest{spec: want}).options() {
		if option.template.shortDigest() != digest {
			continue
		}
		a.slot, a.spec, a.isSpecKnown = slot{g, index}, option.template, true
		if want.isList() {
			a.placement = placement{name: option.Name, price: option.priceUnder(want, c.budget.IsCapped())}
		}
		return !c.isLeaseTaken(a)
	}
	return false
}

// mayYieldTo reports whether the slot of n, which may be nil, is free for a forgotten machine. A slot gets its next
// machine only once the last is destroyed, so a later attempt explains why the one on record is missing.
func (n *node) mayYieldTo(attempt NodeAttemptID) bool {
	if n == nil || !n.isBilled() {
		return true
	}
	mayBeGone := !n.ready || n.isLeaving() || n.loss.state != NoLoss || n.loss.absentSince != 0
	return n.attempt < attempt && mayBeGone && !n.hasData()
}

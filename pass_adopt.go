// This file puts a forgotten machine with data back into its slot; see adoptRequested.
//
// The node is what a backup from just after the create would have: a key and a lease. The ladder then looks the machine
// up and repeats the start, as after any restart. Only the tenant knows which machine has the data, so it chooses.

package provisioning

import (
	"cmp"
	"slices"
	"time"
)

const notAdoptable = "no single forgotten machine with data has this key"

// adoptionTime is how long a new node waits before it rents a machine, if it could adopt one instead. The tenant can
// choose only once the slot exists, as when a quorum is put back after a restore, and it looks every second.
const adoptionTime = 3 * time.Second

// awaitAdoption is for a node that has just been inserted.
func (c *cluster) awaitAdoption(n *node, at instant) {
	if len(c.adoptable(n.group.id, n.id)) > 0 {
		n.nextEffectAt = at.plus(adoptionTime)
	}
}

// adoptable returns the forgotten machines of one slot, or of the whole group if only is empty.
func (c *cluster) adoptable(group NodeGroupID, only LogicalNodeID) (found []stranger) {
	ownsOrphans := c.destroysOrphans() && !c.twin.seen
	if !ownsOrphans || !slices.Contains(c.config.stateful, group) || c.working.group(group) == nil {
		return nil
	}
	add := func(s stranger) {
		if only != "" && s.Key.Node != only {
			return
		}
		if of, index, ok := s.Key.Node.split(); ok && of == group && index < maxIndex && c.isUnused(s.Key.Attempt) {
			found = append(found, s)
		}
	}
	for id, s := range c.strangers {
		isUnknown := s.forgotten && (s.Key.Attempt >= c.firstAttempt || c.halted) // a restart in the pause raises firstAttempt
		if isUnknown && c.leases.holder(id) == nil {
			add(s)
		}
	}
	if g := c.state.group(orphanGroup); g != nil {
		for n := range g.between(0, g.end()) {
			if spec := &n.template.spec; n.isGuarded() && !n.leaving.wasLetGo {
				add(stranger{Machine: Machine{Provider: spec.Provider, Lease: n.lease, Key: *n.orphan, Region: spec.Shape.Region}, since: n.rentedAt})
			}
		}
	}
	slices.SortFunc(found, func(a, b stranger) int {
		return cmp.Or(cmp.Compare(a.Key.Attempt, b.Key.Attempt), cmp.Compare(a.Lease, b.Lease))
	})
	return found
}

// isUnused reports whether a node may take an attempt without breaking S1.
func (c *cluster) isUnused(attempt NodeAttemptID) bool {
	for n := range c.state.inOrder() {
		if n.attempt == attempt {
			return false
		}
	}
	return attempt != 0 && attempt < c.state.NextAttemptID
}

// foldAdoption changes the nodes in an order in which no part of a commit has a lease twice. A machine that a crash
// leaves without a record becomes an orphan.
func (c *cluster) foldAdoption(o *Observation, at instant) (ignored string) {
	if n := c.state.find(o.Node); n != nil && n.attempt == o.Attempt && n.isHeldWithoutAddress() {
		c.change(n, at, func() { n.adopted = true; n.foldReboot(at) }) // the store has forgotten only that it has run
		return ""
	}
	group, index, _ := o.Node.split()
	found := slices.DeleteFunc(c.adoptable(group, o.Node), func(s stranger) bool { return s.Key.Attempt != o.Attempt })
	if len(found) != 1 {
		return notAdoptable
	}
	m, g := &found[0], c.state.group(group)
	spec, placed := c.presumedSpec(g, &m.Machine)
	orphan := c.leases.holder(m.leaseKey())
	if holder := c.leases.holder(leaseKey{spec.spec.Provider, m.Lease}); holder != nil && holder != orphan {
		return notAdoptable
	}
	noting := c.noting
	c.noting = false // no machine is rented or gone
	if orphan != nil {
		c.change(orphan, at, func() { orphan.giveUp(at); orphan.dropMachine() })
	}
	delete(c.strangers, m.leaseKey())
	delete(c.twin.condemned, o.Node)

	n, displaced := g.at(index), stranger{}
	if n == nil {
		n = newNode(o.Node, index, spec, o.Attempt)
		n.marks.snapshot, n.downSince = c.snapshot.number, at
		c.state.add(g, n)
	} else {
		was := &n.template.spec
		displaced = stranger{Machine: Machine{Provider: was.Provider, Lease: n.lease, Key: n.key(), Region: was.Shape.Region}, since: n.rentedAt}
		c.displaced = append(c.displaced, n.attempt)
		c.release(n, at)
		c.change(n, at, n.dropMachine)
	}
	c.change(n, at, func() {
		n.restart(spec, o.Attempt)
		n.setPlacement(placed)
		n.adopt(m, at)
		n.data = c.markOf(n, withoutData)
	})
	c.touch(g)
	c.adoptions++
	c.noting = noting
	c.note(Event{Kind: EventOrphan, At: at.time(), Node: o.Node, Attempt: o.Attempt, Reason: m.String() + "; its slot takes it back"})
	if displaced.Lease != "" && o.Checked && c.condemn(&displaced.Machine, displaced.since, at) {
		empty := c.leases.holder(displaced.leaseKey())
		c.change(empty, at, func() { empty.giveUp(at) })
	}
	return ""
}

// presumedSpec returns the first desired spec that agrees with what a list says about a machine. If none does, the
// machine is outdated, and its spec only has to lead the calls to the right place.
func (c *cluster) presumedSpec(g *nodeGroup, m *Machine) (*template, placement) {
	agrees := func(t *template) bool {
		region := t.spec.Shape.Region
		return (m.Provider == "" || m.Provider == t.spec.Provider) && (m.Region == "" || region == "" || m.Region == region)
	}
	want := g.tracker.want.template
	for i := range want.alternatives {
		if a := &want.alternatives[i]; agrees(a.template) {
			return a.template, placement{name: a.Name, price: c.priceOf(g, a)}
		}
	}
	if !want.isList() && agrees(want) {
		return want, placement{}
	}
	spec := want.preferred().spec
	spec.Provider, spec.Shape.Region = cmp.Or(m.Provider, spec.Provider), m.Region
	return spec.template(), placement{}
}

func (n *node) isHeldWithoutAddress() bool {
	return n.isGuarded() && n.endpoint == nil && n.orphan == nil
}

// dropMachine forgets the machine of a node, and does nothing to it.
func (n *node) dropMachine() {
	n.endOperation()
	n.lease, n.endpoint, n.lastCheckDue = "", nil, false
}

// adopt gives a new node a machine whose agent may be working.
func (n *node) adopt(m *stranger, now instant) {
	n.stage, n.stageDeadline = StageLeaseCreated, limit(now, n.group.tracker.policy.EndpointTimeout)
	n.lease, n.createsSent, n.lastCreateAt, n.rentedAt, n.answeredAt = m.Lease, 1, m.since, m.since, now
	n.failures, n.failedMachines, n.past, n.setback = 0, 0, nil, NoCause
	n.adopted, n.needsAddress, n.resumed, n.mustLook = true, true, true, true
	n.ofItsOwn().leaving.unheard = true
}

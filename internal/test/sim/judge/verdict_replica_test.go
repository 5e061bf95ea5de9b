//go:build proof

// This file says what must not happen to a database with switchover. It looks at the disks, at the calls that the provider gets,
// and at the addresses that a client would get.

package judge

import (
	"slices"

	"github.com/swactor/provisioning/members"
)

const (
	twoPrimaries offence = "promotions beside another primary"
	lostWrite    offence = "acknowledged writes lost although a machine had them"
	twoAddresses offence = "moments at which a single database has two addresses"
)

// judgePromotion is called before a machine begins to take writes. A disk counts even while its machine is off.
func (w *world) judgePromotion(m *machine) {
	for _, other := range m.group.rented {
		hasMore := !other.replica.log.isPrefixOf(m.replica.log)
		switch {
		case other == m:
		case other.isPrimary():
			w.charge(twoPrimaries, "%v becomes the primary beside %v", m, other)
		case !hasMore:
		case other.hasDisk() && !w.isCondemned(other):
			w.charge(lostWrite, "%v becomes the primary without writes that %v has", m, other)
		case !m.command.founding: // or the operator has erased the group
			w.accepts(unreplicatedWrite, true) // if the service has destroyed that disk, judgeReplicaDestroy has charged it
		}
	}
}

// judgeRewind is called before a standby drops the writes that its new primary lacks.
func (w *world) judgeRewind(m, primary *machine) {
	if !w.isCondemned(m) {
		w.charge(lostWrite, "%v drops writes that %v lacks", m, primary)
	}
}

// judgeReplicaDestroy is called when the provider is about to erase a disk on the service's order. Another disk must have all
// of its writes.
func (w *world) judgeReplicaDestroy(m *machine) {
	if w.isCondemned(m) || len(m.replica.log) == 0 {
		return
	}
	w.verdict.seen[destroyedDisk]++
	hasCopy := func(other *machine) bool { return other != m && m.replica.log.isPrefixOf(other.replica.log) }
	keepsCopy := func(other *machine) bool { return hasCopy(other) && other.hasDisk() }
	hadCopy := func(other *machine) bool {
		return hasCopy(other) && !other.destroyed && w.now-other.goneAt <= lastReportTime
	}
	m.destroyed = true
	switch {
	case m.group.count(keepsCopy) > 0:
	case w.accepts(lossInTurn, m.group.count(hadCopy) > 0):
	case w.accepts(unprovenCopy, !m.isPrimary() && m.passedAt == 0):
	default:
		w.charge(lostWrite, "%v is destroyed with the only copy of a write", m)
	}
}

// judgeSingleAddress looks at a database that has never had a count above 1. Without a keeper, nothing knows of the switchover.
func (w *world) judgeSingleAddress() {
	g := w.quorum()
	isSingle := !slices.ContainsFunc(g.shapes, func(s pastShape) bool { return s.count > 1 })
	if !isSingle || len(w.machines) < 2 || w.process == nil || w.process.lacks[g] {
		return
	}
	up := slices.DeleteFunc(members.List(w.process.controller, g.spec.GroupID), func(m members.Member) bool { return m.State != members.Up })
	if len(up) > 1 {
		w.charge(twoAddresses, "%v are listed as up", up)
	}
}

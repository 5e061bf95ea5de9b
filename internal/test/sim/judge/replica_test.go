//go:build proof

// This file simulates a primary with asynchronous standbys, and the four commands that docs/switchover.md asks of its user. The
// commands know only the last list of their machine, and what the other databases answer.

package judge

import (
	"cmp"
	"slices"
	"time"
)

// These are counted in verdict.seen.
const (
	acknowledgedWrite incident = "write that a primary acknowledges"
	switchedPrimary   incident = "promotion by a leave command"
	promotedOrphan    incident = "promotion because the upstream has left the list"
	idleHandOver      incident = "leave command of a primary that succeeds without doing anything"
)

const (
	writeInterval = 3 * time.Second
	// A standby lacks the last replicationLag writes of its primary, so that only a hand-over gives it all of them.
	replicationLag = 2
)

// A writeLog has the numbers of the writes on a disk, in their order. No number is used twice.
type writeLog []int

func (l writeLog) isPrefixOf(other writeLog) bool {
	return len(l) <= len(other) && (len(l) == 0 || l[len(l)-1] == other[len(l)-1])
}

// A replica is the database on the disk of one machine.
type replica struct {
	hasData  bool
	log      writeLog
	upstream *machine // nil on a primary
	isFenced bool     // it was the primary, and has stopped its writes in order to hand over to its upstream
}

func (m *machine) isPrimary() bool {
	return m.hasDisk() && m.replica.hasData && m.replica.upstream == nil
}

func byLength(a, b *machine) int { return cmp.Compare(len(a.replica.log), len(b.replica.log)) }

// primary returns the machine whose disk belongs to the primary, even if it is off, or nil.
func (g *group) primary() *machine {
	if i := slices.IndexFunc(g.rented, (*machine).isPrimary); i >= 0 {
		return g.rented[i]
	}
	return nil
}

func (w *world) answers(m *machine) bool { return w.commandRuns(m) && m.replica.hasData }

func (w *world) takesWrites(m *machine) bool { return w.answers(m) && m.isPrimary() }

// listedPeers returns the other members in the last list of a machine.
func (w *world) listedPeers(m *machine) []*machine {
	return slices.DeleteFunc(w.peersOf(m), func(peer *machine) bool { return peer == m })
}

// listedPrimary returns the peer that takes writes, or nil.
func (w *world) listedPrimary(m *machine) *machine {
	peers := w.listedPeers(m)
	if i := slices.IndexFunc(peers, w.takesWrites); i >= 0 {
		return peers[i]
	}
	return nil
}

// isSeenEmpty reports whether a machine can be asked, and has no database.
func (m *machine) isSeenEmpty() bool { return m.health == running && !m.replica.hasData }

// write is a client that finds the primary wherever it is, even if the service does not list it.
func (w *world) write() {
	if w.over || w.operator.tearsDown {
		return
	}
	w.after(writeInterval, w.write)
	isComplete := len(w.machines) == w.quorum().size() && w.quorum().count(w.passesCheck) == len(w.machines)
	for _, m := range w.machines {
		m.wasCounted = m.wasCounted || isComplete
		if w.takesWrites(m) {
			w.verdict.seen[acknowledgedWrite]++
			m.replica.log = append(m.replica.log, w.verdict.seen[acknowledgedWrite])
		}
	}
	for _, m := range w.machines {
		if r := &m.replica; w.answers(m) && r.upstream != nil && w.takesWrites(r.upstream) {
			source := r.upstream.replica.log
			if n := len(source) - replicationLag; n > len(r.log) {
				r.log = slices.Clip(source[:n])
			}
		}
	}
	w.judgeSingleAddress()
}

// attendReplica is the command. It copies from the primary and follows it. The oldest member creates the database or restores
// a backup, but only if it sees that no other member has data.
func (w *world) attendReplica(m *machine) {
	r, primary := &m.replica, w.listedPrimary(m)
	mayCreate := func(peer *machine) bool { return peer.isSeenEmpty() && peer.key.Attempt > m.key.Attempt }
	switch {
	case m.isPrimary():
	case primary == nil && !r.hasData:
		m.copiedAt = 0
		if !slices.ContainsFunc(w.listedPeers(m), func(peer *machine) bool { return !mayCreate(peer) }) {
			w.promote(m)
		}
	case primary == nil:
	case r.hasData:
		if r.upstream, r.isFenced = primary, false; !r.log.isPrefixOf(primary.replica.log) {
			w.judgeRewind(m, primary)
			r.log = slices.Clip(primary.replica.log)
		}
	case m.copiedAt == 0:
		m.copiedAt = w.now + m.between(time.Second, 2*time.Minute)
	case w.now >= m.copiedAt:
		w.logf("%v has caught up with %v", m, primary)
		*r = replica{hasData: true, log: slices.Clip(primary.replica.log), upstream: primary}
	}
}

// replicaPasses is the health command. A standby passes only while it streams from a primary that runs.
func (w *world) replicaPasses(m *machine) bool {
	return m.isPrimary() || m.replica.hasData && (w.takesWrites(m.replica.upstream) || w.cluster.defect == trustsStandby)
}

// promoteOrphan is the change command. Once the upstream of a standby has left the list, the oldest such standby catches up with
// all other members, and becomes the primary. That also lifts the fence of a former primary whose heir is gone.
func (w *world) promoteOrphan(m *machine) bool {
	peers := w.listedPeers(m)
	isOrphan := func(other *machine) bool {
		upstream := other.replica.upstream
		return upstream != nil && upstream != m && !slices.Contains(peers, upstream)
	}
	if !isOrphan(m) || w.listedPrimary(m) != nil {
		return true
	}
	for _, peer := range peers {
		if !w.answers(peer) && !peer.isSeenEmpty() || isOrphan(peer) && peer.key.Attempt < m.key.Attempt {
			return false
		}
	}
	m.replica.log = slices.Clip(slices.MaxFunc(append(peers, m), byLength).replica.log)
	w.verdict.seen[promotedOrphan]++
	w.promote(m)
	return true
}

// fence is the first half of the leave command. A primary records its heir and stops its writes, which outlasts a reboot.
func (w *world) fence(m *machine) {
	heirs := slices.DeleteFunc(w.listedPeers(m), func(peer *machine) bool { return !w.answers(peer) || peer.replica.upstream != m })
	if !w.takesWrites(m) || len(heirs) == 0 || !w.canSend(m, m.try) || w.during(idleHandOvers) {
		return
	}
	heir := anyOf(m.random, heirs...)
	if w.cluster.defect == promotesEarly {
		w.promote(heir)
	}
	w.logf("%v stops its writes for %v", m, heir)
	m.replica.upstream, m.replica.isFenced = heir, true
}

// promoteHeir is the second half. It reports whether another member takes writes, and has all that this one has.
func (w *world) promoteHeir(m *machine) bool {
	r := &m.replica
	if w.during(idleHandOvers) && m.isPrimary() {
		w.verdict.seen[idleHandOver]++
		return true
	}
	if heir := r.upstream; r.isFenced && w.answers(heir) && heir.replica.upstream == m {
		heir.replica.log = slices.Clip(r.log)
		w.verdict.seen[switchedPrimary]++
		w.promote(heir)
	}
	primary := w.listedPrimary(m)
	return !r.hasData || primary != nil && r.log.isPrefixOf(primary.replica.log)
}

func (w *world) promote(m *machine) {
	w.logf("%v becomes the primary, with %d writes", m, len(m.replica.log))
	w.judgePromotion(m)
	m.replica = replica{hasData: true, log: m.replica.log}
}

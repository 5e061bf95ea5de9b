//go:build proof

// This file says what must not happen to the disks of a quorum. It looks only at the disks and at the calls that
// the provider gets, and it knows three excuses: a person's order, a disk that the provider takes, and a database that
// has never passed a check.

package judge

import (
	"slices"
	"time"
)

const (
	lostDisks    offence = "majorities of disks destroyed"
	lostShard    offence = "disks destroyed before their hand-over"
	neverBack    offence = "members that start nothing after a reboot"
	stoppedTwice offence = "healthy members stopped at once"
)

// These are counted in verdict.seen.
const (
	destroyedDisk  incident = "disk of a member that the service destroys"
	singleDatabase incident = "story with a quorum of one"
	returnedDisk   incident = "member that votes again after a reboot"
)

// diskStanding is what the verdict needs to know about the disk of a machine.
type diskStanding struct {
	givenUp   bool          // by a person
	destroyed bool          // by the service, on its own
	letGoAt   time.Duration // when the service last decided to end the machine
	wasHalted bool          // and has not voted since
}

// isCondemned reports whether a person has ordered the end of a disk.
func (w *world) isCondemned(m *machine) bool { return m.givenUp || w.operator.tearsDown }

// condemn records a person's order that covers all present machines of a group.
func (g *group) condemn() {
	for _, m := range g.rented {
		m.givenUp = true
	}
}

// judgeDestroy is called when the provider is about to erase a disk on the service's order. A majority of the
// members that the database itself has on its list must keep their disks.
func (w *world) judgeDestroy(m *machine) {
	db := m.database
	if m.group.role != quorumRole || db == nil || w.isCondemned(m) {
		return
	}
	m.destroyed = true
	if m.hasShard {
		w.charge(lostShard, "%v has data that no other member has", m)
	}
	if !db.hasServed || !slices.Contains(db.voters, m) {
		return
	}
	w.verdict.seen[destroyedDisk]++
	// A member that still worked when this one was let go may since have been taken by the provider, or given up.
	hasDisk := func(other *machine) bool { return other != m && other.hasDisk() }
	hadDisk := func(other *machine) bool {
		return hasDisk(other) || other != m && !other.destroyed && other.votedAt >= m.letGoAt-blindTime
	}
	if !isMajority(db.voters, hasDisk) && !w.accepts(lossInTurn, isMajority(db.voters, hadDisk)) && !w.countsAsEmpty(db) {
		w.charge(lostDisks, "%v is destroyed, and most of %v have no disk", m, db.voters)
	}
}

// noteHalt is called before a machine loses its memory.
func (w *world) noteHalt(m *machine) {
	m.wasHalted = m.database != nil
	w.noteBadLuck(m)
	w.noteAilment(m)
}

// judgeStart is called when a command starts. With SWACTOR_FOUNDING=1 it would start a cluster of its own, even from a
// disk that has a database. That is harmless only in its first boot, and while the service cannot know of any data.
func (w *world) judgeStart(m *machine) {
	if db := m.database; db != nil && m.command.founding && m.group.role == quorumRole && (m.wasHalted || db.knownAt != 0) && !w.isCondemned(m) {
		w.charge(foundedTwice, "%v is a founder again", m)
	}
}

// judgeEmptyBoot is called when a machine boots and has no script. That is right only if its command has
// never started, or if it was told to end.
func (w *world) judgeEmptyBoot(m *machine) {
	w.logf("%v has no script for this boot", m)
	if m.disk.hasStarted && !m.leaving && !w.operator.tearsDown {
		w.charge(neverBack, "%v has started its command, but is not armed", m)
	}
}

// judgeStop is called when the service stops the command of a member of a quorum, to restart it or to end its
// machine. If it is healthy, the last healthy member that the service has stopped must be back, or its successor.
func (w *world) judgeStop(m *machine) {
	g := m.group
	if !w.passesCheck(m) || !w.votes(m) || !w.reachable(m) || m.lastCheck != "passed" || m.forgotten || w.isCondemned(m) {
		return
	}
	if last := g.lastStopped; last != nil && last != m && (last.hasDisk() || last.desired()) && !last.forgotten {
		w.charge(stoppedTwice, "%v is stopped before the slot of %v has a healthy member again", m, last)
	}
	g.lastStopped = m
}

// notePass is called when a member of a quorum passes its check.
func (w *world) notePass(m *machine) {
	if last := m.group.lastStopped; last != nil && last.index == m.index {
		m.group.lastStopped = nil
	}
	if !w.votes(m) {
		return
	}
	if m.database.hasPassed = true; m.wasHalted {
		w.verdict.seen[returnedDisk]++
		m.wasHalted = false
	}
}

//go:build proof

// This file says what must not happen to the disks of a quorum. It looks only at the disks and at the calls that
// the provider gets. Apart from the limits, only a person's order excuses a loss.

package judge

import (
	"slices"
)

const (
	lostDisks        offence = "majorities of disks destroyed"
	lostShard        offence = "disks destroyed before their hand-over"
	twoHandOvers     offence = "members that leave during the hand-over of another"
	strandedDatabase offence = "databases that have a majority of their disks and do not serve again"
	neverBack        offence = "members that start nothing after a reboot"
	stoppedTwice     offence = "healthy members stopped at once"
)

// These are counted in verdict.seen.
const (
	destroyedDisk   incident = "disk of a member that the service destroys"
	singleDatabase  incident = "story with a quorum of one"
	returnedDisk    incident = "member that votes again after a reboot"
	unrecordedShard incident = "shard that goes with a founder whose start the store has forgotten"
	adoptedDisk     incident = "forgotten member that the service takes back"
)

// diskStanding is what the verdict needs to know about the disk of a machine.
type diskStanding struct {
	givenUp    bool // by a person
	isErased   bool // it was given up while the shape had no machines for its group, which is the order to start afresh
	destroyed  bool // by the service, on its own
	wasAdopted bool // after the store had forgotten it
	wasHalted  bool // and has not voted since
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
	if w.switchesOver() {
		w.judgeReplicaDestroy(m)
		return
	}
	db := m.database
	if m.group.role != quorumRole || db == nil || w.isCondemned(m) {
		return
	}
	if m.destroyed = true; w.seemsUnstarted(m) {
		w.verdict.seen[unrecordedShard] += len(m.shards)
		return
	}
	if len(m.shards) > 0 { // nothing else that the service does can shrink the set of shards
		w.charge(lostShard, "%v has the shards %v", m, m.shards)
	}
	if !db.hasServed || !slices.Contains(db.voters, m) {
		return
	}
	if w.verdict.seen[destroyedDisk]++; !db.hasPassed {
		w.judgeFounderErased(m)
	}
	hasDisk := func(other *machine) bool { return other != m && other.hasDisk() }
	hadDisk := func(other *machine) bool {
		return hasDisk(other) || other != m && !other.destroyed && w.now-other.goneAt <= lastReportTime
	}
	if !isMajority(db.voters, hasDisk) && !w.accepts(lossInTurn, isMajority(db.voters, hadDisk)) && !w.countsAsEmpty(db) {
		w.charge(lostDisks, "%v is destroyed, and most of %v have no disk", m, db.voters)
	}
}

func (db *database) isUnknown() bool { return db.isUnrecorded && db.knownAt == 0 }

// seemsUnstarted reports whether the store has a silent founder as a machine that has never started, and no member has said otherwise.
func (w *world) seemsUnstarted(m *machine) bool {
	isOnRecord := !m.forgotten && !m.wasAdopted
	isSilent := !w.reachable(m) || !m.loaded || !w.loops(m)
	return w.accepts(earlyBackup, m.database.isUnknown() && isOnRecord && isSilent && m.hasPower())
}

// judgeBesideHandOver is called for a step that no member may take while another one can still send it a shard.
func (w *world) judgeBesideHandOver(m *machine, step string) {
	for _, other := range m.group.rented {
		sends := other.try != nil && w.now < other.try.endsAt && w.commandRuns(other)
		if other != m && sends && !w.isCondemned(m) {
			w.charge(twoHandOvers, "%v %s, and the leave command of %v still runs", m, step, other)
		}
	}
}

// noteReturn is called after each answer. A member that was let go is an ordinary one again if it has rebooted, and is listed as up.
func (w *world) noteReturn(m *machine) {
	if m.leaving && m.model.Rebooted && m.group.role == quorumRole && slices.Contains(w.listedAsUp(m), m) {
		w.logf("%v is back", m)
		m.leaving, m.letGoBy, m.dismissed = false, nil, true
	}
}

func (db *database) hasMostDisks() bool {
	return db.hasServed && isMajority(db.voters, (*machine).hasDisk)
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
	if m.model.Started && !m.leaving && !w.operator.tearsDown {
		w.charge(neverBack, "%v has started its command, but is not armed", m)
	}
}

// judgeStop is called when the service stops the command of a member of a quorum, to restart it or to end its
// machine. If it is healthy, the last healthy member that the service has stopped must be back, or its successor.
func (w *world) judgeStop(m *machine) {
	g := m.group
	if !w.passesCheck(m) || !w.votes(m) || !w.reachable(m) || !m.hasPassed() || m.forgotten || w.isCondemned(m) {
		return
	}
	if last := g.lastStopped; last != nil && last != m && (last.hasDisk() || last.desired()) && !last.forgotten {
		w.charge(stoppedTwice, "%v is stopped before the slot of %v has a healthy member again", m, last)
	}
	g.lastStopped = m
}

// notePass is called when a member passes its check.
func (w *world) notePass(m *machine) {
	if m.passedAt, m.owesPass = w.now, false; m.disk.installed != nil {
		m.disk.installed.hasPassed = true
	}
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

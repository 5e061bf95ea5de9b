//go:build proof

// This file says what the owner of a cluster would not accept. It looks only at the software on the
// machines and at the calls of the backend.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/members"
)

const (
	brokenQuorum   offence = "quorums broken by the library"
	foundedTwice   offence = "clusters founded twice"
	stoppedCommand offence = "healthy commands stopped"
	needlessCure   offence = "commands restarted too early or twice for their checks"
)

// These are counted in verdict.seen.
const (
	foundedDatabase incident = "founded database"
	memberTurn      incident = "turn of a working member"
	sickTurn        incident = "turn of a member that does not work"
	blindTurn       incident = "turn that ends a majority, because a member has failed in the 12 seconds before"
	workerRestart   incident = "restart for new addresses"
	memberRestart   incident = "restart of a member of a quorum for new addresses"
	gangRound       incident = "round of a gang"
	gangGivenBack   incident = "rank that is given back in a shortage"
)

const maxRanks = 4

// clusterLedger is what the verdict needs to know about a group of a cluster.
type clusterLedger struct {
	role        role
	needs       *group      // or nil
	databases   []*database // that were founded since the operator last erased the group
	lastStopped *machine    // the last healthy member that the service has stopped, until its slot is healthy again
	handsOver   bool
	omission    omission
	calledAt    time.Duration // since when the operator has been trying to repair it, or 0
	builds
	changeLedger
}

type databaseStanding struct {
	hasServed    bool // it has had a majority, and so has data
	hasPassed    bool // a member has passed a check
	isUnrecorded bool // a backup from before its founding has been restored
	foundedAt    time.Duration
	knownAt      time.Duration // since when the store can know that, or 0
}

// memberStanding is what the verdict needs to know about a machine of a cluster.
type memberStanding struct {
	votedAt        time.Duration // when it was last seen to vote
	passedAt       time.Duration // its last good check
	letGoBy        *process      // the last process that has begun to end it
	ailingSince    time.Duration // since when the library may suspect it, or 0
	ailedAt        time.Duration // in uptime
	hasFailed      bool          // it has been off, has exited three times, or has ailed for its tolerance
	wasCounted     bool          // its quorum has switchover, and has been complete and healthy with it and no machine more
	exitsSeen      int           // of its command, or of the rounds of its gang
	lastExit       string        // the round of the last of those
	isInFirstSpell bool          // its command had served, and had never exited, when the last outside outage began
	changeStanding
}

// judgeFounding is called when a new database first has a majority. Unless a person has erased an earlier one, that is excused only if
// nothing is left of it: no disk, and no sign that the store could have.
func (w *world) judgeFounding(m *machine) {
	w.logf("%v founds a database with %v", m, m.database.voters)
	w.verdict.seen[foundedDatabase]++
	g := m.group
	if w.isSidecar(g) { // its data goes with its task
		g.databases = nil
	}
	for _, earlier := range g.databases {
		hasDisk := func(other *machine) bool { return other.database == earlier && other.hasDisk() }
		wasErased := g.count(hasDisk) == 0 && slices.ContainsFunc(earlier.voters, func(other *machine) bool { return other.isErased })
		hadData := earlier.hasServed && !wasErased && !w.countsAsEmpty(earlier) && g.spec.Count > 0
		if hadData && !w.accepts(forgottenFounding, earlier.knownAt == 0 && g.count(hasDisk) == 0) {
			w.charge(foundedTwice, "%v founds a database, but %v had one", m, earlier.voters)
		}
	}
	m.database.hasServed, m.database.foundedAt = true, w.now
}

// countsAsEmpty reports whether a database has had its time, and none of its members has ever passed a check.
func (w *world) countsAsEmpty(db *database) bool {
	return w.accepts(failedFounding, w.now-db.foundedAt >= foundingTime && !db.hasPassed)
}

// noteReport is called when the service has answered a report.
func (w *world) noteReport(m *machine, report memberReport) {
	if m.forgotten { // a quorum may take it back, or a restored store may repeat its create
		m.forgotten = !w.isListed(m)
		if !m.forgotten && m.group.role == quorumRole {
			w.logf("%v is on record again", m)
			w.verdict.seen[adoptedDisk]++
			m.wasAdopted = true
		}
	}
	if db := m.database; db != nil && db.knownAt == 0 && m.hasServed() && m.readyAt != 0 && w.serves() {
		db.knownAt = w.now
	}
	w.noteCheck(m, report)
}

// noteCheck is called when the service has read a report, even if it has no answer yet, as for a member that it is taking back.
func (w *world) noteCheck(m *machine, report memberReport) {
	switch {
	case report.Get("health") != "failed":
	case w.suffersFromProgram(m):
		m.ailedAt = w.uptime
	default:
		w.noteAilment(m)
	}
}

// isListed reports whether the service shows a machine among the members of its group.
func (w *world) isListed(m *machine) bool {
	isIt := func(member members.Member) bool { return m.at(member.Host) != nil }
	return slices.ContainsFunc(members.List(w.process.controller, m.group.spec.GroupID), isIt)
}

// noteClusterRestore records that the store has forgotten the databases that came up since a backup.
func (w *world) noteClusterRestore(takenAt time.Duration) {
	for _, g := range w.groups {
		g.restartedAt = 0
		for _, db := range g.databases {
			if db.knownAt >= takenAt {
				db.knownAt = 0
			}
			db.isUnrecorded = db.foundedAt >= takenAt
		}
	}
}

// noteAilment records that the library has cause to suspect a machine. That becomes a reason to end it
// after the tolerance. A worker that fails its checks only because of its servers gives no such cause.
func (w *world) noteAilment(m *machine) {
	m.ailedAt = w.uptime
	hasOwnFault := !w.commandRuns(m) || !w.reachable(m) || w.failsToFollow(m)
	if m.ailingSince == 0 && (m.group.role != workerRole || hasOwnFault) {
		m.ailingSince = w.now
	}
}

// failsToFollow reports whether a worker has been told of a server that works, and its change command cannot pass that on.
// For example, it keeps calling a head that has been replaced. Its successor would start with the new address.
func (w *world) failsToFollow(m *machine) bool {
	changeFails := m.group.role == workerRole && w.cluster.workersReload && w.changeFails(m)
	return changeFails && m.model.Applied != m.model.Have && slices.ContainsFunc(w.machinesIn(m.model.Needed), w.passesCheck)
}

// noteExit records a reason to end a machine at the third exit. That of a rank counts for its whole gang.
func (w *world) noteExit(m *machine) {
	if m.ailedAt = w.uptime; w.suffersFromProgram(m) {
		return
	}
	blamed := []*machine{m}
	if m.group.role == gangRole {
		blamed = m.command.peers
	}
	for _, other := range blamed {
		if round := string(m.model.Round); round == "" || other.lastExit != round {
			other.exitsSeen, other.lastExit = other.exitsSeen+1, round
		}
		if other.exitsSeen >= 3 && !w.ridesOutOutage(other) {
			other.dismissed, other.hasFailed = true, true
		}
	}
}

// hasReasonToLeave reports whether the operator, the provider or the machine itself has given one. A reason
// lasts, because a member may wait for its turn for hours.
func (w *world) hasReasonToLeave(m *machine) bool {
	return m.dismissed || m.forgotten || m.standIn || w.switchesOver() && !m.wasCounted || m.leaving || m.orderedAway || w.isNew(m) || w.operator.tearsDown ||
		m.ailingSince != 0 && w.now-m.ailingSince >= tolerance-time.Minute
}

// isNew reports whether the boot of a machine may have timed out.
func (w *world) isNew(m *machine) bool {
	return m.readyAt == 0 || w.recent(m.readyAt) || !m.hasServed()
}

// isDependable reports whether the library has no cause to keep workers away from a server.
func (w *world) isDependable(m *machine) bool {
	return w.passesCheck(m) && w.reachable(m) && w.uptime-m.ailedAt > withdrawalTime && !m.forgotten && !m.leaving &&
		(m.group.role == quorumRole && m.group.spec.Count > 0 && !w.operator.tearsDown || !w.hasReasonToLeave(m))
}

// mayRestartWorker reports whether a worker has lost all of its servers. A member of a quorum drops out of
// the list when it takes its turn, which may be a moment before the backend drains it. So the restart is
// charged later if such a server then stays, unless the service has been interrupted meanwhile.
func (w *world) mayRestartWorker(m *machine) bool {
	if w.accepts(staleAddress, w.operator.restored && w.hasOldAddress(m)) {
		return true
	}
	p, ran := w.process, w.commandRuns(m)
	for _, server := range m.command.servers {
		seemsToBoot := server.database != nil && server.database.isUnrecorded && p != nil && w.now-p.startedAt < time.Minute
		hasJustReturned := w.until[quorumOmitted] != 0 && (w.now-w.until[quorumOmitted]).Abs() < time.Minute
		if !w.isDependable(server) || w.accepts(serversOneByOne, seemsToBoot) || w.accepts(returningQuorum, hasJustReturned) {
			continue
		}
		if !w.hasReasonToLeave(server) {
			return false
		}
		if w.accepts(unkeptLeaver, server.group.omission == omittedWithKeeper) {
			continue
		}
		w.after(longestTurnDelay, func() {
			if ran && w.process == p && w.serves() && w.isDependable(server) {
				w.charge(stoppedCommand, "%v has restarted its command, but its server %v stays", m, server)
			}
		})
	}
	return true
}

// judgeRestart is called before a command is stopped for new addresses. A quorum of one has no other way to get them.
func (w *world) judgeRestart(m *machine) {
	if m.group.role != quorumRole || m.group.omission == lacksMembership {
		w.verdict.seen[workerRestart]++
		return
	}
	w.verdict.seen[memberRestart]++
	if w.judgeStop(m); m.hasPassed() && w.votes(m) && !w.isCondemned(m) && !w.accepts(smallQuorumRestart, len(m.database.voters) <= 2) {
		w.judgeQuorum(m)
	}
}

// mayCure reports whether a command may be restarted for its failed checks. That takes nearly the whole tolerance, and
// is tried only once.
func (w *world) mayCure(m *machine) bool {
	w.verdict.seen[curedCommand]++
	hasFailedLong := m.ailingSince != 0 && w.now-m.ailingSince >= tolerance-time.Minute
	hasFailedLong = hasFailedLong || w.hasPrograms() && w.now-m.passedAt >= tolerance-time.Minute
	if !m.group.isPlain() || !hasFailedLong || m.model.Stopped {
		w.charge(needlessCure, "%v has failed its checks since %v", m, m.ailingSince)
	}
	return hasFailedLong
}

// mayEndRound reports whether the round of a rank is over, or one of its ranks may leave.
func (w *world) mayEndRound(m *machine) bool {
	ranks := m.command.peers
	return len(ranks) != w.process.gangSizes[m.group] || slices.ContainsFunc(ranks, func(rank *machine) bool {
		hasEnded := rank.model.Round == m.model.Round && !w.commandExists(rank)
		return hasEnded || rank.health != running || rank.stopped || w.hasReasonToLeave(rank)
	}) || w.accepts(repeatedShrink, m.group.count(func(rank *machine) bool { return rank.isBackOnRecord && !rank.desired() }) > 0)
}

// judgeMemberLeaving judges a call that is meant to end a machine. The order to drain dies with its
// process, so each process is judged for a member that still works.
func (w *world) judgeMemberLeaving(m *machine) {
	if m.letGoBy == w.process || m.leaving && !w.commandRuns(m) || w.operator.tearsDown {
		return
	}
	w.logf("%v leaves", m)
	w.judgeReplacement(m)
	g := m.group
	isPartial := g.role == gangRole && w.isPartial(g)
	if isPartial && !w.hasReasonToLeave(m) {
		w.verdict.seen[gangGivenBack]++
	}
	if g.role == workerRole && m.forgotten && w.passesCheck(m) && g.count(w.awaitsServerFor(m)) > 0 {
		w.charge(stoppedCommand, "%v works, and goes for a successor that cannot start", m)
	}
	if w.hasTask() && g.role == headRole && !m.leaving {
		w.judgeHeadOfTask(m)
	}
	if g.role == taskRole || w.isSidecar(g) {
		w.judgeTaskLeaving(m)
	} else if w.mayRecover(m) && !w.hasReasonToLeave(m) && (g.role != gangRole || !w.mayEndRound(m)) {
		w.charge(stoppedCommand, "%v is ended without a reason", m)
	} else if w.passesCheck(m) && !m.dismissed {
		w.judgeForgottenLeaving(m)
		w.accepts(forgottenMember, m.forgotten && (g.role == headRole || g.role == gangRole))
	}
	if db := m.database; g.role == quorumRole && !m.givenUp && db != nil && db.hasServed && m.hasDisk() && slices.Contains(db.voters, m) {
		if w.votes(m) {
			w.verdict.seen[memberTurn]++
			w.judgeBesideHandOver(m, "is stopped")
		} else {
			w.verdict.seen[sickTurn]++
		}
		if w.judgeStop(m); !w.seemsUnstarted(m) {
			w.judgeQuorum(m)
		}
	}
	m.leaving, m.letGoBy = true, w.process
}

// awaitsServerFor returns a test for the successor of a forgotten worker that has not started, because it knows no server.
func (w *world) awaitsServerFor(orphan *machine) func(*machine) bool {
	return func(m *machine) bool {
		isSuccessor := m.index == orphan.index && !m.forgotten && !m.leaving
		waits := m.model.Order() == "wait" && !m.model.Started && w.reachable(m)
		return isSuccessor && waits && w.machinesIn(m.model.Needed) == nil
	}
}

// mayRecover reports whether a machine works, or has trouble that its tolerance has to cover.
func (w *world) mayRecover(m *machine) bool {
	return w.commandRuns(m) || w.ridesOutOutage(m) || m.group.role == quorumRole && m.hasDisk() && !m.stopped
}

// judgeQuorum demands that a majority works without the leaver. That also holds for a leaver that does not work,
// because a quorum without a majority can be repaired only from its disks.
func (w *world) judgeQuorum(leaver *machine) {
	db := leaver.database
	stays := func(m *machine) bool { return m != leaver && m.database == db && m.letGoBy != w.process && !m.draining }
	switch {
	case isMajority(db.voters, func(m *machine) bool { return stays(m) && w.votes(m) }):
	case w.accepts(unseenFailure, isMajority(db.voters, func(m *machine) bool { return stays(m) && w.now-m.votedAt <= blindTime })):
		w.verdict.seen[blindTurn]++
		leaver.hadBlindTurn = true
	case w.countsAsEmpty(db):
	default:
		w.charge(brokenQuorum, "%v leaves no majority of %v", leaver, db.voters)
	}
}

// isPartial reports whether a gang has some machines on record, but too few.
func (w *world) isPartial(g *group) bool {
	return g.count(func(m *machine) bool { return m.isBilled() && !m.forgotten }) > 0 &&
		g.count(func(m *machine) bool { return m.hasPower() && !m.forgotten }) < g.spec.Count
}

// judgeClusterMinute is called once a minute.
func (w *world) judgeClusterMinute() {
	if w.hasPrograms() {
		w.judgeChangeMinute()
	}
	for _, m := range w.members() {
		ailsInQuorum := m.ailingSince != 0 && m.group.role == quorumRole && !m.group.isPlain()
		if db := m.database; ailsInQuorum && db != nil && db.hasPassed && w.hasLostMajority(db) {
			m.ailingSince += time.Minute // the tolerance stands still
		}
		if m.ailingSince != 0 && w.now-m.ailingSince >= tolerance-time.Minute {
			m.dismissed, m.hasFailed = true, true
		}
		if !w.reachable(m) || m.stopped {
			w.noteAilment(m)
		} else if w.uptime-m.ailedAt > withdrawalTime {
			m.ailingSince = 0
		}
	}
}

// hasLostMajority reports whether all members of a database still exist, and at most half of them work.
func (w *world) hasLostMajority(db *database) bool {
	isLost := func(m *machine) bool { return !m.hasDisk() || m.leaving || m.forgotten || !m.model.Served }
	return !db.isUnknown() && !w.hasMajority(db) && !slices.ContainsFunc(db.voters, isLost)
}

// hasSettled reports whether a group has exactly its machines, and all of them work with the desired image.
func (w *world) hasSettled(g *group) bool {
	if g.role == scaledRole {
		return w.workersHaveSettled()
	}
	if w.switchesOver() {
		return w.replicasHaveSettled(g)
	}
	works := func(m *machine) bool {
		return w.passesCheck(m) && m.readyAt != 0 && m.desired() && m.image == g.image && !m.retired && !m.forgotten && m.endsAt == 0 &&
			w.hasWantedProgram(m) && !w.hasOldAddress(m) && (g.needs == nil || slices.ContainsFunc(m.command.servers, w.passesCheck)) &&
			(g.role != quorumRole || w.votes(m) && len(m.database.voters) == g.size())
	}
	return w.serves() && g.size() > 0 && g.count(works) == g.size() && g.count((*machine).isBilled) == g.size()
}

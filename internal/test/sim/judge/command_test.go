//go:build proof

// This file simulates the software of a cluster: databases, their workers, and the ranks of a gang.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// A command is one run of the software on a machine.
type command struct {
	founding   bool
	servers    []*machine // at the addresses that it got for the needed group
	peers      []*machine // of its own group, when it started
	startedAt  time.Duration
	blindUntil time.Duration // it passes its check until then, although it has no data
	warmAt     time.Duration // from when it can pass its check
	hungUntil  time.Duration
	isDeaf     bool // to SIGTERM, once its task has ended
	flushes    bool // it has worked until its SIGTERM, and takes flushTime to stop
	setsUp     bool // the setup of its program still runs
	bug        bug  // of its program
	hasExited  bool
	status     int           // of that exit
	exitedAt   time.Duration // likewise
	stopsAt    time.Duration // after the script's SIGTERM in a round, or 0
}

// software is what a machine of a cluster has and does.
type software struct {
	command  *command  // nil unless the script takes it to run
	database *database // on its disk, or nil
	copiedAt time.Duration
	shards   []shard          // on its disk
	replica  replica          // on its disk, in a quorum with switchover
	model    scriptmodel.Loop // of its script
	disk     programFiles
	hasQuit  bool // its image has made its command crash
}

// A database keeps its own list of members, as etcd does. A new member gets its vote once it has caught up,
// and a member that is gone keeps its vote until the change command of another one removes it.
type database struct {
	voters []*machine
	databaseStanding
}

func (w *world) startCommand(m *machine) {
	c := &command{founding: m.model.IsFounding() || w.cluster.defect == alwaysFounds,
		servers: w.machinesIn(m.model.Needed), peers: w.peersOf(m),
		startedAt: w.now, warmAt: w.now + m.between(time.Second, 20*time.Second)}
	if w.cluster.passesEarly && m.group.role == quorumRole && m.database == nil && !c.founding {
		c.blindUntil = c.warmAt + m.between(20*time.Second, 29*time.Second)
	}
	m.command = c
	w.judgeStart(m)
	w.logf("%v starts its command; founding: %t, round: %q, peers: %v, servers: %v", m, c.founding, m.model.Round, c.peers, c.servers)
	if m.group.role == gangRole && m.index == 0 {
		w.verdict.seen[gangRound]++
	}
	if m.group.role == taskRole {
		w.startProgram(m)
	}
	if w.hasPrograms() {
		w.runCode(m)
	}
	if m.group.role == workerRole && w.during(outsideOutage) {
		w.inThisBoot(m, time.Second, func() { w.exitCommand(m, 1) })
	}
	switch lifetime := m.between(time.Minute, 6*time.Minute); m.image.flaw {
	case crashes:
		w.inThisBoot(m, lifetime, func() { w.fail(m, dead) })
	case freezes:
		w.inThisBoot(m, lifetime, func() { w.fail(m, hung) })
	case quits:
		w.after(lifetime, func() {
			if m.command == c && w.crashCommand(m) {
				m.hasQuit = true
			}
		})
	}
	w.attendCommand(m)
}

// commandExists reports whether the command of a machine is a process that nobody has asked to end.
func (w *world) commandExists(m *machine) bool {
	return m.health == running && !m.stopped && !m.draining && m.command != nil && !m.command.hasExited && !m.isStopping()
}

func (w *world) isHung(m *machine) bool { return m.command != nil && w.now < m.command.hungUntil }

// commandRuns reports whether the command of a machine has no fault of its own.
func (w *world) commandRuns(m *machine) bool {
	return w.commandExists(m) && !w.isHung(m) && !m.failsToJoin && m.command.doesWork()
}

func (c *command) doesWork() bool { return !c.setsUp && !c.bug.isFatal() }

func (w *world) crashCommand(m *machine) bool { return w.exitCommand(m, statusKilled) }

func (w *world) exitCommand(m *machine, status int) bool {
	if !w.commandExists(m) {
		return false
	}
	w.logf("the command of %v exits with %d", m, status)
	m.command.hasExited, m.command.status, m.command.exitedAt = true, status, w.now
	if w.noteExit(m); m.part != nil {
		w.noteProgramExit(m.part)
	}
	w.wakeLoop(m)
	return true
}

func (w *world) hangCommand(m *machine, s step) bool {
	if !w.commandRuns(m) {
		return false
	}
	w.logf("the command of %v hangs for %v", m, s.lasts)
	if m.command.hungUntil = w.now + s.lasts; m.part != nil {
		m.part.hasHung, m.hadTrouble = true, true
	}
	return true
}

// signalCommand sends SIGTERM, and returns how long the command takes to exit.
func (w *world) signalCommand(m *machine) time.Duration {
	if m.isStopping() {
		return m.command.stopsAt - w.now
	}
	if m.isBlocked() || m.command.isDeaf && w.isSpare(m) {
		return forever
	}
	if m.part != nil {
		m.part.signalled = !m.command.hasExited
	}
	return max(m.command.hungUntil-w.now, m.between(time.Second, 40*time.Second))
}

// attendCommand lets a command do its next step.
func (w *world) attendCommand(m *machine) {
	switch {
	case !w.commandRuns(m):
	case w.switchesOver():
		w.attendReplica(m)
	case m.group.role.keepsData():
		w.attendDatabase(m)
	case m.group.role == gangRole && w.cluster.ranksExit:
		if slices.ContainsFunc(m.command.peers, func(rank *machine) bool { return rank.model.Round == m.model.Round && !w.commandExists(rank) }) {
			w.crashCommand(m)
		}
	}
}

// passesCheck is the health command.
func (w *world) passesCheck(m *machine) bool {
	switch {
	case !w.commandRuns(m) || w.now < m.command.warmAt || m.isBlocked():
		return false
	case w.switchesOver():
		return w.replicaPasses(m)
	case m.group.role.keepsData():
		return w.now < m.command.blindUntil || w.votes(m) && m.database.hasServed && (!w.cluster.checksMajority || w.hasMajority(m.database))
	case m.group.role == workerRole:
		return slices.ContainsFunc(m.command.servers, func(server *machine) bool { return w.passesCheck(server) && !server.breaksClients() })
	}
	return true
}

func (w *world) votes(m *machine) bool {
	return w.commandRuns(m) && m.database != nil && slices.Contains(m.database.voters, m)
}

func (w *world) hasMajority(db *database) bool {
	return isMajority(db.voters, func(m *machine) bool { return m.database == db && w.votes(m) })
}

func isMajority(voters []*machine, is func(*machine) bool) bool {
	n := 0
	for _, m := range voters {
		if is(m) {
			n++
		}
	}
	return n > len(voters)/2
}

func (w *world) attendDatabase(m *machine) {
	if m.database == nil {
		w.findDatabase(m)
	}
	db := m.database
	if db == nil {
		return
	}
	if m.copiedAt != 0 && w.now >= m.copiedAt && w.hasMajority(db) {
		w.logf("%v has caught up", m)
		db.voters, m.copiedAt = append(db.voters, m), 0
	}
	if !db.hasServed && w.hasMajority(db) {
		w.judgeFounding(m)
	}
	if db.hasServed && w.needsHead() {
		w.hostJobSystem(db)
	}
	if w.votes(m) {
		m.votedAt = w.now
	}
}

// findDatabase fills an empty disk. The command believes SWACTOR_FOUNDING, and does not first look
// whether its peers have a database.
func (w *world) findDatabase(m *machine) {
	g, c := m.group, m.command
	named := slices.IndexFunc(g.databases, func(db *database) bool { return slices.Contains(db.voters, m) })
	switch {
	case g.omission == lacksMembership:
	case g.role == headRole && !c.founding:
		m.database = &database{voters: []*machine{m}, databaseStanding: databaseStanding{hasServed: true}}
	case len(c.peers) == 1 && g.size() <= 1 && !c.founding: // a single database restores its backup
		if w.now >= c.warmAt { // until then, its disk has nothing that the backup lacks
			m.database = &database{voters: []*machine{m}, databaseStanding: databaseStanding{hasServed: true}}
			g.databases = append(g.databases, m.database)
		}
	case named >= 0: // another founder has started first
		m.database = g.databases[named]
	case c.founding:
		m.database = &database{voters: slices.Clone(c.peers)}
		if g.role == headRole {
			m.database.voters = []*machine{m}
		}
		g.databases = append(g.databases, m.database)
	default:
		for _, peer := range w.machinesIn(m.model.Own) {
			if w.votes(peer) && w.hasMajority(peer.database) {
				m.database, m.copiedAt = peer.database, w.now+m.between(time.Second, 3*time.Minute)
				return
			}
		}
	}
}

// applyChange is the change command, and reports whether it has succeeded.
func (w *world) applyChange(m *machine) bool {
	if !w.commandRuns(m) || w.changeFails(m) {
		return false
	}
	if w.switchesOver() {
		return w.promoteOrphan(m)
	}
	if m.group.role == workerRole {
		m.command.servers = w.machinesIn(m.model.Needed)
		return true
	}
	return w.now < m.command.blindUntil || w.prune(m) // a member that knows no database finds nothing to remove
}

// prune removes the voters that the list lacks, and reports whether it has succeeded. Like etcd, the database
// refuses a removal that would cost its majority.
func (w *world) prune(m *machine) bool {
	if !w.votes(m) || !w.hasMajority(m.database) {
		return false
	}
	db, listed := m.database, w.peersOf(m)
	for _, voter := range slices.Clone(db.voters) {
		if slices.Contains(listed, voter) {
			continue
		}
		rest := slices.DeleteFunc(slices.Clone(db.voters), func(other *machine) bool { return other == voter })
		if !isMajority(rest, w.votes) {
			return false
		}
		w.logf("%v removes %v from the database", m, voter)
		if w.votes(voter) && !voter.forgotten && !voter.leaving && !voter.givenUp {
			w.charge(stoppedCommand, "%v has a list without %v, which works", m, voter)
		}
		db.voters = rest
	}
	for _, learner := range m.group.rented {
		if learner.database == db && learner.forgotten && !slices.Contains(listed, learner) {
			learner.copiedAt = 0 // it is removed too, and so never gets its vote
		}
	}
	return true
}

//go:build proof

// This file says what a change of a program must not cost. It looks only at what the machines run, and at the calls that
// end them. The verdicts on disks and majorities hold as in any cluster, and a fault of a program excuses none of them.

package judge

import (
	"slices"
	"time"
)

const (
	wastedMachine offence = "machines replaced for a fault of their program"
	wentBack      offence = "programs that go back by themselves"
	mismatch      offence = "programs started on an older image or beside another in one round"
	lostChange    offence = "corrections that do not arrive"
)

// restartInPlace is counted in verdict.seen.
const restartInPlace incident = "restart of a working command for a program"

// changeLedger is what the verdict needs to know about the changes of a group.
type changeLedger struct {
	restarts    int           // that the operator has asked for
	restartedAt time.Duration // when the last of them was asked for that the store has, or 0
	together    []*code       // with which the operator has allowed all commands to stop at once
	// establishedFrom is since when the last code was wanted that has worked on all machines for reactionTime.
	establishedFrom, settledFor time.Duration
}

// changeStanding is what the verdict needs to know about the program of a machine.
type changeStanding struct {
	codeWantedFrom time.Duration // as it was when the machine got its code
	sameRestarts   int           // installations that have changed nothing
	owesPass       bool          // it has worked until it was stopped for a program, and not since
	// failedAlone says that the service has heard it fail a check which a majority passed, and that it still hangs.
	failedAlone bool
	aloneFor    time.Duration
	followedFor time.Duration // as a proxy
}

// suffersFromProgram reports whether a new machine would fail as this one does. Its exits and checks are then no reason to replace it.
func (w *world) suffersFromProgram(m *machine) bool {
	if !w.hasPrograms() || m.disk.installed == nil || m.image.flaw != sound || w.isHung(m) {
		return false
	}
	fails := func(other *machine) bool {
		c := other.disk.installed
		return c != nil && (c.bug.isFatal() || c.bug == exitsLater)
	}
	if h := m.hooksOf(m.disk.checked); fails(m) || h.failsCheck && !h.hasExpired {
		return true
	}
	return m.group.role == workerRole && m.command != nil && slices.ContainsFunc(m.command.servers, (*machine).breaksClients)
}

func (m *machine) breaksClients() bool { return m.command != nil && m.command.bug == breaksClients }

// judgeReplacement is called when the service begins to end a machine. Only failed machines halt the rollout of an image, so
// one that has never worked with a new image may go.
func (w *world) judgeReplacement(m *machine) {
	g := m.group
	isDown := !w.reachable(m) || m.stopped || m.ailingSince != 0
	isUnwanted := m.dismissed || m.forgotten || m.standIn || m.leaving || m.orderedAway
	isSpareRank := g.role == gangRole && w.isPartial(g)
	if !w.suffersFromProgram(m) || isDown || isUnwanted || isSpareRank {
		return
	}
	if !w.accepts(blamedImage, !m.model.Served && m.image != g.rented[0].image) {
		w.charge(wastedMachine, "%v is ended, and has %v", m, m.disk.installed)
	}
}

// judgeSwitch is called before a command is stopped for another release.
func (w *world) judgeSwitch(m *machine) {
	g, next := m.group, m.disk.fetched.code
	if !w.passesCheck(m) && !w.votes(m) || w.isCondemned(m) {
		return
	}
	w.verdict.seen[restartInPlace]++
	if g.role == gangRole || slices.Contains(g.together, next) {
		return
	}
	if w.pausedFor > time.Minute && w.isPaused() {
		w.charge(stoppedCommand, "%v restarts for %v in a pause", m, next)
	}
	if g.role == quorumRole && w.votes(m) && w.hasMajority(m.database) {
		w.judgeSwitchInQuorum(m)
	}
	if m.hasPassed() {
		w.judgeBatch(m, next)
		w.judgeCanary(m, next)
		w.judgeProxies(m, proxiedStop)
		m.owesPass = true
	}
}

// judgeSwitchInQuorum demands that a majority works while a member restarts.
func (w *world) judgeSwitchInQuorum(m *machine) {
	voters := m.database.voters
	works := func(other *machine) bool { return other != m && w.votes(other) }
	seemsToWork := func(other *machine) bool {
		isKnown := other.failedAlone && !w.operator.restored
		return works(other) || w.commandExists(other) && w.isHung(other) && !isKnown
	}
	isBlind := m.hasBrokenCheck() && !isMajority(voters, works) && isMajority(voters, seemsToWork)
	if !w.accepts(smallQuorumRestart, len(voters) <= 2) && !w.accepts(blindRestart, isBlind) {
		w.judgeQuorum(m)
	}
}

// judgeBatch allows one machine to be down for a program that has worked nowhere, and MaxUnavailable for any other.
func (w *world) judgeBatch(m *machine, next *code) {
	g, budget := m.group, 1
	if next.hasPassed {
		budget = max(1, int(g.spec.Rollout.MaxUnavailable))
	}
	isDown := func(other *machine) bool {
		isMember := other.hasDisk() && !other.leaving && !other.forgotten
		// The first call to end such a machine may come some seconds after the service has given it up.
		isKilled := other.health == hung && other.hasFailed && other.disk.installed != nil && other.disk.installed.bug == killsMachine
		return other != m && other.owesPass && isMember && !isKilled
	}
	if down := g.count(isDown); down >= budget {
		w.charge(stoppedTwice, "%v restarts for %v, and %d others have not recovered from their restarts", m, next, down)
	}
}

// judgeInstallation is called before a machine starts with another release, or for the first time.
func (w *world) judgeInstallation(m *machine, next *code) {
	g, last := m.group, m.disk.installed
	w.logf("%v installs %v", m, next)
	switch {
	case last == next:
		if m.sameRestarts++; m.sameRestarts > g.restarts {
			w.charge(stoppedCommand, "%v has restarted for %v, which it had", m, next)
		}
		return
	case last != nil && next.wantedUntil <= m.codeWantedFrom:
		w.charge(wentBack, "%v goes from %v to %v", m, last, next)
	case last == nil && next.wantedUntil <= g.establishedFrom && m.image == g.image && !w.accepts(forgottenProgram, w.lacksWitness(g)):
		w.charge(wentBack, "%v begins with %v, and all machines have worked with a later one", m, next)
	}
	hasWorked, keepsCrashing := last != nil && last.bugOn(m) == noBug, g.role == quorumRole && m.hasQuit
	if hasWorked && m.image.number < next.leastImage && !w.accepts(presumedSpec, m.wasAdopted) && !w.accepts(blamedProgram, keepsCrashing) {
		w.charge(mismatch, "%v gets %v, which needs a later image", m, next)
	}
	m.codeWantedFrom = next.wantedFrom
}

// lacksWitness reports whether the service has an old program from a backup, and no machine can tell it of a later one.
func (w *world) lacksWitness(g *group) bool {
	return g.deployed != g.wanted && g.count(func(m *machine) bool {
		hasLater := m.disk.installed != nil && m.disk.installed != g.deployed.code
		return hasLater && m.loaded && w.loops(m) && w.reachable(m)
	}) == 0
}

// judgeRound is called when a command has started. All ranks of a round need the same code.
func (w *world) judgeRound(m *machine) {
	for _, peer := range m.command.peers {
		if m.model.Round != "" && peer.model.Round == m.model.Round && peer.disk.installed != m.disk.installed {
			w.charge(mismatch, "%v has %v, and %v has %v", m, m.disk.installed, peer, peer.disk.installed)
		}
	}
}

// hasWantedProgram reports whether all that the operator has asked for has reached a machine whose command runs.
func (w *world) hasWantedProgram(m *machine) bool {
	if !w.hasPrograms() {
		return true
	}
	g := m.group
	hasHooks := m.hooksOf(m.disk.fetched) == g.wanted.hooks && m.hooksOf(m.disk.checked) == g.wanted.hooks
	return hasHooks && m.disk.installed == g.wanted.code && m.command.startedAt >= g.restartedAt
}

// lacksChange reports whether a machine that could have the wanted code still has another.
func (w *world) lacksChange(m *machine) bool {
	return w.loops(m) && m.disk.installed != nil && m.disk.installed != m.group.wanted.code
}

func (w *world) isPaused() bool { return w.serves() && w.process.told.pace != resume }

// judgeChangeMinute is called once a minute.
func (w *world) judgeChangeMinute() {
	lasts(&w.pausedFor, w.isPaused(), forever)
	passes := func(m *machine) bool { return m.hasPassed() && w.reachable(m) && w.votes(m) }
	for _, m := range w.members() {
		lasts(&m.followedFor, w.followsList(m), forever)
		hangsInSight := w.isHung(m) && w.serves() && w.reachable(m)
		isAlone := hangsInSight && m.database != nil && isMajority(m.database.voters, passes)
		m.failedAlone = lasts(&m.aloneFor, isAlone, 2*time.Minute) || m.failedAlone && w.isHung(m)
	}
	for _, g := range w.groups {
		if lasts(&g.settledFor, g.wanted.isSound() && w.hasSettled(g), reactionTime) {
			g.establishedFrom = g.wanted.code.wantedFrom
		}
	}
}

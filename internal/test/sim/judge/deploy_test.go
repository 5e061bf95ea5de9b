//go:build proof

// This file adds programs that kill their machine or stop slowly to the stories of change_test.go, and says what a deploy owes
// to its other machines, its commands and its proxies.

package judge

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

const (
	spreadKiller    offence = "programs that kill their machine in a second slot"
	killedInStop    offence = "working commands killed before the time of a drain"
	failedAtProxy   offence = "requests that a proxy sends to a server that was stopped as planned"
	erasedByMistake offence = "founders erased for an accident"
)

const killingProgram incident = "program that kills its machine"

// These are counted in verdict.seen.
const (
	killedMachine incident = "machine that its program brings down"
	slowStop      incident = "command that takes minutes to stop for a deploy"
	proxiedStop   incident = "stop of a server behind a working proxy"
	proxiedLeave  incident = "planned end of a machine behind a working proxy"
)

// flushTime is how long a slow command takes to stop. It is longer than scriptmodel.StopLimit.
const flushTime = 4 * time.Minute

var deployIncidents = joined(incidents{killingProgram: shipCode(killsMachine)}, maps.Clone(changeIncidents))

// deployStories are changeStories in which some programs kill their machine or stop slowly.
var deployStories = rapid.Map(changeStories, func(s story) story {
	s.incidents, s.cluster.stopsSlowly = deployIncidents, s.seed%4 == 0
	for i, step := range s.steps {
		isFatal := step.incident == "program that exits at once" || step.incident == "program that never serves"
		if isFatal && step.pick%5 < 2 {
			s.steps[i].incident = killingProgram
		}
	}
	return s
})

// killMachine freezes a machine, as a bad driver would.
func (w *world) killMachine(m *machine) {
	w.verdict.seen[killedMachine]++
	if code := m.disk.installed; m.owesPass {
		code.victim, code.restartsAtKill = m, m.group.restarts
	}
	w.fail(m, hung)
}

// judgeCanary is called before a working machine restarts. A slot that cannot get a machine is no canary, and a restored
// store does not know it.
func (w *world) judgeCanary(m *machine, next *code) {
	victim := next.victim
	if victim == nil || victim.index == m.index || next.restartsAtKill != m.group.restarts {
		return
	}
	hasSuccessor := m.group.count(func(other *machine) bool { return other.index == victim.index && other.isBilled() }) > 0
	if hasSuccessor && victim.desired() && !w.operator.restored {
		w.charge(spreadKiller, "%v restarts for %v, which has killed %v", m, next, victim)
	}
}

// timeToStop is called at the SIGTERM of a deploy or a round, and takes the time that the command would usually need.
func (w *world) timeToStop(m *machine, usual time.Duration) time.Duration {
	works := m.hasPassed() && w.passesCheck(m)
	if m.command.flushes = works && m.model.Round == "" && w.cluster.stopsSlowly; m.command.flushes {
		w.verdict.seen[slowStop]++
		return flushTime
	}
	return usual
}

// judgeKill is called when the script has run out of the time that the service gave it. A restored store has lost that time.
func (w *world) judgeKill(m *machine, after time.Duration) {
	isOwed := m.command.flushes && after < provisioning.DefaultDrainTimeout && m.group.omission == notOmitted
	if !w.accepts(slowCommand, !isOwed || w.operator.restored) {
		w.charge(killedInStop, "%v is killed after %v", m, after)
	}
}

// followsList reports whether a worker acts as a proxy now.
func (w *world) followsList(m *machine) bool {
	hasHook := m.group.role == workerRole && w.cluster.workersReload && !w.changeFails(m)
	return hasHook && w.commandRuns(m) && w.reachable(m)
}

// judgePlannedStop is called before each call that is meant to end a machine. A server that has been well has to leave the
// lists first, unless something forces it to go, its whole group goes, or it has handed its data over.
func (w *world) judgePlannedStop(m *machine) {
	g := m.group
	isPlanned := m.retired || m.standIn || m.image != g.image || !m.desired()
	isForced := m.endsAt != 0 || m.hasFailed || m.givenUp || m.forgotten
	groupGoes := w.operator.tearsDown || m.orderedAway || g.spec.Count == 0
	isWell := w.passesCheck(m) && w.reachable(m) && w.uptime-m.ailedAt > withdrawalTime
	if isPlanned && isWell && !m.leaving && !isForced && !groupGoes && !g.handsOver && g.role != gangRole {
		w.judgeProxies(m, proxiedLeave)
	}
}

// judgeProxies is called when a working server is stopped. Each proxy sends a request to each of its servers then.
func (w *world) judgeProxies(server *machine, kind incident) {
	isAlternative := func(other *machine) bool { return other != server && w.isDependable(other) }
	for _, proxy := range w.members() {
		works := w.followsList(proxy) && !proxy.forgotten && proxy.followedFor >= 2*time.Minute
		if !works || proxy.group.needs != server.group || !slices.ContainsFunc(proxy.command.servers, isAlternative) {
			continue
		}
		if w.verdict.seen[kind]++; slices.Contains(proxy.command.servers, server) {
			w.charge(failedAtProxy, "%v still sends to %v", proxy, server)
		}
	}
}

// judgeFounderErased is called when the service destroys a disk of a database that has never passed a check. With a program,
// only an edit or a drain may cause that.
func (w *world) judgeFounderErased(m *machine) {
	isUnwanted := m.image != m.group.image || m.retired || !m.desired() || m.forgotten
	if w.hasPrograms() && m.model.HooksOf != "" && !isUnwanted {
		w.charge(erasedByMistake, "%v is destroyed, and has data", m)
	}
}

// Few drawn stories stop a server that has been well for long, behind a proxy that works.
func TestPlannedStopsBehindAProxy(t *testing.T) {
	cluster := clusterSetting{roles: []role{quorumRole, workerRole}, workersReload: true, programs: bareBoots}
	playDrills(t, []drill{
		{name: "a drain", story: clusterOf(cluster, 3, 1), shows: []incident{proxiedLeave}, steps: []step{{wait: 10 * time.Minute, incident: "drain of a group"}}},
		{name: "a new image", story: clusterOf(cluster, 3, 1), shows: []incident{proxiedLeave}, steps: []step{{wait: 10 * time.Minute, incident: "good image"}}},
	})
}

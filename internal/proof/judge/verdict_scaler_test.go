//go:build proof

// This file says what the users of a job system would not accept. Each exception is a limit that
// docs/agents.md names.

package judge

import (
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

const (
	leftRegistration offence = "registrations without a machine"
	secondSecret     offence = "machines enrolled twice"
	lostToTrouble    offence = "machines given up for trouble of the job system"
	withoutCanary    offence = "agents closed before a new one has connected"
)

var scalerOffences = []offence{killedJob, leakedMachine, leftRegistration, secondSecret, rentedTwice, lostToTrouble, neverHalted,
	withoutCanary, notConverged, failedRequest, aboveLimit, starvation, purposeless}

func (w *world) judgeScalerRent(m *machine) {
	g, spend := m.group, m.price
	for _, other := range w.machines {
		spend += other.price
	}
	if limit := w.operator.shape.MaxSpendPerHour; len(w.machines) >= w.pool.Max+g.surge() || limit > 0 && spend > limit {
		w.charge(aboveLimit, "%v is rented beside %v, for %v in all", m, w.machines, spend)
	}
	if m.image.failures >= haltAfter+g.spec.Count+g.surge() && w.hasGoodFallback() {
		w.charge(neverHalted, "%v is rented after %d failures", m, m.image.failures)
	}
}

// judgeScalerLeaving judges the first call that is meant to end a machine.
func (w *world) judgeScalerLeaving(m *machine) {
	m.uselessFor, m.seemedIdle = 0, m.claims > 0 && w.now-m.busySince <= surveyAge+latency
	switch flaw := m.image.flaw; {
	case flaw == neverConnects && m.agentName != "" && w.uptime-m.readyAt >= offlineTime && !m.drained,
		flaw == doesNothing && m.exitStatus == "0" && !m.drained:
		m.image.failures++
	case flaw != sound && m.failed && w.agedInDowntime(m): // it seems stable, which clears the failures of its slot
		m.image.failures = max(0, m.image.failures-(haltAfter-1))
	default:
		w.noteTrial(m)
	}
	lies := w.suffers(listsAllOffline) || w.suffers(listsNobody)
	if lies && m.connectedAt != 0 {
		w.noteBadLuck(m)
	}
	// The scaler tests a lie of an hour, and believes one if it may have only one machine.
	troubledFor := w.now - w.system.troubledAt
	blind := w.suffers(systemDown) || w.suffers(systemThrottles) || lies && w.pool.Max > 1 && troubledFor < time.Hour
	if blind && troubledFor > 10*time.Minute && w.isWitness(m) && w.fit(m) && !w.due(m) && !m.standIn && !m.group.floats() {
		w.charge(lostToTrouble, "%v works, and is as desired", m)
	}
}

// agedInDowntime reports whether the service was down while a machine was ready, and the machine
// is no longer young. To the library, that time counts as the machine's uptime.
func (w *world) agedInDowntime(m *machine) bool {
	age := w.now - m.bootedAt
	return m.readyAt != 0 && age >= provisioning.DefaultStableAfter && age > w.uptime-m.readyAt+time.Minute
}

// judgeBusyDrain judges the drain of an agent with a job. If the policy lets no node be missing, a
// rollout may close it only after an agent with another image has connected.
func (w *world) judgeBusyDrain(m *machine) {
	w.noteCanaries()
	g := m.group
	hasOtherReason := m.seemedIdle || m.dear || m.standIn || m.resized || g.ages || g.floats() || w.operator.tearsDown || w.system.doubted
	if r := g.spec.Rollout; r.Surge == 0 || r.MaxUnavailable > 0 || m.image == g.image || hasOtherReason || !w.fit(m) || !w.isConnected(m) {
		return
	}
	if w.verdict.seen["turn of a busy agent"]++; !m.superseded {
		w.charge(withoutCanary, "%v works", m)
	}
}

func (w *world) noteCanaries() {
	for _, m := range w.machines {
		m.superseded = m.superseded || slices.ContainsFunc(w.machines, func(other *machine) bool {
			return other.image != m.image && other.connectedAt != 0
		})
	}
}

// isWitness reports whether the scaler can know that an agent has been online and still runs.
func (w *world) isWitness(m *machine) bool {
	return m.connectedAt != 0 && m.connectedAt+2*time.Minute < w.system.troubledAt && m.takesJobs() && m.silentAt == 0 && !m.hangs && !m.agentExited
}

func (w *world) judgeScalerMinute() {
	if w.operator.tearsDown {
		return
	}
	for _, m := range w.machines { // a new machine cannot show in a lie that it works
		if m.connectedAt > w.system.troubledAt-2*time.Minute && (w.suffers(listsAllOffline) || w.suffers(listsNobody)) {
			w.noteBadLuck(m)
		}
	}
	lies := w.suffers(listsAllOffline) || w.suffers(listsNobody)
	w.system.doubted = lies || w.system.doubted && len(w.machines) > 0 && !slices.ContainsFunc(w.machines, w.isConnected)
	w.noteCanaries()
	w.judgeQueue()
	for _, m := range w.machines {
		w.judgeAgentBill(m)
	}
}

// judgeQueue looks for jobs that wait for a machine that nobody rents.
func (w *world) judgeQueue() {
	waiting := w.waitingJobs()
	short := waiting > 0 && w.serves() && w.systemWorks() && w.machinesAreToBeHad()
	if short {
		stuck := w.sleepingSlots() + w.refusedSlots()
		connects := func(m *machine) bool {
			return w.boots(m) || m.readyAt != 0 && m.connectedAt == 0 && m.uselessFor < 2*offlineTime
		}
		short = waiting > w.roomOn(connects)+stuck*w.pool.places() && w.limitsAllowRent(stuck)
	}
	if lasts(&w.withoutRent, short, probeTime) {
		w.charge(starvation, "%d jobs wait, and too few machines boot: %v", waiting, w.machines)
	}
}

// judgeAgentBill looks for a machine that stays although no job needs it.
func (w *world) judgeAgentBill(m *machine) {
	canGo := w.serves() && w.systemWorks() && w.mayCallProvider() && (w.reachable(m) || m.health != running)
	needed, stay := w.purpose(m)
	alone := m.hangs && w.pool.Max > 1 && !slices.ContainsFunc(w.machines, w.isConnected)
	switch {
	case m.readyAt == 0, m.claims > 0, m.silentAt != 0:
	case w.system.doubted && !m.image.flaw.connects(): // to the scaler, the lie goes on
		needed = true
	case alone && slices.ContainsFunc(w.machines, func(m *machine) bool { return m.image.flaw != sound }): // no new agent settles the doubt
		needed = true
	case !w.isConnected(m):
		needed, stay = false, m.group.keepTime()
	case !m.leaving && slices.ContainsFunc(w.machines, w.wasClosedInVain): // the free places of that one are lost
		needed = true
	}
	if m.group.count(func(m *machine) bool { return m.hangs && m.health == running }) >= 2 { // that looks like a lie
		stay += w.pool.MaxJobTime
	}
	if m.hangsAlone = m.hangsAlone || alone; m.hangsAlone {
		stay += 2 * offlineTime // until the scaler rents a machine to test the list, and for its boot
	}
	if stay += offlineTime + reactionTime; lasts(&m.uselessFor, canGo && !needed, stay) {
		m.uselessFor = -convergeTime // so that it counts once
		w.charge(purposeless, "%v has had no purpose for %v", m, stay)
	}
}

// wasClosedInVain reports whether a lie has made the scaler drain an agent that has a job.
func (w *world) wasClosedInVain(m *machine) bool {
	r := w.system.registrations[m.agentName]
	return r.hasJob() && r.closed && !m.leaving
}

// judgeRegistrations looks at the job system after the teardown, once the service could reach it.
func (w *world) judgeRegistrations() {
	for able := time.Duration(0); !lasts(&able, w.serves() && w.systemWorks(), reactionTime); {
		w.run(time.Minute)
	}
	for _, name := range slices.Sorted(maps.Keys(w.system.registrations)) {
		w.charge(leftRegistration, "%s is left after the teardown", name)
	}
}

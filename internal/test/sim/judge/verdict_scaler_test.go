//go:build proof

// This file says what the users of a job system would not accept.

package judge

import (
	"maps"
	"slices"
	"time"
)

const (
	leftRegistration offence = "registrations without a machine"
	secondSecret     offence = "machines enrolled twice"
	withoutCanary    offence = "agents closed before a new one has connected"
	byFormerLeader   offence = "agents closed or removed by a former leader"
)

// These are counted in verdict.seen.
const (
	mostlyOffline  incident = "minute in which most agents are offline"
	waitForBadBoot incident = "minute in which a job waits beside a bad boot"
)

// drainMargin is what a drain adds to MaxJobTime.
const drainMargin = 10 * time.Minute

func (w *world) judgeScalerRent(m *machine) {
	g := m.group
	w.judgeSpend(m)
	if w.router != nil {
		w.noteOverflow(m)
	}
	if w.needsHead() {
		w.judgeWorkerRent(m)
	}
	most := w.pool.Max
	if w.isPlainQueue() { // their stories lower Max
		most = w.maxInForce()
	}
	if g.count((*machine).isBilled) >= most+g.surge() {
		w.charge(aboveLimit, "%v is rented beside %v", m, w.machines)
	}
	if w.mustHaveHalted(m.image, g) {
		w.charge(neverHalted, "%v is rented after %d failures", m, m.image.failures)
	}
}

// judgeScalerLeaving judges the first call that is meant to end a machine.
func (w *world) judgeScalerLeaving(m *machine) {
	if w.needsHead() {
		w.noteHead()
	}
	m.seemedIdle = m.claims == 0 || w.now-m.busySince <= surveyAge+latency
	m.seemedIdle = m.seemedIdle || w.wasCutOff(m) || m.idleInPause // the pause has delayed its release
	m.leftSilent = m.silentAt != 0
	if m.deaf && w.waitingJobs() > 0 {
		w.verdict.seen[replacedDeaf]++
	}
	if w.seemsBusy(m) {
		w.verdict.seen[replacedStale]++
	}
	switch flaw := m.image.flaw; {
	case flaw == agentsHang && m.hangs && m.uses*w.pool.MaxUses == 0:
		m.image.failures++
	case flaw == neverConnects && m.agentName != "" && w.uptime-m.readyAt >= offlineTime && !m.drained:
		m.image.failures++
	case flaw != sound && m.failed && w.accepts(agedUnseen, w.agedInDowntime(m)): // it seems stable, which clears the failures of its slot
		m.image.failures = max(0, m.image.failures-(haltAfter-1))
	default:
		w.noteTrial(m)
	}
	lies := w.suffers(listsAllOffline) || w.suffers(listsNobody)
	if lies && m.connectedAt != 0 {
		w.noteBadLuck(m)
	}
}

// agedInDowntime reports whether a machine is older than its trial only with the time for which the service was down.
func (w *world) agedInDowntime(m *machine) bool {
	age := w.now - m.bootedAt
	return m.readyAt != 0 && age >= provingTime && w.uptime-m.readyAt < min(provingTime, age-time.Minute)
}

// judgeBusyDrain judges the drain of an agent with a job. If the policy lets no node be missing, a
// rollout may close it only after an agent with another image has connected.
func (w *world) judgeBusyDrain(m *machine) {
	w.noteCanaries()
	g := m.group
	decidedAt := w.now
	if m.leaving {
		decidedAt = m.leftAt
	}
	lieEndsAt := max(w.system.until[listsNobody], w.system.until[listsAllOffline])
	seemedHung := w.accepts(loneAgent, w.pool.Max == 1 && decidedAt < lieEndsAt+reactionTime)
	wasDoubted := w.system.doubted || w.system.troubledAt <= decidedAt && decidedAt < lieEndsAt // the call may come after the lie
	hasOtherReason := m.seemedIdle || m.leftSilent || seemedHung || m.dear || m.standIn || m.resized || m.wasUnwanted || g.ages || g.floats() || w.operator.tearsDown || wasDoubted
	if r := g.spec.Rollout; r.Surge == 0 || r.MaxUnavailable > 0 || m.image == g.image || hasOtherReason || !w.fit(m) || !w.isConnected(m) {
		return
	}
	if w.verdict.seen["turn of a busy agent"]++; !m.superseded && !w.hasWorkingStandIn(g) {
		w.charge(withoutCanary, "%v works", m)
	}
}

// hasWorkingStandIn reports whether a group can spare a machine, even if no new image has worked yet.
func (w *world) hasWorkingStandIn(g *group) bool {
	works := w.isConnected
	if w.scheduler == nil { // the agents of a pool register nowhere
		works = w.works
	}
	return g.count(func(m *machine) bool { return m.standIn && !m.leaving && works(m) }) > 0
}

func (w *world) noteCanaries() {
	for _, m := range w.machines {
		m.superseded = m.superseded || slices.ContainsFunc(w.machines, func(other *machine) bool {
			return other.image != m.image && other.connectedAt != 0
		})
	}
}

// wasCutOff reports whether the scaler may not know yet that an agent is connected again.
func (w *world) wasCutOff(m *machine) bool {
	return m.offlineUntil != 0 && w.now < m.offlineUntil+reactionTime
}

// judgeCaller judges a call that takes an agent out of service.
func (c systemClient) judgeCaller(does string, r *registration) {
	if c.caller.deposed != nil && r != nil && r.machine != nil && r.machine.takesJobs() && !r.machine.leaving {
		c.charge(byFormerLeader, "it %s %v", does, r.machine)
	}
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
	w.noteFalseClaims()
	if w.isPlainQueue() {
		w.noteSignals()
	}
	if offline := w.groups[0].count(w.isCutOff); offline >= 2 && 2*offline > len(w.machines) {
		w.verdict.seen[mostlyOffline]++
	}
	for _, m := range w.machines {
		m.idleInPause = w.during(pausedAll) && m.claims == 0 || m.idleInPause && (w.now < w.until[pausedAll]+reactionTime || !w.serves())
		if m.neverBoots && w.waitingJobs() > 0 {
			w.verdict.seen[waitForBadBoot]++
		}
	}
}

// judgeRegistrations looks at the job system after the teardown, once the service could reach it.
func (w *world) judgeRegistrations() {
	for able := time.Duration(0); !lasts(&able, w.serves() && w.systemWorks(), reactionTime); {
		w.run(time.Minute)
	}
	for _, name := range slices.Sorted(maps.Keys(w.system.registrations)) {
		if w.hasScaler(name) {
			w.charge(leftRegistration, "%s is left after the teardown", name)
		}
	}
	w.judgeNamesAtTheEnd()
}

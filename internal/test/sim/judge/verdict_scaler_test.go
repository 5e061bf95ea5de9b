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
	lostToTrouble    offence = "machines given up for trouble of the job system"
	withoutCanary    offence = "agents closed before a new one has connected"
	pastTheBrake     offence = "machines given up while most agents were offline"
	byFormerLeader   offence = "agents closed or removed by a former leader"
	heldByBadBoot    offence = "minutes in which a bad boot holds a job after its first ten"
)

// drainMargin is what a drain adds to MaxJobTime.
const drainMargin = 10 * time.Minute

var scalerOffences = []offence{killedJob, leakedMachine, leftRegistration, secondSecret, rentedTwice, lostToTrouble, neverHalted,
	pastTheBrake, byFormerLeader, withoutCanary, heldByBadBoot, notConverged, failedRequest, aboveLimit, starvation, purposeless}

func (w *world) judgeScalerRent(m *machine) {
	g := m.group
	w.judgeSpend(m)
	w.judgeRentAfterRefusals(m)
	w.judgeRentAfterCrashes(m)
	if w.router != nil {
		w.judgeRoutedRent(m)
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
	m.uselessFor, m.seemedIdle = 0, m.claims == 0 || w.now-m.busySince <= surveyAge+latency
	m.seemedIdle = m.seemedIdle || w.wasCutOff(m) || m.idleInPause // the pause has delayed its release
	m.leftOnline, m.leftSilent = w.recent(m.ranAt), m.silentAt != 0
	w.judgeBrake(m)
	if m.deaf && w.waitingJobs() > 0 {
		w.verdict.seen[replacedDeaf]++
	}
	if w.seemsBusy(m) {
		w.verdict.seen[replacedStale]++
	}
	w.judgeWaste(m)
	w.noteRefusedLeaving(m)
	switch flaw := m.image.flaw; {
	case flaw == agentsHang && m.hangs && m.uses*w.pool.MaxUses == 0:
		m.image.failures++
	case flaw == neverConnects && m.agentName != "" && w.uptime-m.readyAt >= offlineTime && !m.drained,
		flaw == doesNothing && m.exitStatus == "0" && !m.drained:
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
	// The scaler tests a lie of an hour, and believes one if it may have only one machine.
	troubledFor := w.now - w.system.troubledAt
	blind := w.suffers(systemDown) || w.suffers(systemThrottles) || lies && !w.accepts(loneAgent, w.pool.Max == 1) && troubledFor < time.Hour
	blind = blind || w.needsHead() && w.now-w.headServedAt > reactionTime
	// An agent that is absent and wanted counts as dismissed once its probe sees no job (J6), and a lie looks the same.
	if w.namesAgents() && w.scheduler.probes && w.accepts(dismissedByLie, w.suffers(listsNobody) && m.seemedIdle) {
		return
	}
	isAboveMax := m.resized && w.recent(w.resizedAt)
	if blind && !isAboveMax && troubledFor > 10*time.Minute && w.isWitness(m) && w.fit(m) && !w.due(m) && !m.standIn && !m.group.floats() && !m.wasUnwanted && !m.idleInPause {
		if lies && w.scheduler.probes && m.seemedIdle && w.mayYield() { // jobs without room get the place of a machine whose probe sees no job
			return
		}
		w.charge(lostToTrouble, "%v works, and is as desired", m)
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
	seemedHung := w.accepts(loneAgent, w.pool.Max == 1 && decidedAt < max(w.system.until[listsNobody], w.system.until[listsAllOffline])+reactionTime)
	hasOtherReason := m.seemedIdle || m.leftSilent || seemedHung || m.dear || m.standIn || m.resized || m.wasUnwanted || g.ages || g.floats() || w.operator.tearsDown || w.system.doubted
	if r := g.spec.Rollout; r.Surge == 0 || r.MaxUnavailable > 0 || m.image == g.image || hasOtherReason || !w.fit(m) || !w.isConnected(m) {
		return
	}
	hasOldStandIn := g.count(func(other *machine) bool { return other.standIn && !other.leaving && w.isConnected(other) }) > 0
	if w.verdict.seen["turn of a busy agent"]++; !m.superseded && !hasOldStandIn {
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
	return m.connectedAt != 0 && m.connectedAt+2*time.Minute < w.system.troubledAt && m.takesJobs() && m.silentAt == 0 &&
		!m.hangs && !m.deaf && !m.agentExited && (m.offlineUntil == 0 || m.offlineUntil+2*time.Minute < w.system.troubledAt)
}

// wasCutOff reports whether the scaler may not know yet that an agent is connected again.
func (w *world) wasCutOff(m *machine) bool {
	return m.offlineUntil != 0 && w.now < m.offlineUntil+reactionTime
}

// judgeBrake judges a machine that leaves while its agent is cut off from the job system.
func (w *world) judgeBrake(m *machine) {
	if w.isCutOff(m) && w.brakeMustHold() && slices.Contains(w.system.partition.machines, m) && w.isSettled(m) && !w.mayYield() {
		w.charge(pastTheBrake, "%v is one of %d", m, len(w.system.partition.machines))
	}
}

// mayYield reports whether one more machine may go past the brake, and counts it. That takes jobs that need its place.
// One machine may go first, and two more for each new agent that has connected since.
func (w *world) mayYield() bool {
	p := &w.system.partition
	if w.noteCrowding(); p.crowdedAt == 0 || w.now-p.crowdedAt > reactionTime {
		return false
	}
	if p.yieldCount++; p.yieldCount == 1 {
		p.yieldedAt = w.now
	}
	successors := 0
	for _, m := range w.groups[0].rented {
		if m.createdAt >= p.yieldedAt-reactionTime && m.connectedAt != 0 {
			successors++
		}
	}
	return w.accepts(yieldInOutage, p.yieldCount <= 1+2*successors)
}

func (w *world) noteCrowding() {
	if w.waitingJobs() > 0 && !w.limitsAllowRent(w.sleepingSlots()+w.refusedSlots()) {
		w.system.partition.crowdedAt = w.now
	}
}

// brakeMustHold reports whether two or more agents are cut off, and are over half of their group.
// They have probably not all hung at once, and their successors would fare no better.
func (w *world) brakeMustHold() bool {
	p, n := &w.system.partition, 0
	for _, m := range p.machines {
		if w.isCutOff(m) && w.isSettled(m) && (!m.leaving || m.leftAt == w.now) {
			n++
		}
	}
	return n >= 2 && 2*n > p.largest
}

// isSettled reports whether the job system alone speaks against a machine. A young one with a new
// image is not, because its trouble may be the flaw of that image.
func (w *world) isSettled(m *machine) bool {
	isProven := m.image.setAt == 0 || slices.ContainsFunc(w.machines, func(other *machine) bool {
		return other.image == m.image && other.connectedAt != 0 && w.now-other.connectedAt > provingTime+longestPartition
	})
	return isProven && w.fit(m) && !w.due(m) && !m.standIn && !m.group.floats() && !m.wasUnwanted && !m.agentExited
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
	w.judgeQueue()
	w.judgeBadBoots()
	w.judgeDeafAgents()
	w.judgeStaleAgents()
	w.judgeBlock()
	if w.isPlainQueue() {
		w.judgeSignals()
	}
	w.watchRefusal()
	w.watchPoison()
	if w.brakeMustHold() {
		w.noteCrowding()
		w.verdict.seen["minute in which the brake must hold"]++
	}
	for _, m := range w.machines {
		m.idleInPause = w.during(pausedAll) && m.claims == 0 || m.idleInPause && (w.now < w.until[pausedAll]+reactionTime || !w.serves())
		w.judgeAgentBill(m)
	}
}

// triesDeploy reports whether TryDeploys keeps the group small, because no agent of its new image has connected.
func (w *world) triesDeploy() bool {
	g, head := w.groups[0], w.scheduler.head
	hasConnected := func(m *machine) bool { return m.image == g.image && m.connectedAt != 0 }
	isOlder := func(m *machine) bool { return m.image != g.image }
	return head != nil && head.triesDeploys && slices.ContainsFunc(g.rented, isOlder) && !slices.ContainsFunc(g.rented, hasConnected)
}

// judgeQueue looks for jobs that wait for a machine that nobody rents.
func (w *world) judgeQueue() {
	if w.router != nil {
		w.judgeRoutedQueue()
		return
	}
	waiting := w.waitingJobs() - w.jobsWithoutRight() - w.jobsBehindCrashes()
	if braked, rests := w.breakerMayHold(); rests {
		waiting = 0
	} else if braked || w.refusal.lastAt != 0 { // one machine at a time has to try
		waiting = min(waiting, 1)
	}
	w.accepts(backOff, waiting < w.waitingJobs())
	if most := haltAfter * w.pool.places(); w.accepts(deployOnTrial, waiting > most && w.triesDeploy()) {
		waiting = most
	}
	short := waiting > 0 && w.serves() && w.systemWorks() && w.machinesAreToBeHad() && !w.lacksNames()
	if short {
		stuck := w.sleepingSlots() + w.refusedSlots()
		connects := func(m *machine) bool {
			return w.boots(m) || m.readyAt != 0 && m.connectedAt == 0 && m.uselessFor < 2*offlineTime
		}
		short = waiting > w.roomOn(connects)+stuck*w.pool.places() && w.limitsAllowRent(stuck)
	}
	if short && w.accepts(backOff, w.namesPause()) { // that time neither counts nor ends the wait
		return
	}
	if w.lacksTooLong(w.groups[0], &w.withoutRent, short) {
		w.charge(starvation, "%d jobs wait, and too few machines boot: %v", waiting, w.machines)
	}
}

// judgeBadBoots looks for a job that still waits for a machine that has never reported.
func (w *world) judgeBadBoots() {
	calm := w.serves() && w.systemWorks() && w.machinesAreToBeHad() && !w.during(slowCalls) && !w.lacksNames()
	coming := func(m *machine) bool { return !m.neverBoots && m.connectedAt == 0 && !m.leaving }
	for _, m := range w.machines {
		if !m.isLoneBadBoot || !w.pool.defaultBoot || m.standIn || m.wasUnwanted {
			continue
		}
		isKept := m.group.keepTime() > 0 && !w.limitsAllowRent(w.sleepingSlots())
		isOneOfMany := m.image.flaw == neverJoins && m.group.count(func(o *machine) bool { return o.image == m.image && w.boots(o) }) > 1
		isFirstAtMax := m.group.count(func(o *machine) bool { return o.bootedAt != 0 }) == 0 &&
			m.group.count((*machine).isBilled) >= w.pool.Max
		holds := calm && w.waitingJobs() > w.roomOn(coming)+w.refusedSlots()*w.pool.places() &&
			!w.accepts(keptDud, isKept) && !w.accepts(manyBadBoots, isOneOfMany) && !w.accepts(firstBootAtMax, isFirstAtMax)
		if holds {
			w.verdict.seen["minute in which a job waits for a bad boot"]++
		}
		if lasts(&m.heldJobsFor, holds, badBootTime) {
			w.charge(heldByBadBoot, "%v was rented %v ago", m, (w.now - m.createdAt).Truncate(time.Second))
		}
	}
}

// lastsAsBadBoot reports whether a machine has never booted, and no other has since it went. A second
// such machine looks like a network cut or a slow image, and a successor would not help with those.
func (g *group) lastsAsBadBoot(m *machine) bool {
	return m.neverBoots && (m.isBilled() || !slices.ContainsFunc(g.rented, func(other *machine) bool { return other.bootedAt > m.goneAt }))
}

// judgeAgentBill looks for a machine that stays although no job needs it.
func (w *world) judgeAgentBill(m *machine) {
	canGo := w.serves() && w.systemWorks() && w.mayCallProvider() && w.canTellHealth(m)
	needed, stay := w.purpose(m)
	alone := m.hangs && w.pool.Max > 1 && !slices.ContainsFunc(w.machines, w.isConnected)
	getsNoMachine := w.during(soldOut) || w.during(networkCut) || w.refusedSlots() > 0
	switch {
	case w.accepts(lostScaler, m.group.hasLostScaler()):
		needed, stay = false, w.pool.MaxJobTime+drainMargin+w.bootLimit(m)+m.group.keepTime()
	case w.isCutOff(m):
		needed = true
	case w.seemsBusy(m): // see judgeStaleAgents
		needed = true
	case m.lingers && !w.scheduler.probes && !slices.ContainsFunc(w.machines, w.isConnected) &&
		w.accepts(unsettledDoubt, w.waitingJobs() == 0 || slices.ContainsFunc(w.machines, w.boots) || getsNoMachine):
		needed = true // the list may be wrong, and either no job waits or only a new agent can settle that
	case m.readyAt == 0, m.claims > 0, m.silentAt != 0, m.errand != inService:
	case w.accepts(noFreeName, w.awaitsName(m)):
		needed = true
	case w.accepts(unsettledDoubt, w.doubtLacksAgent() || !m.connects() && w.listSeemsFalse() || alone && (getsNoMachine || w.hasFlawedMachine())):
		needed = true
	case !w.isConnected(m):
		needed, stay = false, m.group.keepTime()
		// OfflineTime begins anew in each process, also if the downtime was too short to be seen here.
		canGo = canGo && w.now-w.process.startedAt >= time.Minute
	case !m.leaving && slices.ContainsFunc(w.machines, w.wasClosedInVain): // the free places of that one are lost
		needed = true
	}
	// Two hung agents look like a lie. If they are over half of their group, they go through the brake
	// one by one, so the last stays although it is alone by then.
	hanging := m.group.count(func(m *machine) bool { return m.hangs && m.health == running })
	ready := m.group.count(func(m *machine) bool { return m.isBilled() && m.readyAt != 0 && !m.leaving })
	down := hanging + m.group.count(func(m *machine) bool { // the controller counts machines behind a network cut too
		return !m.hangs && m.health == running && m.readyAt != 0 && !m.leaving && !w.reachable(m)
	})
	if isSuspected := lasts(&m.hungFor, m.hangs, offlineTime); isSuspected && w.hasMostlyFailed(m.group) {
		m.inOutage = true
	}
	if m.inOutage = m.inOutage || m.hangs && down >= 2 && 2*down > ready; w.accepts(seemingOutage, hanging >= 2 || m.inOutage) {
		stay += w.pool.MaxJobTime
	}
	if m.hangsAlone = m.hangsAlone || alone; m.hangsAlone {
		stay += 2 * offlineTime // until the scaler rents a machine to test the list, and for its boot
	}
	if w.mayWorkUnseen(m) {
		stay += outageTime + 2*(w.pool.MaxJobTime+drainMargin) // a restart before its first answer doubles the drain
	}
	if w.hasReserve && w.triesImageAlone(m) {
		needed = true
	}
	if w.hasReserve && m.connectedAt == 0 && m.stops == 0 {
		stay += offlineTime // it may have waited for another machine to prove its spec
	}
	if w.now < max(w.until[slowCalls], w.until[slowProbes])+reactionTime { // a drain takes several calls and reports
		stay += reactionTime
	}
	if stay += offlineTime + reactionTime; lasts(&m.uselessFor, canGo && !needed, stay) {
		m.uselessFor = -convergeTime // so that it counts once
		w.charge(purposeless, "%v has had no purpose for %v", m, stay)
	}
}

// hasMostlyFailed reports whether most of a group is down, whatever has hit each machine. A slot whose ready machine has
// failed is down until its successor is ready. So an agent that hangs while a job crashes three others is part of an outage.
func (w *world) hasMostlyFailed(g *group) bool {
	up, down := 0, 0
	for _, m := range w.held {
		isReady := m.readyAt != 0 && !m.leaving
		switch {
		case m.group != g:
		case isReady && !m.hangs && w.reachable(m):
			up++
		case isReady, m.hasCrashed(), w.boots(m) && slices.ContainsFunc(g.rented, m.followsCrashOf):
			down++
		}
	}
	return down >= 2 && down > up
}

func (m *machine) hasCrashed() bool {
	return m.readyAt != 0 && (m.failed || m.agentStatus == statusKilled)
}

// followsCrashOf reports whether a machine was rented for the slot of another, as soon as that had crashed and gone.
func (m *machine) followsCrashOf(other *machine) bool {
	return other.index == m.index && other.hasCrashed() && m.createdAt-other.goneAt < time.Minute
}

// listSeemsFalse reports whether a lie goes on for all that the scaler knows, or the agents fail in a way that looks like one.
func (w *world) listSeemsFalse() bool {
	return w.system.doubted || slices.ContainsFunc(w.machines, w.isMissing) && !slices.ContainsFunc(w.machines, w.isConnected)
}

// hasFlawedMachine reports whether a machine has a bad image or a refused agent, so that it settles no doubt.
func (w *world) hasFlawedMachine() bool {
	return slices.ContainsFunc(w.machines, func(m *machine) bool { return m.image.flaw != sound || m.refused })
}

// isMissing reports whether an agent has lost its connection to the job system, and its machine says that it runs.
func (w *world) isMissing(m *machine) bool {
	return m.health == running && (m.hangs || m.lingers || w.isCutOff(m))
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
		if w.hasScaler(name) {
			w.charge(leftRegistration, "%s is left after the teardown", name)
		}
	}
	w.judgeNamesAtTheEnd()
}

//go:build proof

// This file compares the machines of a pool with its jobs, once a minute.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// overdueTime is how long a pool waits for the answer to a create or a drain.
	overdueTime = 5 * time.Minute
	// outageTime is how long nobody leaves if most nodes are silent (docs/change.md).
	outageTime = time.Hour
)

func (w *world) judgePoolMinute() {
	if w.operator.tearsDown {
		return
	}
	w.noteDemand()
	w.judgeWaiting()
	for _, m := range w.machines {
		w.judgeBill(m)
	}
}

// lasts adds a minute to d while a condition holds, and reports whether d is above the limit.
func lasts(d *time.Duration, holds bool, limit time.Duration) bool {
	if *d += time.Minute; !holds {
		*d = 0
	}
	return *d > limit
}

// judgeWaiting looks for jobs that wait beside a free place, also in a pause, or for a machine
// that nobody rents.
func (w *world) judgeWaiting() {
	waiting, free := w.waitingJobs(), w.roomOn(w.fit)
	if w.during(pausedAll) && w.maxInForce() > w.pool.Max { // the pause keeps machines above Max, but they get no job
		free = 0
	}
	if lasts(&w.besideRoom, w.serves() && waiting > 0 && free > 0, handoutTime) {
		w.charge(starvation, "%d jobs wait beside %d free places", waiting, free)
	}
	short := waiting > 0 && w.serves() && w.machinesAreToBeHad()
	if short {
		stuck := w.sleepingSlots() + w.refusedSlots()
		short = waiting > w.roomOn(w.boots)+stuck*w.pool.places() && w.limitsAllowRent(stuck)
	}
	if w.lacksTooLong(w.groups[0], &w.withoutRent, short) {
		w.charge(starvation, "%d jobs wait, and too few machines boot: %v", waiting, w.machines)
	}
}

// mayCallProvider reports whether the operator and the provider let machines come and go.
func (w *world) mayCallProvider() bool {
	return !slices.ContainsFunc([]spell{paused, pausedAll, throttling, lockedOut, losingAnswers}, w.during)
}

// machinesAreToBeHad reports whether the provider would rent a machine that can join.
func (w *world) machinesAreToBeHad() bool {
	return w.mayCallProvider() && !w.during(soldOut) && !w.during(networkCut) && !w.during(groupRemoved) &&
		(!w.during(atQuota) || len(w.machines) < w.quota)
}

// limitsAllowRent reports whether Max and the cap leave room for another machine, beside some
// slots that are empty. A create in doubt may have made a machine, so it counts as one. So does
// a machine that has vanished, because lists can lag.
func (w *world) limitsAllowRent(emptySlots int) bool {
	g := w.groups[0]
	taken, spend := emptySlots+len(w.doubts), w.neighborSpend()
	for _, price := range w.doubts {
		spend += price
	}
	hasSpot := !w.lacks("b") || !w.lacks("a") && !w.during(silentZone)
	createsFail := w.refusedSlots() > 0 || len(w.doubts) > 0 || !hasSpot && w.pool.spendCap > 0
	for _, m := range w.held {
		// A machine that boots in a network cut is silent long before it is ready, and its tolerance cannot begin then.
		overdueFor := w.now - max(m.silentAt, m.bootedAt) - tolerance - g.keepTime()
		isDead := m.readyAt != 0 && !m.takesJobs() && m.silentAt != 0 && overdueFor > 0
		isDead = isDead && !w.accepts(silentInDowntime, !m.leaving && overdueFor <= m.unheardFor)
		isDead = isDead && !w.accepts(keptDud, m.leaving && w.now-m.leftAt < g.keepTime()) // a downtime may have delayed that
		isDead = isDead && !w.accepts(frozenInOutage, m.inOutage && w.probeLastSawJob(m) && w.now-m.silentAt < tolerance+outageTime)
		isDead = isDead && !w.mayBeKeptAtLimit(m) && !w.mayReturnFromOutage()
		if m.errand == inReserve && m.isReserved() && m.group == g && !createsFail { // it has to start, or to make room
			continue
		}
		if !isDead || w.mayWorkUnseen(m) || m.claims > 0 || m.standIn || g.floats() || m.group != g { // or it has to make room
			taken, spend = taken+1, spend+m.price
		}
	}
	if hasSpot {
		spend += spotPrice
	} else {
		spend += onDemandPrice
	}
	if limit := w.operator.shape.MaxSpendPerHour; limit > 0 && spend > limit {
		w.verdict.seen["minute at the cap"]++
		return false
	}
	room := w.pool.Max
	if g.image.flaw == sound && g.image.unlucky < haltAfter { // a halted rollout rents no stand-in
		room += min(g.surge(), g.count((*machine).drainsAfterTurn))
	}
	return taken < room
}

// probeLastSawJob reports whether a silent machine has a probe, and had a job at its last report.
func (w *world) probeLastSawJob(m *machine) bool {
	return w.scheduler != nil && w.scheduler.probes && m.uses > 0 && m.idleAt+time.Minute >= m.silentAt
}

// refusedSlots returns how many slots may keep asking for an image that the provider refuses
// without a cause. That never halts a rollout, because expired credentials look the same.
func (w *world) refusedSlots() int {
	switch g := w.groups[0]; {
	case !w.accepts(refusedImage, g.image.flaw == refused):
		return 0
	case g.surge() == 0: // each new machine is a canary
		return w.pool.Max
	default:
		return int(g.spec.Rollout.MaxUnavailable)
	}
}

// sleepingSlots counts the slots that may be waiting out their restart delay. They are supply,
// or a bad image would be rented without a backoff. A slot whose boot has failed wakes up when
// another machine boots.
func (w *world) sleepingSlots() (n int) {
	g := w.groups[0]
	for index := range g.spec.Count + g.surge() {
		last, delay := w.restartDelay(index)
		if last == nil || last.health != gone || w.now >= last.goneAt+delay {
			continue
		}
		if last.readyAt != 0 || !slices.ContainsFunc(g.rented, func(m *machine) bool { return m.bootedAt > last.createdAt }) {
			n++
		}
	}
	w.accepts(backOff, n > 0)
	return n
}

// restartDelay returns the last machine of a slot, and the longest delay that may follow it.
// That begins at a second, and doubles with each machine in a row that did not last.
func (w *world) restartDelay(index int) (last *machine, delay time.Duration) {
	longest := w.pool.retry.MaxRestartDelay
	for _, m := range slices.Backward(w.groups[0].rented) {
		if m.index != index {
			continue
		}
		if last == nil {
			last = m
		}
		delay = min(max(time.Second, 2*delay), longest)
		if m.readyAt != 0 && !m.unlucky && m.image.flaw == sound || delay == longest {
			break
		}
	}
	return last, delay
}

// judgeBill looks for a machine that stays although no job needs it. Its time begins anew
// whenever the library is unable to give it back.
func (w *world) judgeBill(m *machine) {
	canGo := w.serves() && w.mayCallProvider() && w.canTellHealth(m)
	needed, stay := w.purpose(m)
	if stay += reactionTime; w.maxInFlight > 0 { // its calls may queue behind some that hang
		stay += 2 * reactionTime
	}
	if lasts(&m.uselessFor, canGo && !needed, stay) {
		m.uselessFor = -convergeTime // so that it counts once
		w.charge(purposeless, "%v has had no purpose for %v", m, stay)
	}
}

// cancelTime returns how long the library tries to end the bootstrap of a silent machine; see
// RetryPolicy.CancelLimit.
func (w *world) cancelTime() time.Duration {
	tries := provisioning.DefaultCancelLimit
	if w.unreachable == provisioning.ClassNotStarted {
		tries += 20
	}
	return time.Duration(tries) * (w.dialTimeout + provisioning.DefaultMaxDelay)
}

// purpose reports whether a machine is needed, or else how long it may stay.
func (w *world) purpose(m *machine) (needed bool, stay time.Duration) {
	g := m.group
	_, wanted := w.wanted()
	switch {
	case m.claims > 0:
		return true, 0
	case m.errand != inService:
		return w.purposeInReserve(m)
	case m.readyAt == 0 && m.silentAt != 0:
		return false, w.bootLimit(m) + w.cancelTime() + overdueTime + g.keepTime()
	case m.leaving && m.silentAt != 0:
		return false, overdueTime + g.keepTime()
	case m.leaving:
		return false, g.keepTime()
	case m.readyAt == 0:
		return false, w.bootLimit(m) + g.keepTime()
	case m.silentAt != 0 && w.mayBeKeptAtLimit(m):
		return true, 0
	case m.silentAt != 0:
		down := func(m *machine) bool { return m.silentAt != 0 && (m.health != gone || w.now-m.goneAt < outageTime) }
		if m.inOutage = m.inOutage || g.count(down) > 1; w.accepts(seemingOutage, m.inOutage) {
			return !m.standIn && w.roomOn(w.fit) < wanted, tolerance + withdrawalTime + outageTime
		}
		if w.accepts(unwitnessedFreeze, w.cut.refusedAt > m.silentAt) {
			return false, tolerance + withdrawalTime + blindGrace
		}
		return false, tolerance + withdrawalTime
	case !w.fit(m):
		return m.endsAt != 0 && !w.usedUp(m), 0
	}
	// An agent that is cut off from its job system gets no job, so it cannot take the place of this one.
	others := w.roomOn(func(other *machine) bool {
		return other != m && !other.standIn && w.fit(other) && !w.isCutOff(other) && !other.deaf && !w.awaitsStop(other) &&
			!w.accepts(unknownRoom, w.isUnlisted() && other.claims > 0 && w.room(other) > 0)
	})
	if g.floats() && w.moves(g) { // any of them may be a stand-in
		others -= g.surge() * w.pool.places()
	}
	return others < wanted || m.standIn && w.moves(g), w.pool.IdleTime + w.pool.BilledPer
}

// This file has the incidents outside of a process: those of the store, the providers and the machines.

package main

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

func (h *history) troubleStore() {
	switch h.IntN(8) {
	case 0:
		h.store.isFenced = true
	case 1, 2:
		h.store.nextDelay = h.between(time.Second, 5*time.Minute)
	default:
		h.store.downUntil = h.now.Add(h.between(time.Second, pick(h.dice, time.Minute, 20*time.Minute)))
	}
}

// backUpStore also ends the process after a while, because only then can the backup be restored.
func (h *history) backUpStore() {
	h.store.takeBackup()
	delay := h.aWhile()
	h.after(delay, func() { h.withProcess((*process).endSomehow) })
	h.after(delay+h.between(0, 20*time.Minute), func() { h.withProcess((*process).adoptMachines) })
}

func (h *history) troubleZone() {
	what := pick(h.dice, soldOut, soldOut, soldOut, quotaReached, createsRefused, createsUnknown, bornDead, noAddresses, bootsFail, bootsHang, machinesDie)
	setForAWhile(h, h.cloud.zoneTrouble, pick(h.dice, zones...), what)
	if h.oneIn(2) { // it matters only if somebody needs a machine
		h.withProcess((*process).updateShape)
	}
}

func (h *history) troubleProvider() {
	what := pick(h.dice, throttles, throttles, throttles, unreachable, callsHang, cleanupsFail, listsFail, listsAreEmpty)
	setForAWhile(h, h.cloud.providerTrouble, pick(h.dice, providerKinds...), what)
	if h.oneIn(2) {
		h.withProcess((*process).updateShape)
	}
}

func (h *history) changeTenantAnswer() {
	answer := pick(h.dice, stillWorks, holds, holds, holds, holdsAtLast, holdsStopped, fails, hangs)
	for _, id := range groupIDs {
		if !h.oneIn(3) {
			setForAWhile(h, h.answers, id, answer)
		}
	}
}

func setForAWhile[Key, Value ~string](h *history, table map[Key]Value, key Key, value Value) {
	duration := h.aWhile()
	h.note("for", duration, string(key), string(value))
	table[key] = value
	h.after(duration, func() {
		if table[key] == value {
			delete(table, key)
		}
	})
}

// anyMachine returns nil if there is none.
func (h *history) anyMachine() *machine {
	if len(h.cloud.machines) == 0 {
		return nil
	}
	return pick(h.dice, h.cloud.machines...)
}

// failure is a way in which a machine fails.
type failure string

const (
	vanishes         failure = "vanishes without a word"
	isLost           failure = "is reported as lost"
	seemsLost        failure = "is reported as lost, but runs"
	agentExits       failure = "loses its agent"
	losesPower       failure = "is switched off"
	isListedAsDead   failure = "is listed as dead, but runs"
	isListedAsSilent failure = "is listed as silent"
	fallsSick        failure = "fails its checks"
	fallsSilent      failure = "is suspected again and again"
)

var allFailures = []failure{vanishes, isLost, seemsLost, agentExits, losesPower, losesPower, isListedAsDead, isListedAsSilent, fallsSick, fallsSilent}

func (h *history) failOneMachine() {
	if m := h.anyMachine(); m != nil {
		h.fail(m, pick(h.dice, allFailures...), h.aWhile())
	}
}

// failManyMachines is an outage of one zone or of all.
func (h *history) failManyMachines() {
	how := pick(h.dice, allFailures...)
	duration := h.aWhile()
	zone := pick(h.dice, "", pick(h.dice, zones...))
	for _, m := range slices.Clone(h.cloud.machines) {
		if zone == "" || m.zone == zone {
			h.fail(m, how, duration)
		}
	}
}

// spreadFailure makes one machine fail after another, so that an outage begins while replacements are under way.
func (h *history) spreadFailure() {
	how := pick(h.dice, fallsSilent, fallsSilent, fallsSick, vanishes, seemsLost)
	var delay time.Duration
	for range 2 + h.IntN(6) {
		h.after(delay, func() {
			if m := h.anyMachine(); m != nil {
				h.fail(m, how, 40*time.Minute)
			}
		})
		delay += h.between(0, 6*time.Minute)
	}
}

// silenceMachines is an outage that lasts for so long that suspected nodes are replaced, one at a time.
func (h *history) silenceMachines() {
	for _, m := range h.cloud.machines {
		h.fail(m, fallsSilent, 150*time.Minute)
	}
}

// fail makes a machine fail. If it can recover, it does so after the duration.
func (h *history) fail(m *machine, how failure, duration time.Duration) {
	h.note("machine", string(m.Lease), string(how), duration)
	setUntilRecovery := func(flag *bool) {
		*flag = true
		h.after(duration, func() { *flag = false })
	}
	switch how {
	case vanishes:
		h.cloud.remove(m)
	case isLost:
		h.cloud.remove(m)
		m.sink.NodeLost("the provider has taken it")
	case seemsLost:
		m.sink.NodeLost("it does not answer")
		h.deliverLater(duration, m.Key, provisioning.Observation{Kind: provisioning.NodeProven})
	case agentExits:
		m.sink.Exited(pick(h.dice, "", "0", "137"))
	case losesPower:
		setUntilRecovery(&m.Dead)
		setUntilRecovery(&m.isSick)
		h.after(duration, func() { m.boots++ })
		h.deliverLater(duration, m.Key, provisioning.Observation{Kind: observationKind("NodeRebooted")})
		h.deliverLater(duration, m.Key, provisioning.Observation{Kind: observationKind("NodeHeard")})
		h.deliverLater(duration+time.Minute, m.Key, provisioning.Observation{Kind: provisioning.NodeProven})
	case isListedAsDead:
		setUntilRecovery(&m.Dead)
	case isListedAsSilent:
		setUntilRecovery(&m.Silent)
	case fallsSick:
		setUntilRecovery(&m.isSick)
	case fallsSilent:
		for at := time.Duration(0); at < duration; at += 6 * time.Minute {
			h.after(at, func() { m.sink.Suspected("it is silent") })
		}
		if !h.oneIn(3) {
			h.after(duration, func() { m.sink.Alive() })
		}
	}
}

func (h *history) announceEnd() {
	for range pick(h.dice, 1, 1, 3) {
		m := h.anyMachine()
		if m == nil {
			return
		}
		notice := pick(h.dice, 2*time.Minute, h.aWhile(), 2*time.Hour)
		if p := h.process; p.isUp() && p.controller != nil && h.oneIn(3) { // the notice comes from a feed of the provider
			h.note("LeaseEnds", p.controller.LeaseEnds(m.Key.Token(), notice))
		} else {
			m.sink.LeaseEnds(notice)
		}
		h.after(notice, func() { h.cloud.remove(m) })
	}
}

func (h *history) startJobs() {
	for _, m := range h.cloud.machines {
		m.busyUntil = h.now.Add(h.aWhile())
	}
}

// addStrayMachine adds a machine that no slot has: one without a key, one of an earlier attempt, or a second one for an attempt.
func (h *history) addStrayMachine() {
	key := provisioning.ExternalKey{}
	provider := pick(h.dice, providerKinds...)
	if m := h.anyMachine(); m != nil && m.Key.Attempt > 1 && !h.oneIn(4) {
		key = m.Key
		key.Attempt -= provisioning.NodeAttemptID(h.IntN(2))
		provider = m.Provider
	}
	h.cloud.create(key, provider, provisioning.NodeShape{Image: "v1"})
}

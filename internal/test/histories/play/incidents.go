// This file lists what can happen in a history, and decides when it does.

package main

import (
	"slices"
	"time"
)

// incident is one kind of thing that can happen. Exactly one of its three functions is set. The incident is
// skipped if that function needs a process or a controller, and there is none at the time.
type incident struct {
	name   string
	weight int

	inWorld      func(*history)
	inProcess    func(*process)
	inController func(*process)
}

// allIncidents is the place to add a new feature or fault.
var allIncidents = []incident{
	{name: "update the shape", weight: 14, inProcess: (*process).updateShape},
	{name: "deploy an image", weight: 6, inProcess: (*process).deployImage},
	{name: "offer a wrong shape", weight: 1, inProcess: (*process).offerWrongShape},
	{name: "pause", weight: 3, inProcess: (*process).pauseForAWhile},
	{name: "resume", weight: 2, inProcess: (*process).resume},
	{name: "replace a node", weight: 2, inProcess: (*process).replaceNode},
	{name: "retry a rollout", weight: 2, inProcess: (*process).retryRollout},
	{name: "tear down", weight: 1, inProcess: (*process).tearDown},
	{name: "report about a node", weight: 8, inProcess: (*process).reportAboutNode},
	{name: "a node has to prove itself", weight: 3, inProcess: (*process).demandProof},
	{name: "a node runs its last job", weight: 2, inProcess: (*process).runLastJob},
	{name: "retire a node", weight: 3, inController: (*process).retireNode},
	{name: "give a machine up", weight: 2, inController: (*process).giveMachineUp},
	{name: "roll back", weight: 1, inController: (*process).rollBack},
	{name: "resize a group", weight: 8, inController: (*process).resizeGroup},
	{name: "adopt machines", weight: 4, inProcess: (*process).adoptMachines},
	{name: "reconfigure", weight: 3, inController: (*process).reconfigureGroups},
	{name: "write a memo", weight: 1, inController: (*process).writeMemo},

	{name: "end the process", weight: 5, inProcess: (*process).endSomehow},
	{name: "the process is busy", weight: 2, inProcess: (*process).stall},
	{name: "the clock jumps", weight: 1, inProcess: (*process).jumpClock},
	{name: "the service has a bug", weight: 4, inWorld: (*history).startPanicking},
	{name: "the journal fails", weight: 1, inProcess: (*process).breakJournal},
	{name: "crash in a commit", weight: 3, inProcess: (*process).crashInCommit},
	{name: "the store has trouble", weight: 3, inWorld: (*history).troubleStore},
	{name: "back the store up", weight: 2, inWorld: (*history).backUpStore},

	{name: "a zone has trouble", weight: 8, inWorld: (*history).troubleZone},
	{name: "a provider has trouble", weight: 5, inWorld: (*history).troubleProvider},
	{name: "a tenant changes its answer", weight: 5, inWorld: (*history).changeTenantAnswer},
	{name: "a machine fails", weight: 8, inWorld: (*history).failOneMachine},
	{name: "many machines fail", weight: 3, inWorld: (*history).failManyMachines},
	{name: "a failure spreads", weight: 2, inWorld: (*history).spreadFailure},
	{name: "a long silence", weight: 1, inWorld: (*history).silenceMachines},
	{name: "a lease ends", weight: 4, inWorld: (*history).announceEnd},
	{name: "machines get jobs", weight: 4, inWorld: (*history).startJobs},
	{name: "a stray machine appears", weight: 2, inWorld: (*history).addStrayMachine},
}

// drawIncidents chooses the incidents of one history. If every history had all of them, none would stay calm
// for long enough to finish a rollout, or repeat one incident often enough to reach a limit.
func (h *history) drawIncidents(favoured []string) []incident {
	chosen := []incident{allIncidents[0]} // so that the list is never empty
	for _, i := range allIncidents {
		emphasis := pick(h.dice, 0, 0, 0, 1, 1, 3)
		chosen = append(chosen, slices.Repeat([]incident{i}, emphasis*i.weight)...)
	}
	others := len(chosen)
	for _, name := range favoured { // together, they make up two thirds
		i := allIncidents[slices.IndexFunc(allIncidents, func(i incident) bool { return i.name == name })]
		chosen = append(chosen, slices.Repeat([]incident{i}, 1+2*others/len(favoured))...)
	}
	return chosen
}

// scheduleIncident sets the timer for the next incident, which sets it for the one after.
func (h *history) scheduleIncident() {
	longest := pick(h.dice, 0, 20*time.Second, 20*time.Second, 3*time.Minute, 3*time.Minute, 3*time.Minute, 12*time.Minute, 45*time.Minute)
	h.after(h.between(0, longest), func() {
		h.cause(pick(h.dice, h.incidents...))
		h.scheduleIncident()
	})
}

func (h *history) cause(i incident) {
	h.note("incident", i.name)
	switch {
	case i.inWorld != nil:
		i.inWorld(h)
	case i.inProcess != nil:
		h.withProcess(i.inProcess)
	case !h.setup.OwnLoop:
		h.withProcess(i.inController)
	}
}

// withProcess calls f with the process that is up, if there is one.
func (h *history) withProcess(f func(*process)) {
	p := h.process
	if !p.isUp() {
		return
	}
	if p.own != nil {
		p.note("TriggerIfDue", p.driver.TriggerIfDue(p.Now()))
		p.own.wakeUp()
	}
	f(p)
	if h.oneIn(12) { // before a pass has seen it
		p.readEverything()
	}
}

// aWhile returns how long some trouble lasts. The values lie on both sides of the library's usual time limits.
func (h *history) aWhile() time.Duration {
	return h.between(0, pick(h.dice, time.Minute, 8*time.Minute, 8*time.Minute, 30*time.Minute, 100*time.Minute))
}

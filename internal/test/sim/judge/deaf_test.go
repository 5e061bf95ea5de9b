//go:build proof

// This file lets agents stop asking for jobs, while the job system goes on listing them as idle.

package judge

import (
	"slices"
	"testing"
	"time"
)

// These are counted in verdict.seen.
const (
	waitBesideDeaf incident = "minute in which a job waits beside a deaf agent"
	replacedDeaf   incident = "deaf agent that goes while a job waits"
)

// successorTime keeps two deaf agents of a story apart. In that time the successor of the first has booted and got a job.
const successorTime = 15 * time.Minute

var deafAgents = falseClaim{name: "agents that take no job", hit: (*world).deafen,
	figures: []incident{waitBesideDeaf, replacedDeaf}}

func TestProp_DeafAgents(t *testing.T) { deafAgents.judge(t) }

type deafness struct {
	deafensNext bool // the next agent that connects
}

// deafen hits one idle agent, all of them, or else the next one, and submits a job. It spares the successor of a deaf
// agent, because two in a row look like a job that cannot run.
func (w *world) deafen(s step) bool {
	isRecent := func(m *machine) bool { return m.deaf && (m.isBilled() || w.now-m.goneAt < successorTime) }
	if w.deafensNext || w.groups[0].count(isRecent) > 0 {
		return false
	}
	idle := w.agentsThat(func(m *machine) bool { return m.claims == 0 && w.freePlaces(m) > 0 })
	if s.pick%3 > 0 {
		idle = idle[:min(1, len(idle))]
	}
	for _, m := range idle {
		w.makeDeaf(m)
	}
	w.deafensNext = len(idle) == 0
	w.submit()
	return true
}

func (w *world) makeDeaf(m *machine) {
	w.logf("the agent of %v takes no more jobs", m)
	w.noteBadLuckWithin(m, provingTime)
	m.deaf, w.deafensNext = true, false
}

// noteDeafAgents is called once a minute.
func (w *world) noteDeafAgents() {
	isDeaf := func(m *machine) bool { return m.deaf && w.isConnected(m) && !m.leaving }
	if w.waitingJobs() > 0 && slices.ContainsFunc(w.machines, isDeaf) {
		w.verdict.seen[waitBesideDeaf]++
	}
}

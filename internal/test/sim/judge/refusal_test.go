//go:build proof

// This file lets every new agent fail for some time, whatever its image, as they do when GitHub begins to refuse
// their version. Going back to the fallback does not help then, so no halt limits the rentals.

package judge

import (
	"testing"
	"time"
)

// These are counted in verdict.seen.
const (
	refusedAgent    incident = "agent that is refused"
	repeatedRefusal incident = "agent that is refused after several others"
)

// failuresInARow is how many new machines have to fail before a group rents one at a time (docs/jobs.md).
const failuresInARow = 3

func TestProp_FallbackThatStopsWorking(t *testing.T) {
	falseClaim{name: "fallback that stops working", hit: (*world).refuseAgents,
		figures: []incident{refusedAgent, repeatedRefusal}}.judge(t)
}

// refusal is the latest time in which new agents fail.
type refusal struct {
	until time.Duration
	fate  flaw // doesNothing, neverConnects or quits
}

func (w *world) refuseAgents(s step) bool {
	w.refusal.until, w.refusal.fate = max(w.refusal.until, w.now+s.lasts), []flaw{doesNothing, neverConnects, quits}[s.pick%3]
	return w.burst(s)
}

// refuses reports whether an agent that has just got its variables fails.
func (w *world) refuses(m *machine) bool {
	r := &w.refusal
	if w.now >= r.until {
		return false
	}
	w.logf("the agent of %v is refused", m)
	w.verdict.seen[refusedAgent]++
	w.noteBadLuck(m)
	if w.verdict.seen[refusedAgent] > failuresInARow {
		w.verdict.seen[repeatedRefusal]++
	}
	m.refused, m.agentExited = true, r.fate != neverConnects
	if r.fate == quits {
		m.agentStatus = 1
	}
	return true
}

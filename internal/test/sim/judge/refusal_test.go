//go:build proof

// This file lets every new agent fail for some time, whatever its image, as they do when GitHub begins to refuse
// their version. Going back to the fallback does not help then, so no halt limits the rentals.

package judge

import (
	"slices"
	"testing"
	"time"
)

const rentedInVain offence = "machines rented side by side although the last ones have failed"

// These are counted in verdict.seen.
const (
	refusedAgent incident = "agent that is refused"
	brakedRent   incident = "rent after several refused agents"
)

// failuresInARow is how many new machines have to fail before a group rents one at a time (docs/jobs.md).
const failuresInARow = 3

func TestProp_FallbackThatStopsWorking(t *testing.T) {
	falseClaim{name: "fallback that stops working", hit: (*world).refuseAgents,
		offences: []offence{rentedInVain}, figures: []incident{refusedAgent, brakedRent}}.judge(t)
}

// refusal is the latest time in which new agents fail.
type refusal struct {
	until  time.Duration
	fate   flaw          // doesNothing, neverConnects or quits
	lastAt time.Duration // when the last agent was refused, or 0 once a later one has got a job

	firstJobAt time.Duration // when a machine last got its first job

	// The evidence of the scaler, which trouble, an empty queue and the first job of a machine erase.
	since    time.Duration
	movedAt  time.Duration // when a job last left the queue
	failures int
	provenAt time.Duration // when those were enough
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
	m.refused, m.agentExited, r.lastAt = true, r.fate != neverConnects, w.now
	if r.fate == quits {
		m.agentStatus = 1
	}
	return true
}

// connects reports whether the agent of a machine can reach the job system.
func (m *machine) connects() bool { return m.image.flaw.connects() && !m.refused }

func (r *refusal) forget(now time.Duration) { r.since, r.failures, r.provenAt = now, 0, 0 }

// noteStart records that a job begins on a machine.
func (r *refusal) noteStart(m *machine, now time.Duration) {
	if r.movedAt = now; m.uses == 1 {
		r.forget(now)
		r.firstJobAt = now
	}
	if m.connectedAt > r.lastAt {
		r.lastAt = 0
	}
}

// watchRefusal is called once a minute. The failures of a later image may be left to its rollout.
func (w *world) watchRefusal() {
	works := func(m *machine) bool { return m.connectedAt != 0 }
	defers := w.refusal.failures > 0 && w.groups[0].ages && slices.ContainsFunc(w.machines, works)
	if !w.isCalm() || w.waitingJobs() == 0 || w.groups[0].image.setAt != 0 || w.accepts(failuresInRollout, defers) {
		w.refusal.forget(w.now)
	}
}

// noteRefusedLeaving counts a machine that has failed while the queue stood still.
func (w *world) noteRefusedLeaving(m *machine) {
	r := &w.refusal
	if !m.refused || m.createdAt <= max(r.since, r.movedAt)+time.Minute {
		return
	}
	if r.failures++; r.failures == failuresInARow {
		r.provenAt = w.now
	}
}

// breakerMayHold reports whether enough machines have failed since one got its first job, and whether the next try
// may not be due yet.
func (w *world) breakerMayHold() (braked, rests bool) {
	failures, firstTry, lastTry := 0, w.now, time.Duration(0)
	for _, m := range w.groups[0].rented {
		if m.uses == 0 && m.health == gone && m.goneAt > w.refusal.firstJobAt && (m.connectedAt == 0 || m.image.flaw != sound) {
			failures, firstTry, lastTry = failures+1, min(firstTry, m.createdAt), max(lastTry, m.createdAt)
		}
	}
	braked = failures >= failuresInARow && !w.namesAgents()
	return braked, braked && w.now < lastTry+tryPause(w.now-firstTry)
}

// judgeRentAfterRefusals allows one machine at a time.
func (w *world) judgeRentAfterRefusals(m *machine) {
	if w.watchRefusal(); w.refusal.provenAt == 0 {
		return
	}
	w.verdict.seen[brakedRent]++
	if m.group.floats() && w.moves(m.group) { // any machine may be a stand-in
		return
	}
	for _, other := range w.machines {
		if other.isComing() && other.createdAt > w.refusal.provenAt+time.Minute && !other.standIn && !m.standIn {
			w.charge(rentedInVain, "%v is rented beside %v, after %d failures", m, other, w.refusal.failures)
		}
	}
}

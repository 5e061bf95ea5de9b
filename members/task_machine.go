// This file finds the machines of a task that never come up, or that crash under their command (M14). The controller would
// replace those for ever, so the task has to fail at some point. It is pure, like task_run.go.

package members

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/lifecycle"
)

// mishap is the failure of an attempt, or the end of its script. These come from events, because the next attempt may
// replace the record before any look.
type mishap struct {
	attempt     provisioning.NodeAttemptID
	scriptEnded bool // the other fields are zero then
	hadMachine  bool
	cause       provisioning.FailureCause
	alternative string
	reason      string
}

// mishapOf returns false for any other event.
func mishapOf(e *provisioning.Event) (mishap, bool) {
	switch {
	case e.Kind == provisioning.EventAttemptFailed:
		return mishap{attempt: e.Attempt, hadMachine: e.Rental != nil, cause: e.Cause, alternative: e.Alternative, reason: e.Reason}, true
	case e.Kind == provisioning.EventObserved && e.Observation != nil && e.Observation.Exit != "":
		return mishap{attempt: e.Attempt, scriptEnded: true}, true
	}
	return mishap{}, false
}

// failedBoots counts the machines of a run that have failed before any has worked. The controller halts a bad spec only
// if an earlier spec has worked, so a bad first image needs this count.
type failedBoots struct {
	Count int    `json:"count,omitzero"`
	Last  string `json:"last,omitzero"` // the reason
	// BadSpecs has the alternatives that the provider has called invalid, and is never changed in place. Once it has all
	// of them, each such refusal counts like a machine.
	BadSpecs []string `json:"invalid,omitempty"`
}

func (b *failedBoots) count(r *rollout) {
	mayBeValid := func(a provisioning.Alternative) bool { return !slices.Contains(b.BadSpecs, a.Name) }
	for _, m := range r.mishaps {
		counts := m.hadMachine && m.cause != provisioning.Interrupted
		if m.cause == provisioning.InvalidSpec {
			if !slices.Contains(b.BadSpecs, m.alternative) {
				b.BadSpecs = append(slices.Clip(b.BadSpecs), m.alternative)
			}
			counts = !slices.ContainsFunc(r.spec.Capacity.Alternatives, mayBeValid)
		}
		if counts {
			b.Count, b.Last = b.Count+1, m.reason
		}
	}
}

// isHopeless is false while any slot still has its first machine. Of a thousand machines, a few may well fail while the
// others boot, or wait for the last rank.
func (b *failedBoots) isHopeless(r *rollout) bool {
	isFirst := func(n lifecycle.Node) bool { return n.HasMachine() && !n.Phase.HasLeft() && n.Failure.Machines == 0 }
	limit := r.spec.Rollout.HaltAfter
	return limit > 0 && b.Count >= limit && !slices.ContainsFunc(r.nodes, isFirst)
}

// lingerTime is how long a silent machine has to stay in its drain to count as hanging. A machine that its provider has
// taken falls silent too, but its drain ends with the first call.
const lingerTime = time.Minute

// briefTry is how long a command has to run for the loss of its spot machine to pass as a preemption without any notice.
const briefTry = 10 * time.Minute

// try is a command that runs, or ran when its machine began to leave.
type try struct {
	machine *machine
	round   round
	seenAt  instant // when this process first saw it
	leaving stopwatch
}

// mayHaveCrashed reports whether the end of the machine or of its script is an accident. In a drain it is planned. A spot
// machine may be taken without any notice, and its provider then says the same as after a crash. But even a bad market
// seldom takes one machine after the other within minutes.
func (t *try) mayHaveCrashed() bool {
	m := t.machine
	isDrained := m.leaves() && !m.leave.Why.IsFault()
	seemsTaken := m.hasNotice() || m.interruptible && m.heardAt.since(t.seenAt) >= briefTry
	return !isDrained && !seemsTaken
}

// followTries judges the tries whose machines leave, and notes those that are under way now.
func (v *view) followTries(r *rollout) {
	ended := make(map[provisioning.NodeAttemptID]bool)
	for _, m := range r.mishaps {
		ended[m.attempt] = ended[m.attempt] || m.scriptEnded
	}
	var open []try
	before := make(map[*machine]try, len(v.underWay))
	for _, t := range v.underWay {
		m := t.machine
		before[m] = t
		isGone := v.byKey[m.Key] != m
		stays := !isGone && !m.leaves()
		isSettled := !v.hasWork(m) || v.isCounted(m, t.round) // for example, its share was done before its machine left
		if stays || isSettled {
			continue
		}
		t.leaving.set(true, v.now)
		isUnwell := !isGone && (m.leave.Why == lifecycle.Unhealthy || m.leave.Why == lifecycle.Failed)
		hangs := isUnwell && (m.reports(v.now) || t.leaving.hasRun(lingerTime, v.now))
		// A gang whose ranks have all frozen is given back as a whole, and that drain must not break the row.
		isFrozen := m.leaves() && !m.leave.Why.IsFault() && v.isFrozen(m)
		hasEndedScript := ended[m.attempt()] && !m.interruptible // a preemption shuts the machine down, and so ends its script too
		hasStoppedWorking := hangs || isFrozen
		switch {
		case hasStoppedWorking && !m.mayBeTaken(), hasEndedScript && t.mayHaveCrashed():
			v.countLost(m, t.round, lossCrash)
		case isUnwell && !m.mayBeTaken():
			open = append(open, t)
		case !isGone && m.leave.Why == lifecycle.Lost && t.leaving.startAt == v.now: // the event of its script may be a moment behind the record
			open = append(open, t)
		case t.mayHaveCrashed():
			v.countLost(m, t.round, lossGone)
		default: // the row is broken
			setTries(&v.task.Lost, v.unitOf(m), tries{Last: v.nameTry(m, t.round)})
		}
	}
	for _, m := range v.machines {
		if !m.leaves() {
			m.stayedAt = v.now
		}
		t := try{machine: m, round: m.round, seenAt: v.now}
		if !m.running { // it may crash its machine before the next report
			t.round = m.offered
		}
		if last, has := before[m]; has && last.round == t.round {
			t.seenAt = last.seenAt
		}
		if mayRun := m.running && !v.isOfLastRun(m) || m.offered.number > 0; mayRun && !m.leaves() {
			open = append(open, t)
		}
	}
	v.underWay = open
}

// isFrozen reports whether a machine has been silent for the tolerance of its group.
func (v *view) isFrozen(m *machine) bool {
	return v.now.since(max(m.heardAt, v.listensSince)) >= v.tolerance
}

// hasOnlyFrozenShares reports whether shares are left, and none of them is alive. The controller then suspects an outage,
// and replaces one machine an hour. So fifty shares would be billed for ten days if each had to use up its own tries.
func (v *view) hasOnlyFrozenShares() bool {
	frozen := 0
	for _, m := range v.machines {
		if v.hasWork(m) && m.wasReady && v.isFrozen(m) {
			frozen++
		}
	}
	return frozen > 0 && frozen == v.Count-len(v.overSlots(&v.task))
}

// hasNotice reports whether the provider has said that it takes the machine.
func (n *node) hasNotice() bool { return !n.leave.LeaseEndsAt.IsZero() }

// mayBeTaken reports whether the provider has given notice, or no longer lists the machine.
func (n *node) mayBeTaken() bool { return n.hasNotice() || n.doubt.Unlisted }

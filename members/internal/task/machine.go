// This file finds the machines of a task that never come up, or that crash under their command (M14). The controller would
// replace those for ever, so the task has to fail at some point.
//
// Until a machine of the run has worked, failedBoots counts those that fail. followTries watches the tries that are under
// way, and decides whether one whose machine leaves counts as lost. It takes several lost tries in a row to fail a task;
// try.go has the limits.

package task

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Mishap is the failure of an attempt, or the end of its script. These come from events, because the next attempt may
// replace the record before any look.
type Mishap struct {
	attempt     provisioning.NodeAttemptID
	scriptEnded bool // the other fields are zero then
	hadMachine  bool
	cause       provisioning.FailureCause
	alternative string
	reason      string
}

// MishapOf returns the mishap that an event reports, or false if it reports none.
func MishapOf(e *provisioning.Event) (Mishap, bool) {
	switch {
	case e.Kind == provisioning.EventAttemptFailed:
		return Mishap{attempt: e.Attempt, hadMachine: e.Rental != nil, cause: e.Cause, alternative: e.Alternative, reason: e.Reason}, true
	case e.Kind == provisioning.EventObserved && e.Observation != nil && e.Observation.Exit != "":
		return Mishap{attempt: e.Attempt, scriptEnded: true}, true
	}
	return Mishap{}, false
}

// failedBoots counts the machines of a run that have failed before any has worked. The rollout of a task never
// halts, so a bad image needs this count.
type failedBoots struct {
	Count int    `json:"count,omitzero"`
	Last  string `json:"last,omitzero"` // the reason
	// BadSpecs has the alternatives that the provider has called invalid, and is never changed in place. Once it has all
	// of them, each such refusal counts like a machine.
	BadSpecs []string `json:"invalid,omitempty"`
}

// count adds the mishaps of r in which a machine has failed, other than by an interruption. See BadSpecs for invalid specs.
func (b *failedBoots) count(r *Rollout) {
	mayBeValid := func(a provisioning.Alternative) bool { return !slices.Contains(b.BadSpecs, a.Name) }
	for _, m := range r.Mishaps {
		counts := m.hadMachine && m.cause != provisioning.Interrupted
		if m.cause == provisioning.InvalidSpec {
			if !slices.Contains(b.BadSpecs, m.alternative) {
				b.BadSpecs = append(slices.Clip(b.BadSpecs), m.alternative)
			}
			counts = !slices.ContainsFunc(r.Spec.Capacity.Alternatives, mayBeValid)
		}
		if counts {
			b.Count++
			b.Last = m.reason
		}
	}
}

// isHopeless reports whether HaltAfter machines have failed, and no slot still has its first machine. The second condition is
// there because, of a thousand machines, a few may well fail while the others boot, or wait for the last rank.
func (b *failedBoots) isHopeless(r *Rollout) bool {
	isFirst := func(n lifecycle.Node) bool { return n.HasMachine() && !n.Phase.HasLeft() && n.Failure.Machines == 0 }
	limit := r.Spec.Rollout.HaltAfter
	return limit > 0 && b.Count >= limit && !slices.ContainsFunc(r.Nodes, isFirst)
}

// lingerTime is how long a silent machine has to stay in its drain to count as hanging. A machine that its provider has
// taken falls silent too, but its drain ends with the first call.
const lingerTime = time.Minute

// briefTry is how long a command has to run for the loss of its spot machine to pass as a preemption without any notice.
const briefTry = 10 * time.Minute

// try is a command that runs or awaits the verdict on its failure, or that did so when its machine began to leave.
type try struct {
	machine *machine.Machine
	round   machine.Round
	seenAt  clock.Instant // when this process first saw it
	leaving clock.Stopwatch
}

// mayHaveCrashed reports whether the end of the machine or of its script is an accident. In a drain it is planned. A spot
// machine may be taken without any notice, and its provider then says the same as after a crash. But even a bad market
// seldom takes one machine after the other within minutes.
func (t *try) mayHaveCrashed() bool {
	m := t.machine
	isDrained := m.Leaves() && !m.Leave.Why.IsFault()
	seemsTaken := m.HasNotice() || m.Interruptible && m.Contact.HeardAt().Since(t.seenAt) >= briefTry
	return !isDrained && !seemsTaken
}

// followTries judges the tries whose machines leave, and notes those that are under way now.
func (t *Task) followTries(r *Rollout) {
	ended := make(map[provisioning.NodeAttemptID]bool)
	for _, m := range r.Mishaps {
		ended[m.attempt] = ended[m.attempt] || m.scriptEnded
	}

	// 1. Judge the tries of the last look whose machines leave or are gone. A try stays open while it is too early to tell.
	var open []try
	before := make(map[*machine.Machine]try, len(t.underWay))
	for _, this := range t.underWay {
		m := this.machine
		before[m] = this
		isGone := t.ByKey[m.Key] != m
		stays := !isGone && !m.Leaves()
		isSettled := !t.hasWork(m) || t.isCounted(m, this.round) // for example, its share was done before its machine left
		if stays || isSettled {
			continue
		}
		this.leaving.Set(true, t.Now)
		isUnwell := !isGone && (m.Leave.Why == lifecycle.Unhealthy || m.Leave.Why == lifecycle.Failed)
		hangs := isUnwell && (m.Reports(t.Now) || this.leaving.HasRun(lingerTime, t.Now))
		// A gang whose ranks have all frozen is given back as a whole, and that drain must not break the row.
		isFrozen := m.Leaves() && !m.Leave.Why.IsFault() && t.isFrozen(m)
		hasEndedScript := ended[m.Attempt()] && !m.Interruptible // a preemption shuts the machine down, and so ends its script too
		hasStoppedWorking := hangs || isFrozen
		switch {
		case hasStoppedWorking && !m.MayBeTaken(), hasEndedScript && this.mayHaveCrashed():
			t.countLost(m, this.round, lossCrash)
		case isUnwell && !m.MayBeTaken():
			// The machine is silent, and lingerTime has yet to show whether it hangs.
			open = append(open, this)
		case !isGone && m.Leave.Why == lifecycle.Lost && this.leaving.StartAt == t.Now:
			// The event of its script may be a moment behind the record, so wait for a later look.
			open = append(open, this)
		case this.mayHaveCrashed():
			t.countLost(m, this.round, lossGone)
		default:
			// The machine was drained or seems to have been taken. That is no crash, so the row of lost tries starts over.
			setTries(&t.Run.Lost, t.unitOf(m), tries{Last: t.nameTry(m, this.round)})
		}
	}

	// 2. Add the tries of the machines that stay. findUnjudged has to see what step 1 has counted.
	awaitsVerdict := t.findUnjudged()
	for _, m := range t.Machines {
		if !m.Leaves() {
			m.Tries.NoteStay(t.Now)
		}
		this := try{machine: m, round: m.Report.Round, seenAt: t.Now}
		if !m.Command.Runs() && m.Command.HasOffer() { // it may crash its machine before the next report
			this.round = m.Command.Offered()
		}
		if last, has := before[m]; has && last.round == this.round {
			this.seenAt = last.seenAt
		}
		mayRun := m.Command.Runs() && !t.isOfLastRun(m) || m.Command.HasOffer()
		if (mayRun || awaitsVerdict[m]) && !m.Leaves() {
			open = append(open, this)
		}
	}
	t.underWay = open
}

// findUnjudged returns the machines whose try has failed, but has not been counted yet. A verdict takes a report from
// the machine of a share, or from all ranks of a gang, and may first wait two minutes for an excuse. If a machine freezes
// meanwhile, the verdict never comes. The try then has to count as lost, or such a task would be repeated for ever.
func (t *Task) findUnjudged() map[*machine.Machine]bool {
	unjudged := make(map[*machine.Machine]bool)
	for _, m := range t.Machines {
		fault := m.Fault()
		if fault.IsFailure() && fault.IsOpen() && !t.isCounted(m, fault.Round) {
			unjudged[m] = true
		}
	}
	if t.Ranks == nil || len(unjudged) == 0 {
		return unjudged
	}
	// A rank keeps its fault until it starts again, but a round can get a verdict only while it has the same machines.
	last, _ := t.Ranks.LastRound()
	hasFailed := slices.ContainsFunc(t.Machines, func(m *machine.Machine) bool { return unjudged[m] && m.Fault().Round == last })
	for _, m := range t.Machines {
		unjudged[m] = hasFailed && m.Report.Round == last
	}
	return unjudged
}

// isFrozen reports whether a machine has been silent for the tolerance of its group.
func (t *Task) isFrozen(m *machine.Machine) bool {
	return t.Now.Since(max(m.Contact.HeardAt(), t.ListensSince)) >= t.Tolerance
}

// hasOnlyFrozenShares reports whether shares are left, and all of them are frozen. The controller then suspects an outage,
// and replaces one machine an hour. So fifty shares would be billed for ten days if each had to use up its own tries.
func (t *Task) hasOnlyFrozenShares() bool {
	frozen := 0
	for _, m := range t.Machines {
		if t.hasWork(m) && m.WasReady && t.isFrozen(m) {
			frozen++
		}
	}
	return frozen > 0 && frozen == t.Count-len(t.OverSlots(&t.Run))
}

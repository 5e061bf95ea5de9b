// This file counts how the tries of a task end (M14). A try is a round of a gang, or one start of a share. It is done
// (noteDone), has failed (CountFailure), or is lost together with a machine (countLost). Too many failed or lost tries lead
// to giveUp.
//
// A machine repeats its report, and a new process hears it again. So each try has a name, and the memo keeps the last name
// that it has counted. A report of a share takes constant time.

package task

import (
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	// maxLost is how many tries in a row may be lost. Without it, a program that crashes its machine would run for ever.
	maxLost = 5
	// maxGone is the same for machines that their provider calls lost, without a notice. That answer does not say whether
	// the provider has taken the machine, or whether the program has switched it off. No provider takes so many.
	maxGone = 12
	// maxGoneSpot takes its place if the last machine was a spot machine, whose loss counts only within a briefTry. In four
	// recorded markets, the longest row of such short lives was 13.
	maxGoneSpot = 20
)

// tries counts the tries of a gang or a share that have ended in one way.
type tries struct {
	Count int    `json:"count,omitzero"`
	Gone  int    `json:"gone,omitzero"` // only for lost tries; see maxGone
	Last  string `json:"last,omitzero"` // the name of the last try, because a new process hears of that again
	Out   bool   `json:"out,omitzero"`  // the count has reached its limit
}

// unitOf returns the key under which the tries of m are counted. That is the slot of a share, and 0 for all ranks of a gang.
func (t *Task) unitOf(m *machine.Machine) int {
	if t.Ranks != nil {
		return 0
	}
	return m.Index
}

// nameTry returns the name of the try that m makes in round r. All ranks of a gang have the same name for it.
func (t *Task) nameTry(m *machine.Machine, r machine.Round) string {
	if t.Ranks != nil {
		return r.String()
	}
	return fmt.Sprintf("%d-%d", uint64(m.Attempt()), r.Number)
}

// IsOver reports whether the command of a slot must not start again, because it is done or has no tries left.
func (t *Task) IsOver(index int) bool { return t.Run.isOver(index) }

// OverSlots returns the slots that are over in a memo, in order.
func (t *Task) OverSlots(run *Memo) (slots []int) {
	for i := range t.Count {
		if run.isOver(i) {
			slots = append(slots, i)
		}
	}
	return slots
}

// hasWork reports whether the run is under way, and the slot of m still has work in it. A stand-in above the count has no
// share.
func (t *Task) hasWork(m *machine.Machine) bool {
	return t.Runs() && m.Index < t.Count && !t.IsOver(m.Index)
}

// awaitsCount reports whether the store has yet to learn how the last try of a machine has ended. The next try waits for
// that, because afterwards no report would tell a new process of the last one.
func (t *Task) awaitsCount(m *machine.Machine) bool {
	is, stored, unit := &t.Run, &t.StoredRun, t.unitOf(m)
	return is.Failures[unit].Count > stored.Failures[unit].Count || is.Lost[unit].Count > stored.Lost[unit].Count
}

// shareRound returns the round that a share runs in, or is to start next. It numbers the starts on that machine. Shares have
// rounds because a command with a round never starts without an order.
func shareRound(m *machine.Machine) machine.Round {
	if m.Command.Runs() {
		return machine.Round{Number: max(m.Report.Round.Number, 1)}
	}
	return machine.Round{Number: m.Report.Round.Number + 1}
}

// hearTask records the end of a try, if the last report of m shows one. before is the report that it has replaced.
func (t *Task) hearTask(m *machine.Machine, before *machine.Report) {
	m.Tries.ForgiveIf(t.isOfLastRun(m))
	t.forgetDone() // This comes before hasWork, because it may give a rank that was done its work back.
	if !t.hasWork(m) || t.isOfLastRun(m) {
		return
	}
	hasRebooted := m.Report.Cause == machine.CauseReboot && (before.Cause != machine.CauseReboot || before.Round != m.Report.Round)
	if t.Ranks != nil {
		t.hearRank(m, hasRebooted)
		return
	}
	switch {
	case m.Leaves() && m.HasSucceededBeforeLeaving() && !m.Report.Unsent:
		t.noteDone(m)
	case m.Leaves(): // it may have saved a checkpoint, and exited with 0 for that reason
	case hasRebooted:
		t.countLost(m, m.Report.Round, lossReboot)
	case !m.Report.HasExited(), m.Report.Unsent, t.isCounted(m, m.Report.Round):
		// The try has not ended, its outputs have yet to arrive, or it has been counted.
	case m.Report.Status == 0:
		t.noteDone(m)
	default:
		t.judgeShare(m)
	}
}

// rehearLeader applies the last report of the leader again, before the report of another rank m is judged. The keeper may
// have taken the leader's report without acting on it, as in a hold, and its success would make the failures of the others
// meaningless.
func (t *Task) rehearLeader(m *machine.Machine) {
	if !t.settings.Leader || m.Index == 0 {
		return
	}
	if leader := t.Machines[0]; leader.Index == 0 && leader.Contact.IsHeard() {
		t.hearTask(leader, &leader.Report)
	}
}

// hearRank records the success or the reboot of a rank. It leaves failures to JudgeRound, which needs the reports of all
// ranks.
func (t *Task) hearRank(m *machine.Machine, hasRebooted bool) {
	if !hasRebooted && !(m.Report.HasExited() && m.Report.Status == 0) {
		return
	}
	last, lives := t.Ranks.LastRound()
	// Workers may exit with errors once their leader is done, and may report before the leader.
	isLeader := t.settings.Leader && m.Index == 0
	switch {
	case m.Report.Round != last: // a rank has left, and the others may have saved a checkpoint and exited with 0
	case hasRebooted:
		t.countLost(m, m.Report.Round, lossReboot)
	case m.Report.Unsent: // it is done only once its outputs have arrived
	case lives || isLeader:
		t.noteDone(m)
		t.Run.Round, t.Run.Layout = last.Number, last.Layout
	}
}

// noteDone records that the slot of m has succeeded. The success of a leader ends the run.
func (t *Task) noteDone(m *machine.Machine) {
	run := &t.Run
	if run.Done == nil {
		run.Done = make(map[int]provisioning.NodeAttemptID)
	}
	run.Done[m.Index] = m.Attempt()
	if t.Ranks == nil { // the memo keeps only what the result needs
		delete(run.Lost, m.Index)
		if failed, has := run.Failures[m.Index]; has {
			run.Failures[m.Index] = tries{Count: failed.Count}
		}
	}
	if t.lacksOutputs() {
		t.beginRescue()
	}
	if t.settings.Leader && m.Index == 0 {
		run.end("", 0)
	}
}

// forgetDone lets the ranks that were done start again with the others, once their round has ended. The same goes for
// a gang that has been turned into shares.
func (t *Task) forgetDone() {
	run := &t.Run
	isOfRanks := t.Ranks != nil || run.Round > 0
	if len(run.Done) == 0 || !isOfRanks || !t.Runs() {
		return
	}
	if t.Ranks == nil || !t.Ranks.RoundLives() {
		run.Done, run.Round, run.Layout = nil, 0, 0
	}
}

// isCounted reports whether the end of a try is in the memo. Each try ends once, so the errors with which the peers
// of a rebooted rank exit are no failure.
func (t *Task) isCounted(m *machine.Machine, r machine.Round) bool {
	unit, name := t.unitOf(m), t.nameTry(m, r)
	return t.Run.Failures[unit].Last == name || t.Run.Lost[unit].Last == name
}

// CountFailure uses up a restart for the fault of a machine.
func (t *Task) CountFailure(m *machine.Machine) {
	if !t.Runs() || t.isCounted(m, m.Report.Round) {
		return
	}
	run, unit := &t.Run, t.unitOf(m)
	count := run.Failures[unit].Count + 1
	setTries(&run.Failures, unit, tries{Count: count, Last: t.nameTry(m, m.Report.Round), Out: count > t.settings.MaxRestarts})
	delete(run.Lost, unit)
	m.LastFailure = m.DescribeFault()
	if run.Failures[unit].Out {
		t.giveUp(unit, m.DescribeFault()+", and no restart is left", max(m.Fault().Status, statusFailed))
	}
}

// loss is what has happened to the machine of a lost try. It completes a sentence about that machine.
type loss string

const (
	lossReboot loss = "has rebooted"
	lossCrash  loss = "has stopped working"
	lossGone   loss = "is off or gone"
)

// countLost counts a try that has ended because of what has happened to a machine.
func (t *Task) countLost(m *machine.Machine, r machine.Round, what loss) {
	if t.isCounted(m, r) {
		return
	}
	unit := t.unitOf(m)
	row := t.Run.Lost[unit]
	if what == lossGone {
		row.Gone++
	} else {
		row.Count++
	}
	goneLimit := maxGone
	if m.Interruptible {
		goneLimit = maxGoneSpot
	}
	row.Last = t.nameTry(m, r)
	row.Out = row.Count >= maxLost || row.Gone >= goneLimit
	setTries(&t.Run.Lost, unit, row) // This comes before hasOnlyFrozenShares, which has to see this share as over.
	if row.Out {
		const format = "%s %s, so %d tries in a row are lost; the program may crash its machine, or switch it off"
		why := fmt.Sprintf(format, m.Key.Node, what, row.Count+row.Gone)
		t.giveUp(unit, why, statusFailed)
		if t.hasOnlyFrozenShares() {
			t.Run.end(why, statusFailed)
		}
	}
}

// setTries sets the entry of a unit, and makes the map if it is nil.
func setTries(all *map[int]tries, unit int, t tries) {
	if *all == nil {
		*all = make(map[int]tries)
	}
	(*all)[unit] = t
}

// giveUp records that a gang or a share may not try again. For a gang or a leader, that ends the run. Any other share lets
// the rest go on, and the first such failure becomes that of the run. With a leader, only the leader's share matters.
func (t *Task) giveUp(unit int, why string, status int) {
	switch run := &t.Run; {
	case t.Ranks != nil, t.settings.Leader && unit == 0:
		run.end(why, status)
	case run.Failure == "" && !t.settings.Leader:
		run.Failure = why
		run.Status = status
	}
}

//go:build proof

// This file says what the user of a task would not accept. It looks at the programs, at the reports that the service has
// answered, at the provider's bill, and at the result that the user reads.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/members"
)

const (
	// ranAgain is a start of a program, without a retry or a new version, after its run has a result, or after the service
	// has learned of its success; see noteHeard.
	ranAgain offence = "tasks that ran again"
	// wrongResult is a success without all the work, a failure without a cause or with another status, a result that
	// changes, or none at all.
	wrongResult offence = "wrong results"
	// outlasted is a machine or a sidecar that is billed when the result says that none is.
	outlasted offence = "machines that outlast their task"
)

// These are counted in verdict.seen.
const (
	gangSuccess    incident = "success of a gang"
	leaderSuccess  incident = "success by a leader"
	sharesSuccess  incident = "success of several shares"
	singleSuccess  incident = "success of one machine"
	lateSuccess    incident = "success after a try that was lost or had failed"
	programFailure incident = "failure for lack of restarts"
	timeFailure    incident = "failure by MaxDuration"
	rebootFailure  incident = "failure by lost rounds"
	imageFailure   incident = "failure by machines that do not work"

	checkpointExit incident = "exit with 0 for a checkpoint"
	troubledExit   incident = "trouble at the exit of a program"
	retriedTask    incident = "retry after a result"
	needlessRetry  incident = "retry of a task that runs"
	keptShare      incident = "retry that keeps a share"
	restoredResult incident = "restore of a store from before the result"
	releasedHead   incident = "sidecar that goes after its task"
	blamedRightly  incident = "bad machine that is replaced"

	blamedForProgram incident = "good machine that is replaced for a fault of the program"
	blamedForPeer    incident = "good machine that is replaced for a fault of another"
)

var (
	commonTaskCases = []incident{gangSuccess, leaderSuccess, sharesSuccess, singleSuccess, lateSuccess, programFailure, troubledExit,
		retriedTask, releasedHead}
	rareTaskCases = []incident{timeFailure, rebootFailure, imageFailure, checkpointExit, needlessRetry, keptShare, restoredResult, blamedRightly}
)

// maxLostRounds is how many reboots in a row fail a task.
const maxLostRounds = 5

// runStanding is what the verdict needs to know about a run.
type runStanding struct {
	earlier     *taskRun       // whose shares stay done, or nil
	read        members.Result // at the last look
	result      members.Result // the first result that had ended
	wasRestored bool
	mustSucceed bool // the service has learned of its success before it had a cause to fail
}

// partStanding is what the verdict needs to know about one command.
type partStanding struct {
	exitedAt time.Duration // unasked, or 0
	hasHung  bool
	wasLost  bool     // with its machine, which the provider has not taken
	wasHeard bool     // the service has answered a report of its success
	heardBy  *process // the last process that has done so while no machine of the try was leaving
	isKnown  bool     // the service has had the time to store that
	// lacksExcuse says that it has exited for lack of its head, whose machine was still there. That counts as a failure.
	lacksExcuse bool
	headStops   int // when it started
}

// taskStanding is what the verdict needs to know about a machine of a task, or a sidecar.
type taskStanding struct {
	hadTrouble bool // of its own, for which it may be replaced
	wasSpared  bool // it had no such trouble when it was let go, and its gang was complete
}

// isFinished reports whether the work of a run is done by parts that count. All ranks of a gang have to be of one round.
func (w *world) isFinished(run *taskRun, counts func(*part) bool) bool {
	s, slots := w.cluster.task, run.count
	if s.hasLeader {
		slots = 1
	}
	all := func(isDone func(slot int) bool) bool {
		for slot := range slots {
			if !isDone(slot) {
				return false
			}
		}
		return true
	}
	if !s.isGang {
		return all(func(slot int) bool { return run.hasShare(slot, counts) })
	}
	return slices.ContainsFunc(run.tries, func(t *taskTry) bool { return all(func(slot int) bool { return t.hasDone(slot, counts) }) })
}

func (t *taskTry) hasDone(slot int, counts func(*part) bool) bool {
	p := t.partOf(slot)
	return p != nil && p.isDone && counts(p)
}

// hasShare reports whether a share is done, in this run or in the run that it retries.
func (run *taskRun) hasShare(slot int, counts func(*part) bool) bool {
	return slices.ContainsFunc(run.tries, func(t *taskTry) bool { return t.hasDone(slot, counts) }) ||
		run.earlier != nil && run.earlier.hasShare(slot, counts)
}

func anyPart(*part) bool { return true }

// isKnown is false after a restore, because a kept result does not say which shares are done.
func isKnown(p *part) bool { return p.isKnown && !p.try.run.wasRestored }

// hasSucceeded reports whether the service has learned that a machine of a run has nothing more to do.
func (w *world) hasSucceeded(run *taskRun, slot int) bool { return w.isDone(run, slot, isKnown) }

// isDone reports whether parts that count have left nothing to do for a slot.
func (w *world) isDone(run *taskRun, slot int, counts func(*part) bool) bool {
	return w.isFinished(run, counts) || !w.cluster.task.isGang && run.hasShare(slot, counts)
}

// mayBeLeaving reports whether the service may have decided to end a machine, although no call shows that yet.
func (w *world) mayBeLeaving(m *machine) bool {
	hasFailedLong := m.ailingSince != 0 && w.now-m.ailingSince >= tolerance-time.Minute
	return m.leaving || m.retired || m.endsAt != 0 || m.forgotten || hasFailedLong || m.image != m.group.image || w.operator.tearsDown
}

// noteHeard is called when the service has answered a report. It has learned of a success once it has answered a report
// of it, and has either had storeTime with a store that works, or has let a machine go for it.
func (w *world) noteHeard(m *machine, report memberReport) {
	p, process := m.part, w.process
	isSuccess := report.Get("running") == "" && report.Get("status") == "0" && (report.Get("health") == "failed" || report.Get("cause") == "exit")
	if p == nil || !p.isDone || p.isKnown || !isSuccess {
		return
	}
	// A rank that is done needs its machine no more.
	leaves := func(rank *part) bool { return !rank.isKnown && w.mayBeLeaving(rank.machine) }
	if p.wasHeard = true; p.try.has(leaves) {
		p.heardBy = nil
		return
	}
	p.heardBy = process
	w.after(storeTime, func() {
		if w.process == process && w.storeHasWorkedFor(storeTime) {
			w.learn(p)
		}
	})
}

// storeHasWorkedFor leaves the service a minute to notice that its store works again.
func (w *world) storeHasWorkedFor(d time.Duration) bool {
	return w.until[storeFailing] == 0 || w.now >= w.until[storeFailing]+time.Minute+d
}

func (w *world) learn(p *part) {
	if run := p.try.run; !p.isKnown {
		w.logf("the service has learned that %v is done", p.machine)
		p.isKnown = true
		run.mustSucceed = run.mustSucceed || w.isFinished(run, isKnown) && !w.mayFail(run)
	}
}

// judgeTaskStart is called before a program starts.
func (w *world) judgeTaskStart(m *machine, run *taskRun) {
	switch {
	case run.result.Ended:
		w.charge(ranAgain, "%v starts after the result %+v", m, run.result)
	case w.hasSucceeded(run, m.index):
		w.charge(ranAgain, "%v starts, although the service has learned of the success", m)
	case m.part != nil && w.isFinishedOn(m.part, w.stillTells):
		w.charge(ranAgain, "%v starts, although the machines still report the success", m)
	case m.part == nil && len(run.tries) > 0:
		isHeard := func(p *part) bool { return p.wasHeard && !p.try.run.wasRestored && p.heardBy == nil || isKnown(p) }
		if !w.accepts(doneWhileLeaving, w.isDone(run, m.index, isHeard)) {
			w.accepts(unstoredSuccess, w.isDone(run, m.index, anyPart))
		}
	default:
		w.accepts(unstoredSuccess, w.isDone(run, m.index, anyPart))
	}
}

// isFinishedOn reports whether the share of a part is done, or all the work of its gang, by parts that count.
func (w *world) isFinishedOn(p *part, counts func(*part) bool) bool {
	if !w.cluster.task.isGang {
		return p.isDone && counts(p)
	}
	return w.isFinished(p.try.run, func(rank *part) bool { return rank.try == p.try && counts(rank) })
}

// stillTells reports whether a machine still reports the success of a part. The released script forgets it in a reboot.
func (w *world) stillTells(p *part) bool {
	stays := !p.try.has(func(rank *part) bool { return rank.machine.health == gone || w.mayBeLeaving(rank.machine) })
	return p.machine.part == p && p.machine.model.Exits > 0 && stays
}

// noteProgramExit is called when a program exits unasked.
func (w *world) noteProgramExit(p *part) {
	p.exitedAt = w.now
	w.troubleExit(p.try.run)
	if p.command.status != statusNoHead {
		return
	}
	isAway := func(head *machine) bool { return head.health != running || head.stopped || head.draining }
	hasLostHead := slices.ContainsFunc(p.command.servers, isAway) || stopsOf(p.command.servers) > p.headStops
	p.lacksExcuse = !hasLostHead
}

func stopsOf(machines []*machine) (stops int) {
	for _, m := range machines {
		stops += m.stops
	}
	return stops
}

// noteLostPart is called before a machine reboots, hangs, crashes or loses its script.
func (w *world) noteLostPart(m *machine) {
	if m.hadTrouble = true; m.part != nil && m.part.command == m.command && !m.command.hasExited {
		m.part.wasLost = true
	}
}

// hasFailed reports whether a program has failed by itself, and not because its peer or its head was away.
func (p *part) hasFailed() bool {
	return p.hasHung || p.lacksExcuse || p.exitedAt != 0 && slices.Contains([]int{statusBug, statusBadMachine, statusKilled}, p.command.status)
}

// triesBeyond returns the tries of a gang, or of each share, that have had a certain part after so many others had.
func (w *world) triesBeyond(run *taskRun, allowed int, is func(*part) bool) (beyond []*taskTry) {
	var counts [maxRanks]int
	for _, t := range run.tries {
		unit := t.parts[0].machine.index
		if w.cluster.task.isGang {
			unit = 0
		}
		if !t.has(is) {
			continue
		}
		if counts[unit]++; counts[unit] > allowed {
			beyond = append(beyond, t)
		}
	}
	return beyond
}

// failedFirstWith reports whether a status is that of the first failure of a try, or of an exit soon after it.
func (t *taskTry) failedFirstWith(status int, fails func(*part) bool, soon time.Duration) bool {
	firstAt := forever
	for _, p := range t.parts {
		if p.exitedAt != 0 && fails(p) && p.command.status != 0 {
			firstAt = min(firstAt, p.exitedAt)
		}
	}
	return t.has(func(p *part) bool {
		return p.hasHung && status == statusOther || p.exitedAt != 0 && p.command.status == status && firstAt != forever && p.exitedAt <= firstAt+soon
	})
}

// hasNoRestartLeft reports whether a program has failed more often than it may, and with this status.
func (w *world) hasNoRestartLeft(run *taskRun, status int, fails func(*part) bool, soon time.Duration) bool {
	return slices.ContainsFunc(w.triesBeyond(run, w.cluster.task.maxRestarts, fails), func(t *taskTry) bool {
		return t.failedFirstWith(status, fails, soon)
	})
}

func (w *world) isOverdue(run *taskRun) bool {
	limit := w.cluster.task.maxDuration
	return limit > 0 && w.now-run.orderedAt >= limit
}

func (w *world) hasLostRounds(run *taskRun) bool {
	return w.triesBeyond(run, maxLostRounds-1, func(p *part) bool { return p.wasLost }) != nil
}

// failedMachines counts the machines of a version for which a condition holds.
func (w *world) failedMachines(run *taskRun, is func(*machine) bool) int {
	return w.taskGroup().count(func(m *machine) bool { return m.image == run.image && m.createdAt >= run.orderedAt && is(m) })
}

// hasBadMachines reports whether the image or the program is the reason why the machines of a run do not work.
func (w *world) hasBadMachines(run *taskRun) bool {
	breaksThem := run.program.ending == hangsInOneSlot || run.program.ending == rebootsOneSlot
	return run.image.flaw != sound || breaksThem && w.failedMachines(run, func(m *machine) bool { return m.hadTrouble }) >= haltAfter
}

func (m *machine) hadAccident() bool { return m.unlucky || m.hadTrouble || m.isBad }

// hasBadLuck counts only the machines that have never worked.
func (w *world) hasBadLuck(run *taskRun) bool {
	if head := w.groups[0]; w.isSidecar(head) {
		if head.count(func(m *machine) bool { return m.hadAccident() && !m.model.Served }) >= haltAfter {
			return true
		}
	}
	return w.failedMachines(run, func(m *machine) bool { return m.hadAccident() && (m.readyAt == 0 || m.part == nil) }) >= haltAfter
}

// mayFail reports whether a run has any cause to fail.
func (w *world) mayFail(run *taskRun) bool {
	hasNoRestart := w.triesBeyond(run, w.cluster.task.maxRestarts, (*part).hasFailed) != nil
	lacksMachines := w.hasLostRounds(run) || w.hasBadMachines(run) || w.hasBadLuck(run)
	isStopped := w.isOverdue(run) || run.mayBeCanceled || w.hasBadSidecar()
	return hasNoRestart || lacksMachines || isStopped
}

func (w *world) hasBadSidecar() bool {
	return w.isSidecar(w.groups[0]) && w.groups[0].image.flaw != sound
}

// isUnderWay reports whether a run has begun, and cannot be over.
func (w *world) isUnderWay(run *taskRun) bool {
	return len(run.tries) > 0 && !run.result.Ended && !w.isFinished(run, anyPart) && !w.mayFail(run)
}

// judgeResult is called each time that the user reads the result of the wanted run.
func (w *world) judgeResult(run *taskRun, r members.Result) {
	first := run.result
	run.read = r
	if first.Ended {
		if r.Version != first.Version || !r.Began.Equal(first.Began) || r.Failure != first.Failure || r.Status != first.Status {
			w.charge(wrongResult, "the result %+v has become %+v", first, r)
		}
		return
	}
	if !r.Ended {
		return
	}
	w.logf("the user reads %+v", r)
	run.result, w.task.kept = r, r
	for _, m := range w.machines {
		if w.goesWithTask(m) && !m.forgotten {
			w.charge(outlasted, "%v is billed, and the result says that no machine is", m)
		}
	}
	if r.Failure == "" {
		w.judgeSuccess(run, r)
	} else {
		w.judgeFailure(run, r)
	}
}

func (w *world) judgeSuccess(run *taskRun, r members.Result) {
	s, seen := w.cluster.task, w.verdict.seen
	switch {
	case !w.isFinished(run, anyPart) || r.Status != 0:
		w.charge(wrongResult, "the work is not done, and the result is %+v", r)
	case run.count == 1:
		seen[singleSuccess]++
	case s.hasLeader:
		seen[leaderSuccess]++
	case s.isGang:
		seen[gangSuccess]++
	default:
		seen[sharesSuccess]++
	}
	if w.triesBeyond(run, 1, anyPart) != nil {
		seen[lateSuccess]++
	}
	for slot := range run.count {
		if run.earlier != nil && run.earlier.hasShare(slot, isKnown) {
			seen[keptShare]++
		}
	}
}

func (w *world) judgeFailure(run *taskRun, r members.Result) {
	switch seen, isOther := w.verdict.seen, r.Status == statusOther; {
	case run.mustSucceed:
		w.charge(wrongResult, "the service had learned of the success, and the result is %+v", r)
	case r.Status == statusTimedOut && w.isOverdue(run):
		seen[timeFailure]++
	case r.Status == statusCanceled && r.Canceled && run.mayBeCanceled:
		seen[canceledRun]++
	case isOther && w.hasOutlastedTimers(run):
		seen[unknownResult]++
	case isOther && w.hasBadSidecar() && len(run.tries) == 0:
		seen[sidecarFailure]++
	case w.hasNoRestartLeft(run, r.Status, (*part).hasFailed, tieTime):
		seen[programFailure]++
	case isOther && w.hasLostRounds(run):
		seen[rebootFailure]++
	case isOther && w.hasBadMachines(run):
		seen[imageFailure]++
	case w.accepts(untimedExit, w.cluster.earlierScript && w.hasNoRestartLeft(run, r.Status, (*part).hasFailed, forever)):
	case w.accepts(unluckyTask, isOther && w.hasBadLuck(run)):
	default:
		w.charge(wrongResult, "nothing explains the result %+v", r)
	}
}

// isOver reports whether a run has nothing more to do.
func (w *world) isOver(run *taskRun) bool {
	limit, r := w.cluster.task.maxDuration, run.read
	isLate := limit > 0 && r.Version != "" && w.now >= r.Began.Sub(epoch)+limit
	hasFailed := r.Failure != "" && w.cluster.task.isGang || run.isCanceled // the other shares go on
	return run != w.wantedRun() || run.result.Ended || isLate || hasFailed || w.isFinished(run, isKnown)
}

// isSpare reports whether nothing needs a machine any more.
func (w *world) isSpare(m *machine) bool {
	if m.group.role == taskRole {
		run := w.runOf(m.image)
		return w.isOver(run) || w.hasSucceeded(run, m.index)
	}
	return w.isSidecar(m.group) && w.isOver(w.wantedRun()) && w.taskGroup().count((*machine).isBilled) == 0
}

// noteTaskMinute is called once a minute.
func (w *world) noteTaskMinute() {
	for _, m := range w.machines {
		m.hadTrouble = m.hadTrouble || !w.reachable(m) || m.stopped
	}
}

// judgeHeadOfTask judges the first call that is meant to end a sidecar, or another head that a task needs.
func (w *world) judgeHeadOfTask(m *machine) {
	isAtWork := func(user *machine) bool {
		return user.group.role == taskRole && w.commandRuns(user) && !w.mayBeLeaving(user)
	}
	mayGo := w.hasReasonToLeave(m) && w.mayNotAwaitWork(m)
	if slices.ContainsFunc(w.machines, isAtWork) && w.mayRecover(m) && !w.accepts(replacedSidecar, mayGo) {
		w.charge(stoppedCommand, "%v is ended while its task runs", m)
	}
}

// judgeTaskLeaving judges the first call that is meant to end a machine of a task, or a sidecar.
func (w *world) judgeTaskLeaving(m *machine) {
	if m.leaving {
		return
	}
	if w.isSidecar(m.group) {
		if w.isSpare(m) {
			w.verdict.seen[releasedHead]++
		}
		return
	}
	hasReason := m.hadTrouble || m.health != running || m.stopped || w.mayBeLeaving(m)
	mayBeOutdated := m.readyAt == 0 && w.task.reloads > 0 // a reload reaches the machines that are not ready yet
	m.wasSpared = !hasReason && !mayBeOutdated && !(w.cluster.task.isGang && w.isPartial(m.group))
	isHeard := func(p *part) bool { return p.isKnown || p.heardBy == w.process }
	if p := m.part; p != nil && !hasReason && w.isFinishedOn(p, isHeard) {
		for _, rank := range p.try.parts {
			if rank.isDone && isHeard(rank) {
				w.learn(rank)
			}
		}
	}
}

// judgeSuccessor is called when a machine is rented. It says why the last one of its slot had to go.
func (w *world) judgeSuccessor(m *machine) {
	var last *machine
	for _, other := range m.group.rented {
		if other.index == m.index {
			last = other
		}
	}
	if last == nil || m.group.role != taskRole {
		return
	}
	run := w.runOf(m.image)
	if last.part == nil || last.part.try.run != run || !last.wasSpared || w.isOver(run) {
		return
	}
	failedOnIt := func(t *taskTry) bool { return t.has(func(p *part) bool { return p.machine == last && p.hasFailed() }) }
	switch seen := w.verdict.seen; {
	case last.isBad:
		seen[blamedRightly]++
	case w.triesBeyond(run, 0, (*part).hasFailed) == nil && run.image.flaw == sound:
		mayHaveRested := m.group.needs != nil || w.hasLostMachine(run)
		if !w.accepts(restingTask, mayHaveRested) {
			w.charge(stoppedCommand, "%v is replaced, although nothing has failed", last)
		}
	case run.program.ending != succeeds || run.image.flaw != sound:
		seen[blamedForProgram]++
	case !slices.ContainsFunc(run.tries, failedOnIt):
		w.logf("%v was replaced for the fault of another", last)
		seen[blamedForPeer]++
	}
}

// hasLostMachine reports whether a gang has had to gather again.
func (w *world) hasLostMachine(run *taskRun) bool {
	return w.cluster.task.isGang && w.failedMachines(run, func(m *machine) bool { return m.health == gone && !m.wasSpared }) > 0
}

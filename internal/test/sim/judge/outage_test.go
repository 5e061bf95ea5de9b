//go:build proof

// This file cuts the service off from all machines, old and new, and says what it must not do meanwhile.

package judge

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/members"
)

// A successor could not report either, so the group would give up a machine that works, and get nothing for it.
func TestWaitingJobsTakeNoSilentMachineInAnOutage(t *testing.T) {
	for name, number := range map[string]int{"an outage": 100040, "a cut of hours": 100069, "an outage with a restart": 100011} {
		v := play(t, doubtStories.Example(number), nil)
		assert.Positive(t, v.seen[rentedWitness], name)
		assert.Empty(t, v.first, name)
	}
}

// Each of these machines has booted just before the outage, and the job system has yet to list its agent.
func TestAScalerFailsNoNewMachineInAnOutage(t *testing.T) {
	for name, number := range map[string]int{"it cannot ask for its variables": 1399038, "the list lags, and it has a job": 1399110} {
		v := play(t, doubtStories.Example(number), nil)
		assert.Positive(t, v.seen[rentedWitness], name)
		assert.Empty(t, v.first, name)
	}
}

// The job system begins to list all agents as offline during the outage, and goes on after it.
func TestSilenceInAnOutageProvesNoFalseList(t *testing.T) {
	v := play(t, doubtStories.Example(1412837), nil)
	assert.Positive(t, v.seen[rentedWitness])
	assert.Empty(t, v.first)
}

// The service hears the leader's success during a hold, and the failure of another rank first after it.
func TestAHoldHidesNoSuccessOfALeader(t *testing.T) {
	v := play(t, doubtStories.Example(1391437), nil)
	assert.Positive(t, v.seen[movedStore])
	assert.Empty(t, v.first)
}

// The count falls, and then a member is adopted, so the surge moves down. It was in the slot that a kept stand-in covers.
func TestASurgeThatMovesUpdatesACoveredSlot(t *testing.T) {
	v := play(t, doubtStories.Example(1394012), nil)
	assert.Positive(t, v.seen[loweredCopy])
	assert.Empty(t, v.first)
}

// Three of four shares have failed for good with their machines. Those get no successors, which the last one must not wait for.
func TestTheLastFrozenMachineOfATaskGoes(t *testing.T) {
	v := play(t, doubtStories.Example(1396194), nil)
	assert.Positive(t, v.seen[rentedWitness])
	assert.Empty(t, v.first)
}

// The store goes back while the shape lacks the quorum, so the two members that it has forgotten cannot return yet.
func TestARetainedQuorumRemovesNoForgottenMember(t *testing.T) {
	v := play(t, doubtStories.Example(1396288), nil)
	assert.Positive(t, v.seen["shape without the quorum"])
	assert.Empty(t, v.first)
}

// The backup is from before the founders had addresses. They have frozen since, and one reports last after their reboots.
func TestAnUnheardFounderOfABackupIsNotTakenForEmpty(t *testing.T) {
	v := play(t, doubtStories.Example(1415031), nil)
	assert.Positive(t, v.seen[calledToResume])
	assert.Empty(t, v.first)
}

// An image that freezes has become the fallback, and its silent stand-in fills the surge. One older machine still works.
func TestTheFixForAFallbackThatFreezesIsTriedBesideAWorkingMachine(t *testing.T) {
	v := play(t, doubtStories.Example(1416655), nil)
	assert.Positive(t, v.seen["image that freezes"])
	assert.Empty(t, v.first)
}

// A new version ends the run while its machines are silent. Their drains get no time back, or the bill would have no bound.
func TestAnOutageDoesNotProlongTheBillOfAFormerRun(t *testing.T) {
	v := play(t, doubtStories.Example(1418439), nil)
	assert.Positive(t, v.seen[rentedWitness])
	assert.Empty(t, v.first)
}

// Max is lowered, so a silent machine has to go. That is no failure of it, which would close its alternative.
func TestAPoolThatShrinksInAnOutageBlamesNoMachine(t *testing.T) {
	var log strings.Builder
	v := play(t, doubtStories.Example(1417110), &log)
	assert.Positive(t, v.seen[rentedWitness])
	assert.Empty(t, v.first)
	assert.False(t, strings.Contains(log.String(), "it has no job, and does not answer"), "a machine has been called lost")
}

// The only machine freezes, and reaches its maximum age within the hour. The cap has no room for a witness.
func TestADrainIsNotHeldForADayWithoutAWitness(t *testing.T) {
	v := play(t, doubtStories.Example(1420076), nil)
	assert.Positive(t, v.seen["hang"])
	assert.Empty(t, v.first)
}

// A head hangs for three minutes at the end of a cut, just as the teardown begins. The cut is no part of its tolerance.
func TestAHeadThatHangsAfterAnOutageKeepsItsJobs(t *testing.T) {
	v := play(t, doubtStories.Example(1424105), nil)
	assert.Positive(t, v.seen[rentedWitness])
	assert.Empty(t, v.first)
}

const lostInOutage offence = "working machines destroyed while the service hears none"

// keptInOutage is counted in verdict.seen.
const keptInOutage incident = "machine that works after an outage beyond its tolerance"

// blindGrace is how long a service keeps its silent machines if it can rent no witness.
const blindGrace = time.Hour

// beginOutage is a network cut that hits all machines, and may last for hours.
func (w *world) beginOutage(s step) bool {
	if !w.cutFor(step{}, s.lasts) {
		return false
	}
	w.after(s.lasts, func() {
		for _, m := range w.ownMachines() {
			if s.lasts > tolerance && m.createdAt < w.cut.beganAt && m.takesJobs() {
				w.verdict.seen[keptInOutage]++
			}
		}
	})
	return true
}

// isInOutage is false in the stories without doubts, whose verdicts know only of cuts.
func (w *world) isInOutage() bool {
	return w.doubting != nil && w.during(networkCut) && w.cut.stride == 1
}

// timeInOutage returns how long a machine has existed during the last outage. A boot gets that time back.
func (w *world) timeInOutage(m *machine) time.Duration {
	if w.doubting == nil || w.cut.stride != 1 {
		return 0
	}
	return max(min(w.now, w.until[networkCut])-max(m.createdAt, w.cut.beganAt), 0)
}

// noteRefusedWitness is called when a create for a witness has failed.
func (w *world) noteRefusedWitness() {
	w.cut.lacksWitness = true
}

// mayLackWitness reports whether the provider or the spending cap may have denied the service its witness.
func (w *world) mayLackWitness() bool {
	return w.cut.lacksWitness || w.pool != nil && w.pool.spendCap > 0 && len(w.witnesses) == 0
}

// mayEndInOutage reports whether the manual lets a machine that works go in an outage.
func (w *world) mayEndInOutage(m *machine) bool {
	if !w.isInOutage() {
		return false
	}
	isWoundUp := w.operator.tearsDown || m.group.size() == 0 || m.forgotten || m.retired
	isBlind := w.mayLackWitness() && w.now-w.cut.beganAt >= blindGrace-checkTime
	knowsNoReport := !slices.ContainsFunc(w.machines, (*machine).isReadyOnRecord)
	return w.accepts(drainInOutage, isWoundUp) || w.accepts(blindOutage, isBlind) || w.accepts(earlyOutage, knowsNoReport)
}

// hasCauseBesideSilence reports whether a machine would have to go even if the service heard it.
func (w *world) hasCauseBesideSilence(m *machine) bool {
	if m.wasOffInOutage || m.hangs { // the provider or the job system may have said so
		return true
	}
	g := m.group
	outlivesTask := w.isSidecar(g) && (w.isSpare(m) || w.hasTaskFailedAndGone())
	isOrderedAway := m.retired || m.givenUp || m.endsAt != 0 || w.operator.tearsDown || outlivesTask
	isOld := g.ages && w.now-m.createdAt >= maxAge*9/10
	isOutOfShape := m.image != g.image || m.standIn || m.forgotten || m.dear || isOld
	if w.pool == nil || w.isMember(m) {
		return isOrderedAway || isOutOfShape || !m.desired()
	}
	isSpare := !w.busy(m) && w.cut.jobsWaitedFor < callLag
	isAboveMax := m.resized && w.recent(w.resizedAt)
	headLeaves := func(head *machine) bool { return head.leaving || w.hasCauseBesideSilence(head) }
	isForOldHead := g.needs != nil && (w.headGoes() || slices.ContainsFunc(w.heads, headLeaves))
	neverConnects := w.scheduler != nil && m.connectedAt == 0 && m.image.flaw != sound
	return isOrderedAway || isOutOfShape || neverConnects || isSpare || isAboveMax || isForOldHead || w.usedUp(m)
}

// hasTaskFailedAndGone also asks the service, because the user reads the result only once a minute.
func (w *world) hasTaskFailedAndGone() bool {
	g := w.taskGroup()
	hasFailed := w.wantedRun().read.Failure != "" || w.serves() && members.ResultOf(w.process.controller, g.spec.GroupID).Failure != ""
	return hasFailed && g.count((*machine).isBilled) == 0
}

// works reports whether a machine has been ready, and its agent or its command still runs.
func (w *world) works(m *machine) bool {
	return m.takesJobs() && m.readyAt != 0 && (!w.isMember(m) || w.commandRuns(m))
}

// noteLeavingInOutage is called for each call that is meant to end a machine, and judges the cause of the first.
func (w *world) noteLeavingInOutage(m *machine) {
	if m.leaving || !w.isInOutage() || w.recent(w.cut.beganInUptime) {
		return
	}
	losesPeer := m.group.role.hasRounds() && (w.isPartial(m.group) || slices.ContainsFunc(w.machines, func(peer *machine) bool {
		return peer.group == m.group && (!w.works(peer) || w.hasCauseBesideSilence(peer))
	}))
	m.leavesForSilence = !w.hasCauseBesideSilence(m) && !losesPeer
}

// judgeOutageDestroy is called when the provider is about to destroy a machine on the service's order.
func (w *world) judgeOutageDestroy(m *machine) {
	w.noteLeavingInOutage(m)
	if w.isInOutage() && m.leavesForSilence && w.works(m) && !w.mayEndInOutage(m) {
		w.charge(lostInOutage, "%v is destroyed, %v after the service has last heard a machine", m, w.now-w.cut.beganAt)
	}
}

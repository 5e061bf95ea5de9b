//go:build proof

// This file cuts the service off from all machines, old and new, and says what it must not do meanwhile.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/members"
)

const lostInOutage offence = "working machines destroyed while the service hears none"

// keptInOutage is counted in verdict.seen.
const keptInOutage incident = "machine that works after an outage beyond its tolerance"

const (
	// blindGrace is how long a service keeps fewer than manySilent machines once enoughRefusals witnesses in a row were refused.
	blindGrace     = time.Hour
	manySilent     = 3
	enoughRefusals = 5
)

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

// isInOutage is false in the stories without doubts, whose verdicts know only of cuts. Without phonehome, no report is missed.
func (w *world) isInOutage() bool {
	return w.doubting != nil && w.phonesHome && w.during(networkCut) && w.cut.stride == 1
}

// timeInOutage returns how long a machine has existed during the last outage. A boot gets that time back.
func (w *world) timeInOutage(m *machine) time.Duration {
	if w.doubting == nil || !w.phonesHome || w.cut.stride != 1 {
		return 0
	}
	return max(min(w.now, w.until[networkCut])-max(m.createdAt, w.cut.beganAt), 0)
}

// noteRefusedWitness is called when a create for a witness has failed.
func (w *world) noteRefusedWitness() {
	w.cut.refusals++
	w.cut.lacksWitness = w.cut.lacksWitness || w.cut.refusals >= enoughRefusals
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
	areFew := len(slices.DeleteFunc(slices.Clone(w.ownMachines()), func(m *machine) bool { return !w.isSteady(m) })) < manySilent
	isBlind := areFew && w.mayLackWitness() && w.now-w.cut.beganAt >= blindGrace-checkTime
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

// isSteady reports whether a machine works, and the store knows that, and has it as one that stays.
func (w *world) isSteady(m *machine) bool { return w.works(m) && m.isReadyOnRecord() && !m.leaving }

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

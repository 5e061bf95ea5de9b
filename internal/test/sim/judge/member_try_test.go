//go:build proof

// This file starts and stops the command of a member when its script says so, and has each stop judged.

package judge

import (
	"time"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// keptDeadline is counted in verdict.seen.
const keptDeadline incident = "command that its machine stops at the deadline"

// obeyKeeper does what the script makes of an order or its lack, and returns how long that takes.
func (w *world) obeyKeeper(m *machine) time.Duration {
	action := m.model.Obey(w.now, w.hasCommand(m))
	if m.model.Ready {
		w.createReady(m)
	}
	switch {
	case action == scriptmodel.CarryOn, m.stopped, m.draining: // phonehome may have had an order for the ready machine
	case action == scriptmodel.StartCommand:
		w.startMember(m)
	case action == scriptmodel.StopForAddresses:
		w.judgeRestart(m)
		return w.stopCommand(m, "new addresses", w.mayRestartWorker(m))
	case m.model.HasNewRelease():
		w.judgeSwitch(m)
		return w.stopCommand(m, "a new release", true)
	case m.group.role.hasRounds():
		return w.stopCommand(m, "the end of a round", w.mayEndRound(m))
	default:
		return w.stopCommand(m, "its failed checks", w.mayCure(m))
	}
	return 0
}

func (w *world) startMember(m *machine) {
	if w.hasPrograms() {
		w.install(m)
	}
	m.model.Start(w.now, m.needsSetup())
	w.startCommand(m)
	w.beginProbe(m, m.model.FirstProbe())
}

func (w *world) noteEndOfCommand(m *machine) {
	m.model.NoteExit(m.command.status, m.command.exitedAt)
	m.command = nil
}

func (w *world) keepDeadline(m *machine) {
	if m.model.MustKeepDeadline(w.now) && w.commandExists(m) {
		w.verdict.seen[keptDeadline]++
		w.stopCommand(m, "the deadline", w.isOverdue(m.part.try.run))
	}
}

// stopCommand sends SIGTERM, and returns for how long the script waits.
func (w *world) stopCommand(m *machine, because string, isJustified bool) time.Duration {
	w.logf("%v stops its command because of %s", m, because)
	if !isJustified && w.commandRuns(m) {
		w.charge(stoppedCommand, "%v stops its command because of %s", m, because)
	}
	if m.command.hasExited {
		w.noteEndOfCommand(m)
		return 0
	}
	took := w.signalCommand(m)
	if m.model.BeginStop(w.now); m.model.IsStopping {
		m.command.stopsAt = w.now + w.timeToStop(m, took)
		return 0
	}
	if w.accepts(slowCommand, took > scriptmodel.StopLimit) {
		took = scriptmodel.StopLimit
	}
	m.finishStop()
	return took
}

func (m *machine) isStopping() bool { return m.command != nil && m.command.stopsAt != 0 }

// followStop notes that the command has stopped, or kills it once its time is over.
func (w *world) followStop(m *machine) {
	if lingered, isOver := m.model.MustKill(); w.now >= m.command.stopsAt {
		m.finishStop()
	} else if isOver {
		w.judgeKill(m, lingered)
		m.finishStop()
	}
}

func (m *machine) finishStop() {
	m.command = nil
	m.model.FinishStop()
}

// terminate is the SIGTERM of a drain. The script passes it on, and exits after the command.
func (w *world) terminate(m *machine) {
	if m.command != nil {
		w.logf("%v gets SIGTERM", m)
		m.busyUntil = w.now + w.signalCommand(m)
	} else if m.model.Quit() {
		report := w.compose(m)
		if _, isHeard := w.postToKeeper(m, report); isHeard {
			w.noteHeard(m, report)
		}
	}
}

//go:build proof

// This file follows the loop of package agents that starts an agent again after an exit; see agents/restart.sh.

package judge

import (
	"fmt"
	"slices"
	"time"
)

// exitWindow is how long an exit counts.
const exitWindow = 30 * time.Minute

// restartLoop has the variables of that loop.
type restartLoop struct {
	hasLoop bool // it came with the first order to run
	rests   bool
	starts  int
	exits   []*workerExit // in the exitWindow before the last one, including the excused ones
}

type workerExit struct {
	at      time.Duration
	excused bool // by the service
	exitStanding
}

func (l *restartLoop) lastExit() *workerExit { return l.exits[len(l.exits)-1] }

// countExits returns how many of the recent exits meet a condition.
func (l *restartLoop) countExits(counts func(*workerExit) bool) (n int) {
	for _, e := range l.exits {
		if counts(e) {
			n++
		}
	}
	return n
}

// reportedExits is 0 once the last exit is excused.
func (l *restartLoop) reportedExits() int {
	if l.lastExit().excused {
		return 0
	}
	return l.countExits(func(e *workerExit) bool { return !e.excused })
}

func (w *world) crashWorker(s step) bool {
	all := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !w.workerRuns(m) })
	if len(all) > 0 {
		w.exitWorker(all[s.pick%len(all)], false)
	}
	return len(all) > 0
}

// crashWorkerOften ends the oldest agent four times, so that it reaches MaxExits.
func (w *world) crashWorkerOften(step) bool {
	i := slices.IndexFunc(w.machines, w.workerRuns)
	if i < 0 {
		return false
	}
	m := w.machines[i]
	for n := range time.Duration(4) {
		w.inThisBoot(m, n*2*time.Minute, func() {
			if w.workerRuns(m) {
				w.exitWorker(m, false)
			}
		})
	}
	return true
}

// exitWorker ends an agent under its shim, which goes on. Its jobs go back into the queue.
func (w *world) exitWorker(m *machine, lacksHead bool) {
	w.logf("the agent of %v exits; for lack of its head: %t", m, lacksHead)
	w.noteBadLuckWithin(m, provingTime)
	for _, j := range w.jobsOn(m) {
		if !j.run.ended {
			w.endRun(j.run, m)
		}
		w.vacate(j)
	}
	l := &m.worker.restartLoop
	m.worker.isUp, m.worker.hasConnected, m.agentStatus = false, false, 1
	if !l.hasLoop {
		m.agentExited = true
		w.reportAgent(m)
		return
	}
	l.exits = slices.DeleteFunc(l.exits, func(e *workerExit) bool { return w.now-e.at > exitWindow })
	l.exits, l.rests = append(l.exits, &workerExit{at: w.now, exitStanding: w.standingOfExit(m, lacksHead)}), true
	w.reportRest(m)
}

// reportRest reports until the service has decided. The watcher of the shim goes on with its own reports.
func (w *world) reportRest(m *machine) {
	if w.over || !m.takesJobs() { // at a drain, phonehome ends the loop
		return
	}
	l := &m.worker.restartLoop
	report := fmt.Sprintf("state=running&start=%d&exits=%d&status=%d%s", l.starts, l.reportedExits(), m.agentStatus, w.probeField(m))
	w.postReport(m, report, func(answer shimAnswer, lost bool) {
		if !m.takesJobs() {
			return
		}
		if lost = lost || w.losesAnswer(); lost {
			answer = noAnswer
		}
		w.noteRest(m, answer.order)
		switch answer.order {
		case "run":
			w.judgeRestartOfAgent(m)
			l.rests = false
			w.startWorker(m, answer.variables)
		case "excuse":
			l.lastExit().excused = true
			fallthrough
		case "rest", "":
			w.inThisBoot(m, answer.pause, func() { w.reportRest(m) })
		default:
			w.judgeLastExit(m)
			l.rests, m.agentExited = false, true
			w.reportAgent(m)
		}
	})
}

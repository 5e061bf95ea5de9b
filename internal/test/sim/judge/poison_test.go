//go:build proof

// This file queues a job that ends each agent which runs it, and then goes back into the queue.

package judge

import (
	"testing"
	"time"
)

// These are counted in verdict.seen.
const (
	crashedAgent  incident = "agent that a job ends"
	repeatedCrash incident = "agent that a job ends after several others"
)

func TestProp_JobThatEndsEachAgent(t *testing.T) {
	falseClaim{name: "job that ends each agent", hit: (*world).submitPoison,
		figures: []incident{crashedAgent, repeatedCrash}}.judge(t)
}

// poison is the latest such job.
type poison struct {
	job     *job
	crashes int
}

// submitPoison usually keeps other jobs away, because those would have a right to machines.
func (w *world) submitPoison(s step) bool {
	if p := w.poison.job; p != nil && !p.over {
		return false
	}
	j := &job{id: "poison", length: between(w.jobs.random, time.Minute, 3*time.Minute)}
	w.jobs.total++
	w.poison, w.jobs.open = poison{job: j}, append(w.jobs.open, j)
	if s.pick%4 < 3 {
		w.until[lull] = max(w.until[lull], w.now+2*s.lasts)
	}
	w.after(2*s.lasts, func() { w.cancel(j) })
	w.attend(j)
	return true
}

// crashAgent ends an agent. The job system puts its jobs back into the queue.
func (w *world) crashAgent(m *machine) {
	w.logf("a job ends the agent of %v", m)
	w.verdict.seen[crashedAgent]++
	w.noteBadLuck(m)
	for _, j := range w.jobsOn(m) {
		w.endRun(j.run, m)
		w.vacate(j)
	}
	m.agentExited, m.agentStatus = true, 137
	w.reportAgent(m)
	w.after(0, w.attendAll)
	w.poison.crashes++
	if w.poison.crashes > failuresInARow {
		w.verdict.seen[repeatedCrash]++
	}
}

//go:build proof

// This file queues a job that ends each agent which runs it, and then goes back into the queue.

package judge

import (
	"slices"
	"testing"
	"time"
)

const rentedForPoison offence = "machines rented without a pause for a job that ends each agent"

// These are counted in verdict.seen.
const (
	crashedAgent  incident = "agent that a job ends"
	pausedForRent incident = "rent after several crashed agents"
)

func TestProp_JobThatEndsEachAgent(t *testing.T) {
	falseClaim{name: "job that ends each agent", hit: (*world).submitPoison,
		offences: []offence{rentedForPoison}, figures: []incident{crashedAgent, pausedForRent}}.judge(t)
}

// poison is the latest such job.
type poison struct {
	job       *job
	since     time.Duration
	crashedAt time.Duration
	blamed    int // the jobs that were open then

	// The evidence of the scaler, which trouble, another job and another process erase.
	crashes int
	firstAt time.Duration
	seenBy  *process
}

// submitPoison usually keeps other jobs away, because those would have a right to machines.
func (w *world) submitPoison(s step) bool {
	if p := w.poison.job; p != nil && !p.over {
		return false
	}
	j := &job{id: "poison", length: between(w.jobs.random, time.Minute, 3*time.Minute)}
	w.jobs.total++
	w.groups[0].noteArrival(w.now)
	w.poison, w.jobs.open = poison{job: j, since: w.now}, append(w.jobs.open, j)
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

	p := &w.poison
	p.crashedAt, p.blamed = w.now, len(w.jobs.open)
	if w.watchPoison(); m.uses > 1 || !w.reachable(m) {
		p.crashes = 0
	} else if p.crashes++; p.crashes == 1 {
		p.firstAt = w.now
	}
}

// watchPoison is called at least once a minute. The crashes of a later image may be left to its rollout.
func (w *world) watchPoison() {
	p, g := &w.poison, w.groups[0]
	hasOthers := slices.ContainsFunc(w.jobs.open, func(j *job) bool { return j != p.job }) || !w.during(lull)
	leftToRollout := g.image.setAt != 0 || g.ages
	if !w.isCalm() || hasOthers || leftToRollout || p.seenBy != w.process {
		p.crashes, p.seenBy = 0, w.process
	}
}

// jobsBehindCrashes counts the waiting jobs that may have to wait for a pause. Further jobs end that.
func (w *world) jobsBehindCrashes() int {
	p := &w.poison
	if p.job == nil || len(w.jobs.open) > p.blamed || w.now >= p.crashedAt+tryPause(p.crashedAt-p.since) {
		return 0
	}
	return w.waitingJobs()
}

// judgeRentAfterCrashes allows for the time that the scaler needs to hear of a crash.
func (w *world) judgeRentAfterCrashes(m *machine) {
	p := &w.poison
	if w.watchPoison(); p.crashes <= failuresInARow || p.job.over || m.standIn {
		return
	}
	w.verdict.seen[pausedForRent]++
	if rested := w.now - p.crashedAt; rested+time.Minute < tryPause(p.crashedAt-p.firstAt) {
		w.charge(rentedForPoison, "%v is rented %v after crash number %d", m, rested, p.crashes)
	}
}

//go:build proof

// This file lets agents fail while their machines go on reporting.

package judge

import (
	"slices"
	"time"
)

// agentsHang is the flaw of an image whose agents connect, work for some minutes, and then hang.
const agentsHang flaw = "hanging"

const longestPartition = 20 * time.Minute

// ailment is what has gone wrong with the agent of a machine.
type ailment struct {
	agentStatus  int           // of its exit
	leftJobs     bool          // it has exited, and its jobs run for as long as the machine does
	lingers      bool          // it does not exit after its only job
	deaf         bool          // it is listed as idle, and takes no job
	refused      bool          // it has failed through no flaw of its image
	offlineUntil time.Duration // it has no connection to the job system until then
}

// hangAgent stops an idle agent, whose script and shim go on reporting.
func (w *world) hangAgent(m *machine, _ step) bool {
	if !w.isConnected(m) || m.claims > 0 {
		return false
	}
	w.noteBadLuckWithin(m, provingTime)
	w.hang(m)
	return true
}

// hang stops an agent. The job system puts its jobs back into the queue.
func (w *world) hang(m *machine) {
	if !m.takesJobs() || m.agentExited {
		return
	}
	w.logf("the agent of %v hangs", m)
	m.hangs = true
	for _, j := range w.jobsOn(m) {
		w.endRun(j.run, m)
		j.losses++
		j.over = j.over || j.losses == mostLosses
		w.vacate(j)
	}
	if w.usedUp(m) { // J4
		delete(w.system.registrations, m.agentName)
	}
	w.after(0, w.attendAll)
}

func (w *world) jobsOn(m *machine) []*job {
	return slices.DeleteFunc(slices.Clone(w.jobs.open), func(j *job) bool { return j.on != m })
}

// agentsThat returns the machines whose agents are connected and meet a condition, oldest first.
func (w *world) agentsThat(is func(*machine) bool) []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !w.isConnected(m) || !is(m) })
}

// leaveJobs kills a busy agent whose jobs do not need it, as those of slurmd and of a kubelet do not.
func (w *world) leaveJobs(s step) bool {
	busy := w.agentsThat(w.busy)
	if len(busy) == 0 {
		return false
	}
	m := busy[s.pick%len(busy)]
	w.logf("the agent of %v exits, and its jobs go on", m)
	w.noteBadLuck(m)
	m.agentExited, m.agentStatus, m.leftJobs = true, 137, true
	w.reportAgent(m)
	return true
}

// pushAgain replaces the running jobs of single-use agents with new ones, as a second push to a
// branch does. The job system deletes those agents at once, so they never hear of it and do not exit.
func (w *world) pushAgain(s step) bool {
	if w.pool.MaxUses != 1 {
		return false
	}
	busy := w.agentsThat(w.busy)
	for _, m := range busy {
		w.logf("the agent of %v lingers", m)
		m.lingers, m.hangs = true, !m.jobListed // without a sign of its job, it looks like any agent that hangs
		w.noteBadLuck(m)
		w.cancel(w.jobsOn(m)[0])
	}
	for range 1 + s.pick%w.pool.Max {
		w.submit()
	}
	return len(busy) > 0
}

// disconnectMost cuts all agents but one off from the job system, for 8 to 20 minutes.
func (w *world) disconnectMost(s step) bool {
	online := w.agentsThat(func(*machine) bool { return true })
	if len(online) < 3 || slices.ContainsFunc(w.machines, w.isCutOff) {
		return false
	}
	spared, lasts := online[s.pick%len(online)], min(8*time.Minute+s.lasts/8, longestPartition)
	for _, m := range online {
		if m == spared {
			continue
		}
		w.logf("the agent of %v is cut off", m)
		w.noteBadLuckWithin(m, provingTime)
		m.offlineUntil = w.now + lasts
	}
	w.after(lasts, w.attendAll)
	return true
}

func (w *world) isCutOff(m *machine) bool { return w.now < m.offlineUntil }

// spoilNextBoot makes the next machine hang before it runs anything, and submits jobs that need it.
func (w *world) spoilNextBoot(s step) bool {
	w.spoilsBoot = true
	for range w.pool.places() * (1 + s.pick%2) {
		w.submit()
	}
	return true
}

//go:build proof

// This file draws the stories of plain queues. Only SIGTERM keeps jobs from their agents, and some queues do not
// know their agents at all. Each kind has a generator of its own, so it changes no other story.

package judge

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// These are counted in verdict.seen.
const (
	signalInJob   incident = "SIGTERM during a job"
	signalInQueue incident = "SIGTERM during a job while others wait"
	silentLastJob incident = "minute in which a job goes on after its shim has ended"
	leavesInCut   incident = "minute in which a busy machine leaves behind a network cut"
)

func TestProp_QueuesThatCannotClose(t *testing.T) { judgePlainQueue(t, false) }
func TestProp_QueuesWithoutAList(t *testing.T)    { judgePlainQueue(t, true) }

func judgePlainQueue(t *testing.T, unlisted bool) {
	played := judge(t, queueStories(unlisted), length{full: 200, short: 2})
	played.atLeast("jobs", played.seen["job"], perStory(30))
	played.hasCases(perStory(1), signalInJob, signalInQueue, silentLastJob)
	played.hasCases(oneIn(10), leavesInCut, "lower Max", "kill", "deploy")
}

// queueSetting describes a plain queue.
type queueSetting struct {
	unlisted bool
	forgets  bool // it no longer knows an agent that has got SIGTERM
}

func queueStories(unlisted bool) *rapid.Generator[story] {
	all := maps.Clone(scalerIncidents)
	all["full queue"], all["lower Max"] = (*world).crowdQueue, (*world).lowerMax
	if unlisted { // it has no list that could lie, and nothing shows that an agent which runs does not work
		for _, what := range []incident{"job system lists offline", "job system lists nobody", "hung agent", "image whose agent never connects"} {
			delete(all, what)
		}
	}
	return rapid.Custom(func(t *rapid.T) story {
		s := scalerStories.Draw(t, "job system")
		s.incidents, s.scheduler.drain = all, onlyLooks
		s.scheduler.queue = &queueSetting{unlisted: unlisted, forgets: oneOf(t, false, true)}
		if unlisted || oneOf(t, true, true, false) {
			s.pool.MaxUses = 0
		}
		s.drawSteps(t, "good image", "full queue", "lower Max", "network cut", "kill")
		// Other trouble excuses much, so a rollout under a full queue also comes once by itself.
		s.steps[0].wait += oneOf(t, time.Hour, 0)
		s.steps = slices.Insert(s.steps, 0, step{incident: "full queue"}, step{incident: "good image", wait: 15 * time.Minute})
		return s
	})
}

func (w *world) isPlainQueue() bool { return w.scheduler != nil && w.scheduler.queue != nil }
func (w *world) isUnlisted() bool   { return w.isPlainQueue() && w.scheduler.queue.unlisted }

// crowdQueue submits enough jobs to keep every place busy for about an hour.
func (w *world) crowdQueue(step) bool {
	for w.waitingJobs() < 6*w.pool.Max*w.pool.places() {
		w.submit()
	}
	return true
}

func (w *world) lowerMax(s step) bool {
	if w.pool.Max == 1 {
		return false
	}
	s.pick = s.pick/maxCount*maxCount + s.pick%(w.pool.Max-1)
	return w.resizePool(s)
}

// signalWorker follows the order to drain. The signal ends the shim at once, and the agent after its jobs.
func (w *world) signalWorker(m *machine) {
	if w.busy(m) {
		w.verdict.seen[signalInJob]++
		w.verdict.seen[signalInQueue] += min(1, w.waitingJobs())
		if !w.isUnlisted() { // without a list, a new agent counts as connected once it runs
			w.judgeBusyDrain(m)
		}
	}
	if w.scheduler.queue.forgets && w.isConnected(m) {
		delete(w.system.registrations, m.agentName)
	}
}

// queueStanding is part of a machine.
type queueStanding struct {
	outlasted bool // its drain has timed out in a cut, although the destroy may come later
}

// noteSignals is called once a minute.
func (w *world) noteSignals() {
	for _, m := range w.machines {
		if !w.reachable(m) { // a loss counts against a new image for as long as its machine is on trial
			w.noteBadLuckWithin(m, provingTime)
		}
		m.outlasted = w.outlastsDrain(m)
		switch {
		case m.draining && w.busy(m):
			w.verdict.seen[silentLastJob]++
		case m.leaving && w.busy(m) && !w.reachable(m):
			w.verdict.seen[leavesInCut]++
		}
	}
}

// outlastsDrain reports whether a network cut has kept SIGTERM from an agent for as long as a drain may take.
func (w *world) outlastsDrain(m *machine) bool {
	inCut := !w.reachable(m) || w.now-w.until[networkCut] < reactionTime
	leaves, since := m.leaving, m.leftAt
	if !leaves {
		leaves, since = w.operator.tearsDown, w.operator.teardownAt
	}
	return w.isPlainQueue() && leaves && !m.draining && (m.outlasted || inCut && w.now-since >= w.pool.MaxJobTime+drainMargin-time.Minute)
}

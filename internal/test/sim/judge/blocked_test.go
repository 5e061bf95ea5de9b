//go:build proof

// This file queues jobs that the job system gives to no agent for some time, as GitHub does if a runner group does
// not admit their repository. judgeQueue demands machines for them in their first hour and soon after their block,
// and for all other jobs throughout.

package judge

import (
	"fmt"
	"testing"
	"time"
)

const (
	keptForBlocked   offence = "minutes in which machines stay for jobs that have not run for hours"
	rentedForBlocked offence = "machines rented in a loop for jobs that do not run"
)

// These are counted in verdict.seen.
const (
	waitBesideIdle incident = "minute in which a blocked job waits beside an idle agent"
	struckMinute   incident = "minute in which a job has been blocked for over an hour"
	unblockedJob   incident = "blocked job that runs in the end"
)

// strikeTime is how long blocked jobs keep their machines (docs/jobs.md).
const strikeTime = time.Hour

// tryPause returns the pause between two rentals once they have done no job for some time (docs/jobs.md).
func tryPause(trouble time.Duration) time.Duration { return min(trouble/10, 20*time.Minute) }

func TestProp_BlockedJobs(t *testing.T) {
	falseClaim{name: "jobs that no agent gets", hit: (*world).blockJobs,
		offences: []offence{keptForBlocked, rentedForBlocked}, figures: []incident{waitBesideIdle, struckMinute, unblockedJob}}.judge(t)
}

// block is the latest time in which some jobs could not run.
type block struct {
	from, until time.Duration
	keptFor     time.Duration // it has had idle machines without a break, after its first hour
	calmFor     time.Duration // nothing else has gone wrong, and the image has been the same
	allWorkFor  time.Duration // the group has been full, and no agent has had room
	image       *image
	wasted      int // machines that have gone without a job in this hour of calmFor
}

// blockJobs queues up to twelve jobs, which give up only long after their block.
func (w *world) blockJobs(s step) bool {
	if w.blockedJobs() > 0 {
		return false
	}
	w.block = block{from: w.now, until: w.now + s.lasts*time.Duration(3-s.pick/12%3)}
	for range 12 - s.pick%12 {
		w.jobs.total++
		length := between(w.jobs.random, 20*time.Second, 10*time.Minute)
		j := &job{id: fmt.Sprintf("job-%04d", w.jobs.total), length: length, blocked: true}
		w.jobs.open = append(w.jobs.open, j)
		w.cancelIfWaiting(j, w.block.until-w.now+longestWait)
	}
	w.after(w.block.until-w.now, w.attendAll)
	return true
}

// blockedJobs counts the jobs of the block that have yet to start, even if it is over.
func (w *world) blockedJobs() (n int) {
	for _, j := range w.jobs.open {
		if j.blocked && !j.over {
			n++
		}
	}
	return n
}

// jobsWithoutRight counts the waiting jobs for which no machine has to be coming.
func (w *world) jobsWithoutRight() int {
	b, blocked := &w.block, w.blockedJobs()
	switch {
	case blocked == 0:
		return 0
	case min(w.now, b.until)-b.from >= strikeTime-time.Minute && w.now < b.until+tryPause(b.until-b.from):
		return blocked
	}
	return min(blocked, w.idlePlaces())
}

func (w *world) idlePlaces() (places int) {
	for _, m := range w.machines {
		places += w.freePlaces(m)
	}
	return places
}

// judgeBlock is called once a minute.
func (w *world) judgeBlock() {
	b, blocked, idle := &w.block, w.blockedJobs(), w.idlePlaces()
	if blocked == 0 || w.now >= b.until {
		return
	}
	if idle > 0 {
		w.verdict.seen[waitBesideIdle]++
	}
	if w.now-b.from > strikeTime {
		w.verdict.seen[struckMinute]++
	}
	allWork := lasts(&b.allWorkFor, idle == 0 && len(w.machines) >= w.pool.Max, reactionTime) // so the jobs may only be waiting for their turn
	if b.calmFor += time.Minute; !w.isCalm() || allWork || b.image != w.groups[0].image {     // a restart or a deploy tries again
		b.calmFor, b.image = 0, w.groups[0].image
	}
	if b.calmFor%time.Hour == 0 {
		b.wasted = 0
	}
	// A try keeps its machines for IdleTime after their boot, and so does a burst of other jobs.
	spare := len(w.agentsThat(func(m *machine) bool { return m.claims == 0 && !m.leaving && !m.standIn }))
	kept := b.calmFor > strikeTime+2*reactionTime && (spare-2)*w.pool.places() >= w.pool.Warm
	if lasts(&b.keptFor, kept, 2*max(offlineTime, w.pool.IdleTime)+2*reactionTime) {
		w.charge(keptForBlocked, "%d machines are idle for %d blocked jobs: %v", spare, blocked, w.machines)
	}
}

// judgeWaste judges a machine that leaves. An hour has up to four tries, each of which may fill the group.
func (w *world) judgeWaste(m *machine) {
	b := &w.block
	if w.now >= b.until || m.uses > 0 || !w.fit(m) || w.due(m) || m.standIn {
		return
	}
	most := 4 * w.pool.Max
	if w.pool.MaxUses == 1 { // a try takes one machine
		most = w.pool.Max + 4
	}
	if b.wasted++; b.wasted > most+1 {
		w.charge(rentedForBlocked, "%v is number %d to go without a job in an hour", m, b.wasted)
	}
}

//go:build proof

// This file queues jobs that the job system gives to no agent for some time, as GitHub does if a runner group does
// not admit their repository.

package judge

import (
	"fmt"
	"testing"
	"time"
)

// These are counted in verdict.seen.
const (
	waitBesideIdle incident = "minute in which a blocked job waits beside an idle agent"
	struckMinute   incident = "minute in which a job has been blocked for over an hour"
	unblockedJob   incident = "blocked job that runs in the end"
)

// strikeTime is how long blocked jobs keep their machines (docs/jobs.md).
const strikeTime = time.Hour

func TestProp_BlockedJobs(t *testing.T) {
	falseClaim{name: "jobs that no agent gets", hit: (*world).blockJobs,
		figures: []incident{waitBesideIdle, struckMinute, unblockedJob}}.judge(t)
}

// block is the latest time in which some jobs could not run.
type block struct {
	from, until time.Duration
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

func (w *world) idlePlaces() (places int) {
	for _, m := range w.machines {
		places += w.freePlaces(m)
	}
	return places
}

// noteBlock is called once a minute.
func (w *world) noteBlock() {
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
}

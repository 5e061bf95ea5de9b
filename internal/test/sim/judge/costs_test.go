//go:build proof

// This file adds up what a story has cost. These figures have no target. They compare two versions of
// the library, which get the same jobs and incidents from the same story.

package judge

import (
	"fmt"
	"testing"

	"github.com/swactor/provisioning/internal/test/verify"
)

// These are counted in verdict.seen.
const (
	finishedJob     incident = "finished job"
	waitingMinute   incident = "minute that a job waits"
	avoidableMinute incident = "minute that a job waits although Max has room"
	machineMinute   incident = "minute that a machine is billed"

	withHangs incident = ", in a story with an image whose agents hang"
)

// countCosts is called once a minute. Machines count only while jobs arrive, because that time is
// the same for each version. Most waiting is due to a burst that exceeds Max, which no library could
// shorten, so the rest is also counted by itself.
func (w *world) countCosts() {
	if !w.operator.tearsDown {
		w.verdict.seen[waitingMinute] += w.waitingJobs()
		w.verdict.seen[avoidableMinute] += w.waitingBelowMax()
	}
	if !w.jobs.stopped {
		w.verdict.seen[machineMinute] += len(w.machines)
	}
}

// waitingBelowMax returns how many of the waiting jobs could run if the pool had all its machines.
func (w *world) waitingBelowMax() int {
	running := len(w.jobs.open) - w.waitingJobs()
	return max(0, min(w.waitingJobs(), w.pool.Max*w.pool.places()-running))
}

// attributeCosts counts the costs once more if the story had an image whose agents hang.
func (w *world) attributeCosts() {
	if seen := w.verdict.seen; seen["image whose agents hang"] > 0 {
		seen[withHangs] = 1
		for _, cost := range []incident{finishedJob, waitingMinute, avoidableMinute, machineMinute} {
			seen[cost+withHangs] = seen[cost]
		}
	}
}

func (v verdict) costs() string {
	return fmt.Sprintf("%d jobs finished, %d minutes of waiting, %d of them below Max, %d machine-hours, agents hang: %t",
		v.seen[finishedJob], v.seen[waitingMinute], v.seen[avoidableMinute], v.seen[machineMinute]/60, v.seen[withHangs] > 0)
}

func (v verdict) noteCosts(t *testing.T) {
	note := func(suffix incident, where string) {
		if v.seen[machineMinute+suffix] > 0 {
			verify.Note(t, "jobs finished"+where, v.seen[finishedJob+suffix])
			verify.Note(t, "hours that jobs waited"+where, v.seen[waitingMinute+suffix]/60)
			verify.Note(t, "hours that jobs waited although Max had room"+where, v.seen[avoidableMinute+suffix]/60)
			verify.Note(t, "machine-hours"+where, v.seen[machineMinute+suffix]/60)
		}
	}
	if v.longestTurnWait > 0 {
		verify.Note(t, "longest wait of a group for its turn", v.longestTurnWait)
	}
	note("", "")
	note(withHangs, fmt.Sprintf(" in the %d runs with an image whose agents hang", v.seen[withHangs]))
}

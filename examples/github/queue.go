// This file keeps the jobs of the organization in memory. Webhooks fill the table, and polls
// correct it.

package main

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/go-github/v93/github"
)

// status is that of a job or a run. There are others, which all mean that it has not begun.
type status string

const (
	waiting    status = "waiting" // for an approval
	queued     status = "queued"
	inProgress status = "in_progress"
	completed  status = "completed"
)

// stage orders the statuses that a job passes only once.
func (s status) stage() int { return slices.Index([]status{inProgress, completed}, s) }

const (
	// listLag is how far GitHub's lists may be behind its events.
	listLag = time.Minute
	// eventLag is how late an event may come. A completed job is remembered for that long, so that
	// a late event does not queue it again.
	eventLag = time.Hour
)

type job struct {
	repo, runner string
	status       status
	labels       []string
	heardAt      time.Time
}

// queue is safe for concurrent use.
type queue struct {
	mu   sync.Mutex
	jobs map[int64]job
}

func newQueue() *queue { return &queue{jobs: map[int64]job{}} }

// hear takes a job from an event or a list. It goes by the status, because the action of an event
// is "queued" also for a job that waits for an approval. Events come in any order, so a job that
// has begun is never queued again.
func (q *queue) hear(repo string, j *github.WorkflowJob) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now := status(j.GetStatus()); now.stage() >= q.jobs[j.GetID()].status.stage() {
		q.jobs[j.GetID()] = job{repo: repo, runner: j.GetRunnerName(), status: now, labels: j.Labels, heardAt: time.Now()}
	}
}

// forgetUnlisted drops the jobs that a complete poll of their repository has not found. Their
// last event was lost.
func (q *queue) forgetUnlisted(repo string, pollBeganAt time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.jobs, func(_ int64, j job) bool {
		age := pollBeganAt.Sub(j.heardAt)
		return j.status == completed && age > eventLag || j.status != completed && strings.EqualFold(j.repo, repo) && age > listLag
	})
}

// waitingFor counts the queued jobs that a runner with these labels can take.
func (q *queue) waitingFor(labels []string) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	count := 0
	for _, j := range q.jobs {
		lacksOne := slices.ContainsFunc(j.labels, func(label string) bool { return !containsFold(labels, label) })
		if j.status == queued && len(j.labels) > 0 && !lacksOne {
			count++
		}
	}
	return count
}

// working returns the names of the runners that have a job.
func (q *queue) working() map[string]bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	names := map[string]bool{}
	for _, j := range q.jobs {
		if j.status == inProgress {
			names[j.runner] = true
		}
	}
	return names
}

// containsFold ignores case, as GitHub does in labels and in the names of repositories.
func containsFold(all []string, one string) bool {
	return slices.ContainsFunc(all, func(s string) bool { return strings.EqualFold(s, one) })
}

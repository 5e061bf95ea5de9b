// This file keeps the jobs in memory. Events of the webhook fill the table, and polls correct it.

package githubprovisioning

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/go-github/v94/github"
)

// status is that of a job or a run. There are others, which all mean that it has not begun.
type status string

const (
	waiting    status = "waiting" // for an approval
	pending    status = "pending" // for a concurrency group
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
	// maxQueueTime and maxRunTime are from GitHub's page "Actions limits". It cancels a job that has been queued
	// for a day, and a run after 35 days, which include the wait for an approval.
	maxQueueTime = 24 * time.Hour
	maxRunTime   = 35 * 24 * time.Hour
)

type (
	jobID int64
	runID int64
)

type job struct {
	id           jobID
	run          runID
	repo, runner string
	status       status
	labels       []string  // in lower case
	createdAt    time.Time // zero if GitHub does not say
	heardAt      time.Time
	changedAt    time.Time // when this process first heard of its status, or queuedBy
	queuedBy     time.Time // it has been queued at least since then; zero unless its run shows that
}

// needsRunner reports whether the job is queued, and is within GitHub's limits. Users have seen jobs stay queued
// for months, which could neither run nor be canceled.
//
// The day in the queue does not count from createdAt, because the job may have waited for an approval for weeks,
// and GitHub does not say until when. So a restart of the service gives it another day, unless its run shows more.
func (j job) needsRunner() bool {
	return j.status == queued && time.Since(j.changedAt) < maxQueueTime && (j.createdAt.IsZero() || time.Since(j.createdAt) < maxRunTime)
}

func jobOf(repo string, j *github.WorkflowJob) job {
	var labels []string
	for _, label := range j.GetLabels() {
		labels = append(labels, strings.ToLower(label))
	}
	return job{id: jobID(j.GetID()), run: runID(j.GetRunID()), repo: repo, runner: j.GetRunnerName(), status: status(j.GetStatus()), labels: labels,
		createdAt: j.GetCreatedAt().Time}
}

// queue is safe for concurrent use.
type queue struct {
	mu      sync.Mutex
	active  map[jobID]job
	ended   map[jobID]bool
	endings []ending // the keys of ended, the oldest first
}

type ending struct {
	id jobID
	at time.Time
}

func newQueue() *queue { return &queue{active: map[jobID]job{}, ended: map[jobID]bool{}} }

// hear takes a job from an event or a list, and reports whether its status is news. It goes by the status,
// because the action of an event is "queued" also for a job that waits for an approval. Events come in any
// order, so a job that has begun is never queued again.
func (q *queue) hear(j job) (isNews bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	j.heardAt = time.Now()
	for len(q.endings) > 0 && j.heardAt.Sub(q.endings[0].at) > eventLag {
		delete(q.ended, q.endings[0].id)
		q.endings = q.endings[1:]
	}
	was := q.active[j.id].status
	if j.changedAt = j.heardAt; j.status == was {
		j.changedAt = q.active[j.id].changedAt
	} else if was == "" {
		j.changedAt = cmp.Or(j.queuedBy, j.heardAt)
	}
	switch {
	case q.ended[j.id], j.status.stage() < was.stage():
		return false
	case j.status == completed:
		delete(q.active, j.id)
		q.ended[j.id], q.endings = true, append(q.endings, ending{j.id, j.heardAt})
	default:
		q.active[j.id] = j
	}
	return j.status != was
}

// forget drops the jobs that a list has lacked, although it is late enough to have them. Their last event was lost.
func (q *queue) forget(listedAt time.Time, isMissing func(job) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.active, func(_ jobID, j job) bool { return listedAt.Sub(j.heardAt) > listLag && isMissing(j) })
}

// jobs returns the jobs that have not ended, the oldest first.
func (q *queue) jobs() []job {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.SortedFunc(maps.Values(q.active), func(a, b job) int { return cmp.Compare(a.id, b.id) })
}

// isWorking reports whether a running job names the runner.
func (q *queue) isWorking(runner string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range q.active {
		if j.status == inProgress && j.runner == runner {
			return true
		}
	}
	return false
}

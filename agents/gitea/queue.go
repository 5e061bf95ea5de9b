// This file reads the jobs. Those that run have to be complete, because drains rest on them, and they are no more than
// the runners. Those that wait only decide how many machines to rent, and may be thousands. So a survey reads a few
// pages of a long queue, and the next one goes on from there.

package gitea

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"
)

// A survey stops reading the queue at the first of these limits. A page can cost Gitea half a second.
const (
	queuePages = 10
	queueTime  = 5 * time.Second
)

// queue has the waiting jobs that the last two rounds through the pages have shown. Without them, the jobs of one group
// could hide those of another, or a job would seem to come and go.
type queue struct {
	mu             sync.Mutex
	pagesRead      int // in this round
	pageSize       int // of the first page
	round, earlier map[int64]job
}

// surveyJobs returns the jobs that run, and then those that wait, so that no job counts twice.
func (s *Server) surveyJobs(ctx context.Context) ([]job, error) {
	both, err := s.page(ctx, s.actions+"/jobs", url.Values{"status": {queued, inProgress}}, 1)
	if err != nil {
		return nil, err
	}
	if len(both.Jobs) >= *both.Total {
		s.queue.reset()
		return slices.SortedFunc(slices.Values(both.Jobs), byID), nil
	}
	running, err := s.runningJobs(ctx)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	for read, more := 0, true; more && read < queuePages && time.Since(began) < queueTime; read++ {
		number := s.queue.nextPage()
		p, err := s.page(ctx, s.actions+"/jobs", url.Values{"status": {queued}}, number)
		if err != nil {
			return nil, err
		}
		more = s.queue.take(number, p)
	}
	return append(running, s.queue.waiting(running)...), nil
}

func (q *queue) reset() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pagesRead, q.round, q.earlier = 0, nil, nil
}

func (q *queue) nextPage() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pagesRead + 1
}

// take adds a page, and reports whether the round has more.
func (q *queue) take(number int, p page) (more bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if number != q.pagesRead+1 { // another survey has been faster
		return false
	}
	if number == 1 {
		q.pageSize, q.round = len(p.Jobs), make(map[int64]job)
	}
	for _, j := range p.Jobs {
		q.round[j.ID] = j
	}
	q.pagesRead = number
	if more = len(p.Jobs) > 0 && number*q.pageSize < min(*p.Total, maxEntries); !more {
		q.pagesRead, q.round, q.earlier = 0, nil, q.round
	}
	return more
}

// waiting forgets the jobs that have started, and returns the others.
func (q *queue) waiting(running []job) []job {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range running {
		delete(q.round, j.ID)
		delete(q.earlier, j.ID)
	}
	all := make(map[int64]job, len(q.earlier))
	maps.Copy(all, q.earlier)
	maps.Copy(all, q.round)
	return slices.SortedFunc(maps.Values(all), byID)
}

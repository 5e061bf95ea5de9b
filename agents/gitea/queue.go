// This file reads the jobs. Those that run have to be complete, because drains rest on them, and they are no more than
// the runners. Those that wait only decide how many machines to rent, and may be thousands. So a survey reads a few
// pages of a long queue, and the next one goes on from there. Each also reads both ends, where most jobs come and go.

package gitea

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"
)

// A survey stops its part of the round at the first of these limits. A page can cost Gitea half a second.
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
	if err := s.readQueue(ctx); err != nil {
		return nil, err
	}
	return append(running, s.queue.waiting(running)...), nil
}

func (s *Server) readQueue(ctx context.Context) error {
	pages := make(map[int]page)
	read := func(number int) (err error) {
		pages[number], err = s.page(ctx, s.actions+"/jobs", url.Values{"status": {queued}}, number)
		return err
	}
	began, last := time.Now(), 0
	for count, more := 0, true; more && count < queuePages && time.Since(began) < queueTime; count++ {
		number := s.queue.nextPage()
		if err := read(number); err != nil {
			return err
		}
		more = s.queue.take(number, pages[number])
		last = s.queue.lastPage(*pages[number].Total)
	}
	if len(pages) < last && time.Since(began) < 2*queueTime { // a very slow Gitea leaves no time for more
		for _, number := range []int{1, last - 1, last} { // the last page may have a single job
			if err := read(number); err != nil {
				return err
			}
		}
		s.queue.update(pages)
	}
	return nil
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

// lastPage returns the number of the last page of a queue with so many jobs, or 0 if it is empty.
func (q *queue) lastPage(total int) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pageSize == 0 {
		return 0
	}
	return (total + q.pageSize - 1) / q.pageSize
}

// take adds a page, and reports whether the round has more.
func (q *queue) take(number int, p page) (more bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if number != q.pagesRead+1 { // another survey has been faster
		return false
	}
	if number == 1 {
		q.pageSize = len(p.Jobs)
	}
	q.add(p)
	q.pagesRead = number
	if more = len(p.Jobs) > 0 && number*q.pageSize < min(*p.Total, maxEntries); !more {
		q.pagesRead, q.round, q.earlier = 0, nil, q.round
	}
	return more
}

// add needs the lock.
func (q *queue) add(p page) {
	if q.round == nil {
		q.round = make(map[int64]job)
	}
	for _, j := range p.Jobs {
		q.round[j.ID] = j
	}
}

// update takes the pages of one survey, by their numbers, and forgets the jobs that would have been on one of them.
// Otherwise machines would be rented for a canceled job until two rounds have passed.
func (q *queue) update(pages map[int]page) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if areSorted(pages) {
		for number, p := range pages {
			isFirst, isLast := number == 1, number*q.pageSize >= *p.Total
			covered := func(id int64, _ job) bool {
				return (isFirst || id >= p.Jobs[0].ID) && (isLast || id <= p.Jobs[len(p.Jobs)-1].ID)
			}
			maps.DeleteFunc(q.round, covered)
			maps.DeleteFunc(q.earlier, covered)
		}
	}
	for _, p := range pages {
		q.add(p)
	}
}

// areSorted reports whether all pages have jobs, in the order of their IDs. That is usual, but Gitea does not promise it.
func areSorted(pages map[int]page) bool {
	var first int64
	for _, number := range slices.Sorted(maps.Keys(pages)) {
		jobs := pages[number].Jobs
		if len(jobs) == 0 || jobs[0].ID < first || !slices.IsSortedFunc(jobs, byID) {
			return false
		}
		first = jobs[0].ID
	}
	return true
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

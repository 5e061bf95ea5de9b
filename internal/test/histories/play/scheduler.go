// This file provides virtual time, and runs concurrent calls in a repeatable order.

package main

import (
	"context"
	"iter"
	"slices"
	"sort"
	"time"
)

// scheduler runs a history on what is in effect a single thread.
//
// A controller normally makes each call of its backend on a goroutine, so the Go runtime would decide the order
// of the results. Here ControllerConfig.Go turns each call into a coroutine, which runs only while the controller's
// loop sleeps and hands control back when it waits. So the library runs unchanged, but nothing races.
type scheduler struct {
	now     time.Time
	timers  []timer // by time, and then in the order in which they were set
	running *task   // nil outside of a coroutine
	waiting []*task // in the order in which they began to wait
}

type timer struct {
	at   time.Time
	fire func()
}

// task is a coroutine that makes one call of the backend.
type task struct {
	owner   *process
	resume  func() (struct{}, bool)
	suspend func(struct{}) bool

	// The present wait ends at until, or when ctx is done.
	ctx   context.Context
	until time.Time

	hasListed bool // see provider.CheckNode
}

// after calls fire once the delay has passed.
func (s *scheduler) after(delay time.Duration, fire func()) {
	at := s.now.Add(delay)
	i := sort.Search(len(s.timers), func(i int) bool { return s.timers[i].at.After(at) })
	s.timers = slices.Insert(s.timers, i, timer{at, fire})
}

// spawn queues f as a task that is due at once.
func (s *scheduler) spawn(owner *process, f func()) {
	t := &task{owner: owner, ctx: context.Background(), until: s.now}
	t.resume, _ = iter.Pull(func(yield func(struct{}) bool) { // each task runs to its end, so none has to be stopped
		t.suspend = yield
		f()
	})
	s.waiting = append(s.waiting, t)
}

// wait suspends the running task until the delay has passed or ctx is done, and returns the error of ctx.
func (s *scheduler) wait(ctx context.Context, delay time.Duration) error {
	t := s.running
	t.ctx = ctx
	t.until = s.now.Add(delay)
	s.waiting = append(s.waiting, t)
	t.suspend(struct{}{})
	return ctx.Err()
}

// runDue runs tasks and timers until none is due.
func (s *scheduler) runDue() {
	isDue := func(t *task) bool { return !t.until.After(s.now) || t.ctx.Err() != nil }
	for {
		if s.resumeFirst(isDue) {
			continue
		}
		if len(s.timers) == 0 || s.timers[0].at.After(s.now) {
			return
		}
		fire := s.timers[0].fire
		s.timers = s.timers[1:]
		fire()
	}
}

// resumeFirst runs the first waiting task that matches until it waits again or ends. It returns false if none matches.
func (s *scheduler) resumeFirst(matches func(*task) bool) bool {
	i := slices.IndexFunc(s.waiting, matches)
	if i < 0 {
		return false
	}
	s.running = s.waiting[i]
	s.waiting = slices.Delete(s.waiting, i, i+1)
	s.running.resume()
	s.running = nil
	return true
}

// finishTasks runs the tasks that match to their end, without letting time pass.
func (s *scheduler) finishTasks(matches func(*task) bool) {
	for s.resumeFirst(matches) {
	}
}

// advance moves the clock to the next task or timer, but not beyond limit.
func (s *scheduler) advance(limit time.Time) {
	next := limit
	if len(s.timers) > 0 && s.timers[0].at.Before(next) {
		next = s.timers[0].at
	}
	for _, t := range s.waiting {
		if t.until.Before(next) {
			next = t.until
		}
	}
	if next.After(s.now) {
		s.now = next
	}
}

// pass lets some time pass, and runs everything that is due in it.
func (s *scheduler) pass(duration time.Duration) {
	end := s.now.Add(duration)
	s.runDue()
	for s.now.Before(end) {
		s.advance(end)
		s.runDue()
	}
}

// This file asks the backend to follow the nodes that an earlier process has started.

package provisioning

import (
	"container/heap"
	"context"
	"errors"
	"time"
)

// maxFollowCalls limits the running calls of Follow.
const maxFollowCalls = 64

// follows is the state of all calls of Follow. Controller.mu guards it.
type follows struct {
	waiting     dueQueue[*following]
	running     int
	failing     int                        // nodes whose last call failed
	lastError   string                     // of any node
	closedUntil map[ProviderKind]time.Time // by a throttled call with a RetryAfter
}

// following is a node that the backend is to follow.
type following struct {
	req      FollowRequest
	failures uint32
	suspects bool      // an earlier call has said that the machine is lost
	at       time.Time // of the next try
}

func (f *following) due() (time.Time, NodeAttemptID) { return f.at, f.req.Key.Attempt }

// follow calls Follow for the nodes that need it, and returns when the next try is
// due, or zero. Only the loop calls it.
func (c *Controller) follow(now time.Time) time.Time {
	if c.follower == nil {
		return time.Time{}
	}
	requests := c.driver.takeUnfollowed(c.Deliver)
	c.mu.Lock()
	for _, req := range requests {
		heap.Push(&c.follows.waiting, &following{req: req, at: now})
	}
	due, next := c.follows.take(now)
	c.mu.Unlock()
	for _, f := range due {
		key := f.req.Key
		if n, ok := c.driver.Node(key.Node); !ok || n.Attempt != key.Attempt || !n.Record.Ready && n.Retry.DrainBy.IsZero() {
			f.suspects = false
			c.followed(f, sideResult{})
			c.rouse() // its place is free
			continue
		}
		c.startCall(now, &sideCall{timeout: c.driver.config.Retry.OperationTimeout, failures: f.failures,
			overdue: "Follow takes longer than OperationTimeout",
			failed:  Event{Kind: EventFollowFailed, Node: key.Node, Attempt: key.Attempt},
			call:    func(ctx context.Context) error { return c.follower.Follow(ctx, f.req) },
			done:    func(r sideResult) { c.followed(f, r) }})
	}
	return next
}

// take returns the nodes whose calls may start, and counts them as running. next is zero
// if no node waits for a time.
func (s *follows) take(now time.Time) (due []*following, next time.Time) {
	for len(s.waiting) > 0 && s.running < maxFollowCalls {
		f := s.waiting[0]
		if f.at.After(now) {
			return due, f.at
		}
		if until := s.closedUntil[f.req.Spec.Provider]; until.After(now) {
			f.at = until
			heap.Fix(&s.waiting, 0)
			continue
		}
		heap.Pop(&s.waiting)
		due = append(due, f)
		s.running++
	}
	return due, time.Time{}
}

// followed takes the result of a call of Follow.
func (c *Controller) followed(f *following, r sideResult) {
	if errors.Is(r.err, ErrLeaseLost) {
		f.suspects = true
		f.req.Sink.Suspected(r.text) // and ask again, in case that is wrong
	} else if r.err == nil && f.suspects {
		f.req.Sink.Alive()
	}
	throttled := r.asked > 0 && errors.Is(r.err, ErrThrottled)
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.follows
	s.running--
	if f.failures > 0 {
		s.failing--
	}
	if r.err == nil {
		return
	}
	s.failing++
	s.lastError, f.failures, f.at = r.text, r.failures, r.retryAt()
	heap.Push(&s.waiting, f)
	if until := r.at.Add(r.asked); throttled && until.After(s.closedUntil[f.req.Spec.Provider]) {
		s.closedUntil[f.req.Spec.Provider] = until
	}
}

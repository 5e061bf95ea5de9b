// Package turns is the queue in front of the limiter of RateLimited.
//
// A limiter has a queue of its own, but that has two faults. It serves calls in their order of arrival, so one large run
// can starve all others. And a caller that gives up leaves an empty place there: if more callers wait than can be served in
// time, the limiter soon serves only empty places. In a test with 600 nodes, none became ready. So calls wait here, and
// only a few ask the limiter at a time.
package turns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// maxAsking is the most callers that may be in the limiter. With only one, the limiter would be idle while the next
	// caller wakes up.
	maxAsking = 8
	// longAskTime is a wait in the limiter that shows that fewer callers would keep it busy.
	longAskTime = 2 * time.Second
)

// ErrBusy means that a call has got no turn in half of its time or more.
var ErrBusy = errors.New("too many calls wait for their turn")

// Call describes a call that needs a turn.
type Call[Party comparable] struct {
	Class  Class
	Party  Party     // the parties of a class get equal numbers of turns
	EndsAt time.Time // zero if that is unknown
	// IsRepeated says that the caller is expected to try again. If EndsAt is known, the call then
	// leaves the queue after half of its time, because it needs the other half for its request. Any
	// other call may have no second chance, so it stays until its ctx ends.
	IsRepeated bool
}

// Queue hands out the turns of one limiter. It is safe for concurrent use.
type Queue[Party comparable] struct {
	limiter func(context.Context) error

	mu    sync.Mutex
	lines lines[Party]
	// patience stands in for EndsAt, which a user's own executor may not tell. It is how long the last such call has waited
	// before its ctx ended. If the oldest call of a party has waited for half of that, the newest is next. Otherwise each
	// would be let through just before its end, which would cut off its request.
	patience time.Duration
	asking   int // callers in the limiter whose ctx is not done
	// room is the limit of asking, 1 to maxAsking. It is halved when a caller fails in the limiter or loses
	// longAskTime there: at one call in 12 seconds, the last of 8 callers waits for 96 seconds, and nobody can overtake it.
	// It grows by one after room callers have been served.
	room   int
	served int // since room changed
}

// New returns a queue for the method Wait of a limiter.
func New[Party comparable](limiter func(context.Context) error) *Queue[Party] {
	return &Queue[Party]{limiter: limiter, room: maxAsking}
}

// Wait returns nil when the call may be made. The error wraps [ErrBusy], or that of the limiter or of ctx, or both.
func (q *Queue[Party]) Wait(ctx context.Context, c Call[Party]) error {
	halfTime := time.Now().Add(time.Until(c.EndsAt) / 2)
	staysLate := !c.IsRepeated && !c.EndsAt.IsZero() && ctx.Err() == nil
	err := q.wait(ctx, c)
	// The caller may be one that tries again after all, so it has to learn that the queue was the reason.
	if err != nil && staysLate && time.Now().After(halfTime) && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("%w: %w", ErrBusy, err)
	}
	return err
}

func (q *Queue[Party]) wait(ctx context.Context, c Call[Party]) error {
	if err := q.enter(ctx, c); err != nil {
		return err
	}
	if err := q.ask(ctx, c); err != nil {
		return err
	}
	return ctx.Err() // it may have been let through too late
}

// enter waits until the caller may ask the limiter.
func (q *Queue[Party]) enter(ctx context.Context, c Call[Party]) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	w := &waiter{since: time.Now(), turn: make(chan struct{})}
	var halfTime <-chan time.Time
	switch half := time.Until(c.EndsAt) / 2; {
	case c.EndsAt.IsZero():
	case c.IsRepeated:
		halfTime = time.After(half)
	default:
		w.lateAt = w.since.Add(half)
	}
	q.mu.Lock()
	remove := q.lines.of[c.Class].add(c.Party, w)
	q.callNext()
	q.mu.Unlock()
	select {
	case <-w.turn:
	case <-halfTime:
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	err := ctx.Err()
	select {
	case <-w.turn:
		if err != nil { // too late: pass the turn on
			q.asking--
			q.callNext()
		}
		return err
	default:
		remove()
		if c.EndsAt.IsZero() {
			q.patience = time.Since(w.since)
		}
		return cmp.Or(err, ErrBusy)
	}
}

// callNext lets in as many callers as there is room for. The caller holds mu.
func (q *Queue[Party]) callNext() {
	for q.asking < q.room {
		w := q.lines.take(time.Now(), q.patience)
		if w == nil {
			return
		}
		q.asking++
		close(w.turn)
	}
}

// ask calls the limiter. The caller leaves when that returns or when ctx is done, whichever is first.
func (q *Queue[Party]) ask(ctx context.Context, c Call[Party]) (err error) {
	began := time.Now()
	stop := context.AfterFunc(ctx, func() { q.leave(true) })
	defer func() { // also after a panic
		if stop() {
			q.leave(err != nil || !c.EndsAt.IsZero() && time.Since(began) >= longAskTime)
		}
	}()
	return q.limiter(ctx)
}

func (q *Queue[Party]) leave(isCrowded bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.asking--
	if isCrowded {
		q.room, q.served = max(1, q.room/2), 0
	} else if q.served++; q.served >= q.room {
		q.room, q.served = min(maxAsking, q.room+1), 0
	}
	q.callNext()
}

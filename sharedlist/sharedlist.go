// Package sharedlist lets a provider serve the ListMachines calls of many runs from one listing of its cloud account.
//
// Each controller lists its machines every five minutes. If the provider cannot filter by run, 100 clusters read all
// pages of the account 100 times. If the cloud limits the requests per hour, those listings alone may use up the limit.
// Such a provider keeps a [Group], and calls it in its ListMachines.
package sharedlist

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// These times are for a list with the default interval as its time limit. They shrink with a shorter limit.
const (
	gatherTime   = time.Second // in which the lists of one moment arrive
	maxDoublings = 6           // of gatherTime, while reads pile up
	deliveryGap  = 250 * time.Millisecond
	deliveryTime = 30 * time.Second // for all runs
)

// Group shares the reads of one account. T is the result of a read. The zero value is ready to use, and safe for
// concurrent use. As long as only one run asks, a Group changes nothing.
//
// It is no cache. Each list gets a read that began after it was called, so it never lacks a machine that a read of its own
// would have shown. Instead, the controllers move their routine lists to the same moment, which takes them three
// intervals. [provisioning.RateLimited] counts those lists as one call. They return one after the other, within 30
// seconds, so that the runs do not all begin their repairs at once.
//
// Any other list, such as the first of a new cluster, starts a read at once. If one is running, it first waits up to a
// second for further lists, and twice as long for each further read that is running. So a read that hangs holds up no later
// list, and a service that starts all its clusters does not flood the provider.
type Group[T any] struct {
	mu       sync.Mutex
	firstRun provisioning.RunID
	phase    *time.Time    // nil until a second run has asked
	next     *round[T]     // has not begun; may be nil
	running  int           // reads
	ended    chan struct{} // closed when one of them ends
}

// round is one read, with the lists that it answers.
type round[T any] struct {
	// Group.mu guards these. runs is final once the read has begun.
	runs    []provisioning.RunID
	waiting int
	cancel  context.CancelFunc // of the read; nil until it has begun

	gathering    context.Context // ends when the read begins
	endGathering context.CancelFunc
	asking       chan struct{} // full while a list waits for the limiter on behalf of all

	done   chan struct{} // closed when the fields below are final
	result T
	err    error
}

// Do returns the result of a call of read that began after Do was called. Other callers get the same result, so do not
// modify it. The error is that of read, of ctx or of the rate limiter.
//
// read must return at least the machines of the given runs, and do the same whichever caller has passed it. Several calls
// may run at once. Its ctx has the values of one of the callers, and ends when none of them waits any more.
func (g *Group[T]) Do(ctx context.Context, run provisioning.RunID, read func(context.Context, []provisioning.RunID) (T, error)) (T, error) {
	var none T
	phase := g.meet(run)
	if phase == nil {
		if err := seam.TakeTurn(ctx); err != nil { // the last list of the run may have reached another Group
			return none, err
		}
		return read(ctx, []provisioning.RunID{run})
	}
	watch := seam.WatchOf(ctx)
	watch.Phase.Store(phase)

	r, position := g.join(run)
	defer g.leave(r)
	if err := g.beginWhenDue(ctx, r, read); err != nil {
		return none, err
	}
	if err := await(ctx, r.done); err != nil {
		return none, err
	}
	if watch.IsRoutine && r.err == nil {
		gap := scaled(ctx, min(deliveryGap, deliveryTime/time.Duration(len(r.runs))))
		if err := await(ctx, time.After(time.Duration(position)*gap)); err != nil {
			return none, err
		}
	}
	return r.result, r.err
}

// meet returns the phase for the lists of all runs, or nil while there is only one.
func (g *Group[T]) meet(run provisioning.RunID) *time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.firstRun == "" {
		g.firstRun = run
	} else if g.phase == nil && run != g.firstRun {
		g.phase, g.ended = new(time.Now()), make(chan struct{})
	}
	return g.phase
}

func (g *Group[T]) join(run provisioning.RunID) (r *round[T], position int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.next == nil {
		g.next = &round[T]{asking: make(chan struct{}, 1), done: make(chan struct{})}
		g.next.gathering, g.next.endGathering = context.WithCancel(context.Background())
	}
	r = g.next
	r.runs = append(r.runs, run)
	r.waiting++
	return r, len(r.runs) - 1
}

func (g *Group[T]) leave(r *round[T]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch r.waiting--; {
	case r.waiting > 0:
	case r == g.next:
		g.next = nil
	default:
		r.cancel()
	}
}

// beginWhenDue returns nil once the read of a round has begun. The first of its lists that is due begins it.
func (g *Group[T]) beginWhenDue(list context.Context, r *round[T], read func(context.Context, []provisioning.RunID) (T, error)) error {
	ctx, cancel := context.WithCancel(list)
	defer cancel()
	defer context.AfterFunc(r.gathering, cancel)()

	err := g.gather(ctx)
	if err == nil && seam.OwesTurn(ctx) {
		select {
		case r.asking <- struct{}{}:
			defer func() { <-r.asking }()
			if r.gathering.Err() == nil {
				err = seam.TakeTurn(ctx)
			}
		case <-ctx.Done():
			err = ctx.Err()
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if r != g.next {
		return nil
	}
	if err == nil {
		g.begin(list, r, read)
	}
	return err
}

// gather waits for further lists. The more reads are running, the longer that takes.
func (g *Group[T]) gather(ctx context.Context) error {
	since, least := time.Now(), scaled(ctx, gatherTime)
	for {
		g.mu.Lock()
		running, ended := g.running, g.ended
		g.mu.Unlock()
		if running == 0 && !seam.WatchOf(ctx).IsRoutine {
			return ctx.Err()
		}
		select {
		case <-time.After(least<<min(max(running-1, 0), maxDoublings) - time.Since(since)):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-ended:
		}
	}
}

var errExited = errors.New("sharedlist: the read has exited its goroutine")

// begin starts the read on a goroutine of its own, because it may outlive any one list. The caller holds mu.
func (g *Group[T]) begin(ctx context.Context, r *round[T], read func(context.Context, []provisioning.RunID) (T, error)) {
	ctx, r.cancel = context.WithCancel(context.WithoutCancel(ctx))
	g.next = nil
	g.running++
	r.endGathering()
	go func() {
		defer func() {
			if p := recover(); p != nil { // a controller survives a panic of its provider
				r.err = fmt.Errorf("sharedlist: the read has panicked: %v\n%s", p, debug.Stack())
			}
			g.end(r)
		}()
		r.err = errExited // no result may look like an empty account
		r.result, r.err = read(ctx, slices.Compact(slices.Sorted(slices.Values(r.runs))))
	}()
}

func (g *Group[T]) end(r *round[T]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
	close(g.ended)
	g.ended = make(chan struct{})
	close(r.done)
}

// scaled shortens a wait for a list that has less time left than usual.
func scaled(ctx context.Context, d time.Duration) time.Duration {
	if deadline, has := ctx.Deadline(); has {
		return time.Duration(float64(d) * min(1, float64(time.Until(deadline))/float64(provisioning.DefaultInventoryInterval)))
	}
	return d
}

func await[Signal any](ctx context.Context, signal <-chan Signal) error {
	select {
	case <-signal:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

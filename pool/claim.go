// This file defines a claim, and the calls that make, find and end one.

package pool

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/swactor/provisioning"
)

// The causes of [Claim.Context].
var (
	// ErrLost: the machine is gone. Call Done, and then Acquire for another one. If its agent
	// has exited with 0 after the last of MaxUses, the result gets a minute to arrive first.
	ErrLost = errors.New("pool: the machine is lost")
	// ErrExpired: MaxJobTime or RenewWithin has passed. The machine is given back.
	ErrExpired = errors.New("pool: the claim has expired")
	// ErrDone: Done or Discard was called.
	ErrDone = errors.New("pool: the claim is done")
	// ErrStopped: this process does not drive the run. The job keeps its machine, so do
	// not stop it. The next owner of the run has the claim.
	ErrStopped = errors.New("pool: this process does not drive the run")
)

// ErrInvalidJob is the error of Acquire for an ID that cannot be stored.
var ErrInvalidJob = errors.New("pool: the ID of a job must have 1 to 253 bytes of UTF-8")

// ErrQueueFull is the error of Acquire for a new job while [Config.MaxWaiting] others wait.
var ErrQueueFull = errors.New("pool: too many jobs wait")

// Claim is the place of a job on a machine. It is safe for concurrent use. Its fields
// are read-only.
type Claim struct {
	Job      string
	Key      provisioning.ExternalKey
	Lease    provisioning.ProviderLeaseID
	Endpoint provisioning.SSHEndpoint
	// Resumed is true if the claim comes from the store. The process that made it may
	// or may not have started the job.
	Resumed bool

	pool    *Pool
	ctx     context.Context
	cancel  context.CancelCauseFunc
	askedAt time.Time

	queued  *list.Element // until it has a machine
	machine *machine
	callers int  // of Acquire that wait for it
	handed  bool // a caller may know the machine
	ending  bool

	granted, ended signal // fire once that is stored
	aborted        error  // why they have fired without a commit

	expiresAt time.Duration // by MaxJobTime, in the active time of the controller
	renewedAt time.Time
	expiry    *time.Timer
}

// Acquire returns the claim of a job once it is stored. If the job has none, it waits for
// a place, behind the jobs that asked earlier. It also waits while the pool does not serve.
// Until the claim ends, every call for this job returns the same machine, in any process.
//
// ctx limits only the wait. If it ends first, no new claim is left, and the error is a
// [*WaitError] that says why the job waited. If ctx has ended before the call, the error is its
// cause. The other errors are [ErrInvalidJob], [ErrQueueFull], [ErrStopped] and
// [provisioning.ErrTeardown].
func (p *Pool) Acquire(ctx context.Context, job string) (*Claim, error) {
	return p.AcquireSince(ctx, job, time.Time{})
}

// AcquireSince is like [Pool.Acquire] for a job that has waited since arrivedAt. The pool does
// not store its queue, so store that time with the job. After a restart the job then waits ahead
// of those that arrived later, and [Stats] and the alerts count its whole wait. A time that is
// zero or in the future means now. The time is ignored if the job waits already or has a claim.
func (p *Pool) AcquireSince(ctx context.Context, job string, arrivedAt time.Time) (*Claim, error) {
	if job == "" || len(job) > provisioning.MaxIDLength || !utf8.ValidString(job) {
		return nil, ErrInvalidJob
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := p.claims[job]; c != nil && c.ending; c = p.claims[job] { // the store must never have two claims of a job
		if !p.await(ctx, c.ended) {
			return nil, p.gaveUp(ctx, false)
		}
		if c.aborted != nil {
			return nil, c.aborted
		}
	}
	if p.claims[job] == nil && p.queueIsFull() {
		return nil, ErrQueueFull
	}
	c := p.claimOf(job, arrivedAt)
	c.callers++
	granted := p.await(ctx, c.granted)
	c.callers--
	switch {
	case c.aborted != nil:
		return nil, c.aborted
	case granted:
		c.renew()
		return c, nil
	}
	err := p.gaveUp(ctx, c.machine == nil)
	switch {
	case c.callers > 0: // they still want it
	case c.machine == nil:
		c.abort(err)
	default: // P7: its commit is on the way
		c.end(ErrDone, false)
	}
	return nil, err
}

// claimOf returns the claim of a job. A new one joins the queue as if it had asked at arrivedAt.
func (p *Pool) claimOf(job string, arrivedAt time.Time) *Claim {
	c := p.claims[job]
	if c == nil {
		c = &Claim{Job: job, pool: p, askedAt: time.Now(), granted: make(signal), ended: make(signal)}
		if !arrivedAt.IsZero() && arrivedAt.Before(c.askedAt) {
			c.askedAt = arrivedAt
		}
		c.ctx, c.cancel = context.WithCancelCause(context.Background())
		p.claims[job], c.queued = c, p.enqueue(c)
		p.rouse()
	}
	return c
}

// enqueue puts a claim behind those that did not ask later. For a new job that is the end.
func (p *Pool) enqueue(c *Claim) *list.Element {
	for e := p.queue.Back(); e != nil; e = e.Prev() {
		if !e.Value.(*Claim).askedAt.After(c.askedAt) {
			return p.queue.InsertAfter(c, e)
		}
	}
	return p.queue.PushFront(c)
}

// await releases mu until s fires or ctx is done. It reports whether s has fired.
func (p *Pool) await(ctx context.Context, s signal) bool {
	if s.fired() {
		return true
	}
	p.mu.Unlock()
	select {
	case <-s:
	case <-ctx.Done():
	}
	p.mu.Lock()
	return s.fired()
}

// Find returns the claim of a job, or nil. It makes none and does not wait. The error is
// [ErrStopped] while the pool does not serve.
func (p *Pool) Find(job string) (*Claim, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.term == nil {
		return nil, ErrStopped
	}
	if c := p.claims[job]; c != nil && c.granted.fired() {
		return c, nil
	}
	return nil, nil
}

// Claims returns all claims in the order of their IDs. It waits until the pool serves or
// ctx is done, so a new process can call it at once to take up the jobs of the last one.
func (p *Pool) Claims(ctx context.Context) ([]*Claim, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.term == nil {
		if !p.await(ctx, p.serving) {
			return nil, p.gaveUp(ctx, false)
		}
	}
	var claims []*Claim
	for _, c := range p.claims {
		if c.granted.fired() && !c.ending {
			claims = append(claims, c)
		}
	}
	slices.SortFunc(claims, func(a, b *Claim) int { return strings.Compare(a.Job, b.Job) })
	return claims, nil
}

// Context ends with the cause [ErrLost], [ErrExpired], [ErrDone] or [ErrStopped].
func (c *Claim) Context() context.Context { return c.ctx }

// Leaving is closed when the machine drains or is lost, or when its provider is about to
// take it back. A drain waits for the job, but a provider does not.
func (c *Claim) Leaving() <-chan struct{} { return c.machine.leaving }

// Renew starts [Config.RenewWithin] anew. It stores nothing. It returns the cause of
// Context, which is nil while the claim holds.
func (c *Claim) Renew() error {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.renew()
	return context.Cause(c.ctx)
}

// Done ends the claim, and returns nil once that is stored. It may be repeated, and never
// ends a later claim of the job. ctx limits only the wait, so do not pass Context, which
// Done cancels. After [ErrStopped], end the claim at the next owner of the run.
func (c *Claim) Done(ctx context.Context) error { return c.done(ctx, false) }

// Discard is like Done, but the machine gets no other job and is given back. After Done
// it has no effect.
func (c *Claim) Discard(ctx context.Context) error { return c.done(ctx, true) }

func (c *Claim) done(ctx context.Context, discard bool) error {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.end(ErrDone, discard)
	switch {
	case c.pool.await(ctx, c.ended):
		return c.aborted
	case c.pool.err != nil:
		return fmt.Errorf("%w: %w", context.Cause(ctx), c.pool.err)
	}
	return context.Cause(ctx)
}

// bind moves the claim from the queue to a machine, for at most the time that is left.
func (c *Claim) bind(m *machine, left time.Duration) {
	c.pool.queue.Remove(c.queued)
	c.machine, c.Key, c.Lease, c.Endpoint, c.expiresAt = m, m.Key, m.Lease, m.Endpoint, c.pool.term.active()+left
}

// grant hands a stored claim to its callers.
func (c *Claim) grant() {
	c.handed = !c.ending
	c.granted.fire()
	c.renew()
}

// renew starts RenewWithin anew.
func (c *Claim) renew() {
	if c.renewedAt = time.Now(); c.expiry == nil {
		c.watchExpiry(0)
	}
}

// watchExpiry ends a claim that has expired, or sets a timer to look again (P6). The active time may stand still
// just before the expiry, so that timer waits for it no less than least.
func (c *Claim) watchExpiry(least time.Duration) {
	if c.ending {
		return
	}
	left := c.expiresAt - c.pool.term.active()
	if left > 0 {
		left = max(left, least)
	}
	if within := c.pool.config.RenewWithin; within > 0 {
		left = min(left, within-time.Since(c.renewedAt))
	}
	if left <= 0 {
		c.end(ErrExpired, true) // the job may still run there
		return
	}
	c.expiry = time.AfterFunc(left, func() {
		c.pool.mu.Lock()
		defer c.pool.mu.Unlock()
		c.watchExpiry(time.Second)
	})
}

// end lets the next round store the end of the claim.
func (c *Claim) end(cause error, discard bool) {
	if c.ending {
		return
	}
	c.close(cause)
	c.machine.Spent = c.machine.Spent || discard
	c.pool.term.ending = append(c.pool.term.ending, c)
	c.pool.rouse()
}

// abort removes the claim from this process, and leaves the store as it is.
func (c *Claim) abort(cause error) {
	c.close(cause)
	c.aborted = cause
	c.granted.fire()
	c.ended.fire()
	c.pool.queue.Remove(c.queued)
	delete(c.pool.claims, c.Job)
}

func (c *Claim) close(cause error) {
	c.ending = true
	c.cancel(cause)
	if c.expiry != nil {
		c.expiry.Stop()
	}
}

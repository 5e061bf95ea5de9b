// This file lets concurrent updates take turns and share a commit.

package provisioning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// updateQueue holds the updates that wait for a commit. Each has changed the result of the
// one before it, and the first has changed the accepted shape. So a commit of the last
// shape stores all of them.
type updateQueue struct {
	// turn is held while an update runs code of the user. It only saves work: an update
	// whose base is outdated in the end starts again.
	turn    chan struct{}
	waiting []*queuedUpdate // guarded by ClusterDriver.in
}

type queuedUpdate struct {
	shape   ClusterShape
	next    *Desired // its base if it is refused
	refusal error
	line    *journalOffer
	result  chan error // gets one value when the update leaves the queue
	sent    bool       // a commit has included it; set only while it is queued
}

// maxTurn is how long an update may keep others waiting. Its change function or the guard
// may block, or make an update of its own.
const maxTurn = time.Second

// errOutdated: the change was made to a shape that is not, or will not be, accepted.
var errOutdated = errors.New("provisioning: another update came first")

// update offers a changed copy of the latest shape, so that no concurrent change is lost.
func (d *ClusterDriver) update(ctx context.Context, change func(*ClusterShape)) error {
	sent := false
	for {
		u, err := d.queueUpdate(ctx, change)
		if err == nil {
			err = d.awaitUpdate(ctx, u)
			sent = sent || err == errOutdated && u.sent
		}
		switch {
		case err == errOutdated:
		case sent && err != nil && !errors.Is(err, ErrStore):
			return cmp.Or(d.retract(ctx), err)
		default:
			return err
		}
	}
}

// retract stores the accepted shape again if the store may have an earlier try of a refused
// update. Otherwise a restart would put that update in force. The error is an [ErrStore].
func (d *ClusterDriver) retract(ctx context.Context) error {
	if err := d.lockShape(ctx); err != nil {
		return err
	}
	defer d.unlockShape()
	if d.closed.Load() {
		return fmt.Errorf("%w: it may have the update: %w", ErrStore, ErrControllerClosed)
	}
	return d.commit(ctx, nil)
}

// latestShape returns the shape that the next update changes. The caller holds in.
func (d *ClusterDriver) latestShape() *Desired {
	if waiting := d.updates.waiting; len(waiting) > 0 {
		return waiting[len(waiting)-1].next
	}
	return d.accepted
}

func (d *ClusterDriver) queueUpdate(ctx context.Context, change func(*ClusterShape)) (*queuedUpdate, error) {
	select {
	case d.updates.turn <- struct{}{}:
		endTurn := sync.OnceFunc(func() { <-d.updates.turn })
		defer endTurn()
		defer time.AfterFunc(maxTurn, endTurn).Stop()
	case <-ctx.Done(): // goes on out of turn, because ctx limits only the wait for a store
	}
	d.in.Lock()
	base := d.latestShape()
	d.in.Unlock()
	if base.teardown { // change may expect groups
		return nil, ErrTeardown
	}
	shape := base.shape()
	change(&shape)
	shape.Generation = 0 // the next one, if the shape differs
	return d.enqueue(base, shape, d.config.groupFaults(shape))
}

// enqueue judges a shape as the successor of base, and queues it with the verdict.
func (d *ClusterDriver) enqueue(base *Desired, shape ClusterShape, faults []ShapeFault) (*queuedUpdate, error) {
	u := &queuedUpdate{line: d.offerLine(shape, faults), result: make(chan error, 1)}
	setDefault(&shape.RunID, base.run)
	u.shape = shape
	u.next, u.refusal = base.succeed(shape, d.maxNodes, faults...)
	d.in.Lock()
	outdated := d.latestShape() != base
	d.in.Unlock()
	if outdated { // the guard would see a wrong plan
		return nil, errOutdated
	}
	if u.refusal == nil {
		u.refusal = guardError(d.askGuard(base, u.next), u.line)
	}
	if u.refusal == nil {
		u.shape.Generation = u.next.generation
	} else {
		u.next = base
	}
	d.in.Lock()
	defer d.in.Unlock()
	if d.latestShape() != base {
		return nil, errOutdated
	}
	d.updates.waiting = append(d.updates.waiting, u)
	return u, nil
}

// awaitUpdate returns the result of an update. The first caller that gets changing
// commits for all.
func (d *ClusterDriver) awaitUpdate(ctx context.Context, u *queuedUpdate) error {
	done := ctx.Done()
	if d.storage == nil { // nothing takes long
		done = nil
	}
	select {
	case d.changing <- struct{}{}: // even if ctx is done, as in lockShape
	default:
		select {
		case d.changing <- struct{}{}:
		case err := <-u.result:
			return err
		case <-done:
			d.withdraw(u, fmt.Errorf("%w: a commit has not returned: %w", ErrStore, context.Cause(ctx)))
			return <-u.result
		}
	}
	defer d.unlockShape()
	defer d.withdraw(u, ErrStore) // it is still queued if the store panics
	d.commitUpdates(ctx, u)
	return <-u.result
}

// withdraw ends an update with err, unless it has a result. Those after it start again.
func (d *ClusterDriver) withdraw(u *queuedUpdate, err error) {
	d.in.Lock()
	defer d.in.Unlock()
	q := &d.updates
	if i := slices.Index(q.waiting, u); i >= 0 {
		q.outdate(i + 1)
		q.waiting = slices.Delete(q.waiting, i, i+1)
		u.result <- err
	}
}

// outdate makes the updates from a position on start again. The caller holds in.
func (q *updateQueue) outdate(from int) {
	for _, u := range q.waiting[from:] {
		u.result <- errOutdated
	}
	q.waiting = slices.Delete(q.waiting, from, len(q.waiting))
}

// commitUpdates stores the queued updates and gives them their results, unless own has
// one already. ctx is that of own. The caller holds changing.
func (d *ClusterDriver) commitUpdates(ctx context.Context, own *queuedUpdate) {
	q := &d.updates
	d.in.Lock()
	batch, last := slices.Clone(q.waiting), d.latestShape()
	if !slices.Contains(batch, own) {
		d.in.Unlock()
		return
	}
	for _, u := range batch {
		u.sent = d.storage != nil && u.refusal == nil
	}
	d.in.Unlock()
	var err error
	if last != d.accepted { // else all are refused
		err = d.commitShape(ctx, last)
	}
	gaveUp := ctx.Err() != nil
	d.in.Lock()
	defer d.in.Unlock()
	for _, u := range batch {
		if len(q.waiting) == 0 || q.waiting[0] != u { // withdrawn during the commit
			break
		}
		q.waiting[0], q.waiting = nil, q.waiting[1:]
		switch {
		case err == nil:
			u.result <- d.conclude(u.shape, u.next, u.refusal, u.line)
		case u.refusal != nil || gaveUp && u != own: // the error says nothing about u
			u.result <- errOutdated
		default:
			u.line.Unstored = true
			u.result <- d.conclude(u.shape, nil, err, u.line)
		}
	}
	if err != nil {
		q.outdate(0)
	} else if d.accepted != last { // the store has a withdrawn update, so the next pass stores the shape again
		d.storage.shape.Shape, d.storage.shapeOpen, d.triggered = d.accepted.shape(), true, true
	}
}

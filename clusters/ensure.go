// This file calls Config.Ensure and Config.Finalize, which make and remove what a cluster has besides its machines (K8).
//
// Each reason for an Ensure raises a counter, and a call that succeeds serves the value from before it began. So news that arrives
// during a call is never lost, and much news causes only one more call.

package clusters

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members"
)

// resyncInterval is the time after which Ensure is called although nothing has changed.
const resyncInterval = 10 * time.Minute

// ensuring is the state of both hooks. They share a lane, so that they never overlap.
type ensuring struct {
	lane      lane
	isRunning bool          // a goroutine makes the calls
	wake      chan struct{} // ends its delay
	called    chan struct{} // is closed and replaced after each Ensure
	resync    *time.Timer

	view                   view
	asked, served, awaited uint64 // The cluster is not ready until awaited is served.

	obstacle  *wait.Reason // why Ensure is not called, unless the controller says so itself
	err       error        // of the last call of either hook
	unclearAt time.Time    // when an Ensure has last ended without success, so that its requests may yet take effect

	isEnding    bool // the machines are gone, so Ensure is over
	isFinalized bool
	finalDueAt  time.Time
	finalDelay  time.Duration
}

// A view is what Ensure has to learn of.
type view struct {
	specs   uint64
	members []members.Member
}

// viewOf returns the zero view if there is no Ensure to call.
func (c *cluster) viewOf(s *snapshot) view {
	if c.manager.config.Ensure == nil || s.controller == nil || s.entry.Stage != living {
		return view{}
	}
	v := view{specs: s.specs}
	for id := range s.entry.groups().inOrder() {
		v.members = append(v.members, members.List(s.controller, id)...)
	}
	return v
}

// noteView asks for an Ensure if the view has changed. The caller holds the lock.
func (c *cluster) noteView(s *snapshot, present view) {
	e := &c.hooks.ensuring
	if s.entry.Stage != living {
		signal(e.wake)
		return
	}
	hasOtherSpec := present.specs != e.view.specs
	if !hasOtherSpec && slices.Equal(present.members, e.view.members) {
		return
	}
	e.view = present
	// A restart alone must not make all clusters unready.
	if asked := c.askEnsure(); hasOtherSpec || e.served > 0 {
		e.awaited = asked
	}
}

// startEnsuring asks for the first call of a process. The caller holds the lock.
func (c *cluster) startEnsuring() {
	h := c.hooks
	if c.manager.config.Ensure != nil {
		h.ensuring.resync = time.AfterFunc(resyncInterval, func() { h.locked(func() { c.askEnsure() }) })
		c.askEnsure()
	}
}

// askEnsure asks for a call that begins from now on, and returns the value which that will serve. The caller holds the lock.
func (c *cluster) askEnsure() uint64 {
	e := &c.hooks.ensuring
	e.asked++
	signal(e.wake)
	if !e.isRunning && !e.isEnding {
		e.isRunning = c.hooks.spawn(c.keepEnsuring)
	}
	return e.asked
}

// keepEnsuring calls Ensure until all that was asked for is served.
func (c *cluster) keepEnsuring(life context.Context) {
	h := c.hooks
	e := &h.ensuring
	for delay := pollInterval; ; {
		isNews, err := c.ensure(life)
		if isNews {
			c.look()
		}

		h.mu.Lock()
		s := c.shown.Load()
		// A look that has just asked for a call may have yet to show its snapshot.
		awaitsSpec := (s == nil || s.entry.isReserved()) && len(e.wake) == 0
		hasEnded := life.Err() != nil || e.isEnding || s != nil && s.entry.Stage != living
		isOver := e.served == e.asked || awaitsSpec || hasEnded
		e.isRunning = !isOver
		h.mu.Unlock()
		if isOver {
			return
		}

		if err == nil { // Nothing says when a pause or a hold ends.
			delay = min(delay, assess.Interval)
		}
		select {
		case <-life.Done():
		case <-e.wake:
		case <-time.After(delay):
			delay = min(2*delay, hookTimeout)
		}
	}
}

// ensure calls Ensure and stores its result, unless the cluster is in no state for that. isNews says that its condition may have
// changed.
func (c *cluster) ensure(life context.Context) (isNews bool, err error) {
	h := c.hooks
	e := &h.ensuring
	var asked uint64
	h.locked(func() {
		asked = e.asked
		select {
		case <-e.wake:
		default:
		}
	})
	s, obstacle := c.snapshotForEnsure(life)
	h.locked(func() { isNews, e.obstacle = obstacle != e.obstacle, obstacle })
	if s == nil {
		return isNews, nil
	}

	data, err := callLimited(life, c, "Ensure", &e.lane, func(ctx context.Context) (data []byte, err error) {
		isClear := false
		defer h.locked(func() {
			if !isClear {
				e.unclearAt = time.Now()
			}
		})
		data, err = c.manager.config.Ensure(ctx, c.name, s.export())
		isClear = err == nil && ctx.Err() == nil
		return data, err
	})
	if !isFailure(err) {
		err = c.takeData(life, s, data, err)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	c.logFailure(life, "Ensure", err, e.err)
	if e.err = err; err == nil {
		e.served = asked
		e.resync.Reset(resyncInterval)
	}
	close(e.called)
	e.called = make(chan struct{})
	return true, err
}

// snapshotForEnsure returns nil if Ensure may not be called now.
func (c *cluster) snapshotForEnsure(ctx context.Context) (_ *snapshot, obstacle *wait.Reason) {
	// The look that has asked for the call may have yet to show its snapshot.
	c.watch.mu.Lock()
	s := c.shown.Load()
	c.watch.mu.Unlock()
	if s == nil || s.controller == nil || s.entry.isReserved() {
		return nil, nil
	}
	if !c.hasListed(ctx, s) {
		return nil, wait.FirstList
	}
	switch {
	case s.entry.AwaitsEnsure && hasForgotten(s.controller.Status()):
		// The store is from before the first success. Another first call might make a second key for a living database.
		return nil, wait.LostData
	case !s.isActive():
		return nil, nil
	}
	return s, nil
}

// waitOfHooks returns what the cluster as a whole waits for. The caller holds the lock.
func (c *cluster) waitOfHooks(s *snapshot) wait.Cause {
	e := &c.hooks.ensuring
	switch {
	case e.isEnding && e.err != nil:
		return wait.Cause{Reason: wait.Finalize, Detail: wordsOf(e.err)}
	case e.isEnding && time.Now().Before(e.finalDueAt):
		return wait.Cause{Reason: wait.LateEnsure, Until: e.finalDueAt}
	case e.isEnding:
		return wait.Cause{Reason: wait.Finalize}
	case s.entry.Stage != living:
		return wait.Cause{}
	case e.err != nil:
		return wait.Cause{Reason: wait.Ensure, Detail: wordsOf(e.err)}
	case s.entry.isReserved(), !s.entry.AwaitsEnsure && e.awaited <= e.served:
		return wait.Cause{}
	case e.obstacle != nil:
		return wait.Cause{Reason: e.obstacle}
	}
	return wait.Cause{Reason: wait.Ensure}
}

// errNotFinalized is for a deletion that has no controller whose condition could say so.
var errNotFinalized = errors.New("clusters: the machines are gone, and Finalize has yet to succeed")

// isFinalized reports whether nothing is left outside, and otherwise starts a Finalize if one is due. The caller holds the turn,
// and has found the machines gone.
func (c *cluster) isFinalized() bool {
	if c.manager.config.Finalize == nil {
		return true
	}
	if c.controller != nil && core.Root.Doubts(c.controller.Controller).IsHeld {
		return false
	}
	h := c.hooks
	e := &h.ensuring
	h.mu.Lock()
	defer h.mu.Unlock()
	if !e.isRunning && !e.isEnding {
		e.isEnding, e.err = true, nil
	}
	if shown := c.shown.Load(); e.isEnding && !e.isRunning && !e.isFinalized && shown != nil && !time.Now().Before(e.finalDueAt) {
		s := *shown
		s.entry = c.entry
		e.isRunning = h.spawn(func(life context.Context) { c.finalize(life, &s) })
	}
	return e.isFinalized
}

// finalize calls Finalize once. A success counts only if the call began when no Ensure could take effect any more.
func (c *cluster) finalize(life context.Context, s *snapshot) {
	h := c.hooks
	e := &h.ensuring
	beganAt := time.Now()
	_, err := callLimited(life, c, "Finalize", &e.lane, func(ctx context.Context) (none struct{}, _ error) {
		return none, c.manager.config.Finalize(ctx, c.name, s.export())
	})

	h.mu.Lock()
	defer h.mu.Unlock()
	c.logFailure(life, "Finalize", err, e.err)
	e.err, e.isRunning = err, false
	if err != nil {
		e.finalDelay = min(max(2*e.finalDelay, firstDelay), hookTimeout)
		e.finalDueAt = time.Now().Add(e.finalDelay)
		return
	}
	e.finalDueAt = c.settledAt(s)
	e.isFinalized = !beganAt.Before(e.finalDueAt)
}

// settledAt returns from when no request of an Ensure can take effect any more. The caller holds the lock.
func (c *cluster) settledAt(s *snapshot) time.Time {
	unclearAt := c.hooks.ensuring.unclearAt
	if s.isInherited && c.manager.config.Ensure != nil {
		// An earlier process may have ended in a call. It began none after the deletion, so restarts cannot put this off for ever.
		endedAt := c.manager.late.openedAt
		if last := s.entry.DeletedAt.Add(hookTimeout); !s.entry.DeletedAt.IsZero() && last.Before(endedAt) {
			endedAt = last
		}
		unclearAt = slices.MaxFunc([]time.Time{unclearAt, endedAt}, time.Time.Compare)
	}
	return unclearAt.Add(c.lateCallTime())
}

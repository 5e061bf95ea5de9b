// This file drains an agent in the job system before its machine goes.

package agents

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
)

// DrainNode returns nil once neither the machine nor the job system knows of a job (A1).
//
// If the job system fails, the answer is ErrStillWorking, and Stats has the error. A failed call
// would look like a silent machine, which is given up after a few minutes.
func (s tenant) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	t := s.serving()
	if t == nil || t.run != req.Key.Run || !t.drain(ctx, req) {
		return provisioning.ErrStillWorking
	}
	return nil
}

func (t *term) drain(ctx context.Context, req provisioning.DrainNodeRequest) (over bool) {
	c := t.config
	t.mu.Lock()
	m := t.machineOf(req.Key, time.Now())
	m.closed, m.overSSH = true, joinedOverSSH(req.Swactor)
	// These two need no job system, so their machines go while it is down too.
	m.drained = m.drained || m.isDone(c) || m.awaitsVariables() && !m.enrolling
	drained := m.drained
	t.mu.Unlock()

	if !drained && !t.drainInSystem(ctx, m) {
		return false
	}
	// sshboot kills the agent without a drain of its own, so the shim stops it first. That lets
	// it finish a job that the job system could not keep from it.
	stops := func() bool {
		return m.overSSH && m.Handed && !m.lostVariables() && m.last.phase != exited && !m.isSilent(c, time.Now())
	}
	for range 2 { // one report fetches the order, and the next says that the agent has exited
		t.awaitReport(ctx, m, stops)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return !stops()
}

// drainInSystem reports whether the job system has confirmed the drain. The machine has a veto,
// because job systems have been seen to list busy agents as idle and to delete them.
func (t *term) drainInSystem(ctx context.Context, m *machine) bool {
	c := t.config
	fresh := t.awaitReport(ctx, m, func() bool { return m.Probed && !m.seesJob() && !m.isSilent(c, time.Now()) })
	t.mu.Lock()
	held := !fresh || m.vetoes(c, time.Now()) || m.mayRegister(c) || t.doubt.holds() && m.Handed
	t.mu.Unlock()
	if held {
		return false
	}
	err := t.system.drain(ctx, m.name)
	t.mu.Lock()
	defer t.mu.Unlock()
	m.drained, m.fault = err == nil, faultOf(err)
	return m.drained
}

// awaitReport waits for the next report of a machine if needed says so, which it calls under the
// lock. It returns false if that report has not come in time.
func (t *term) awaitReport(ctx context.Context, m *machine, needed func() bool) bool {
	t.mu.Lock()
	waits, heard := needed(), m.heard
	t.mu.Unlock()
	if !waits {
		return true
	}
	limit := t.config.Interval + 5*time.Second
	if deadline, ok := ctx.Deadline(); ok { // a call that times out would count as silence
		limit = min(limit, time.Until(deadline)/2)
	}
	select {
	case <-heard:
		return true
	case <-time.After(limit):
	case <-ctx.Done():
	}
	return false
}

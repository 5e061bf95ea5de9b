// This file drains an agent in the job system before its machine goes.

package agents

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
)

// DrainNode returns nil once neither the machine nor the job system knows of a job (A1).
//
// While the job system cannot be asked, the error is NotStarted. The agent may still get jobs
// then, so the time in which they have to finish must not begin, as it would with ErrStillWorking.
func (s tenant) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	t := s.serving()
	if t == nil || t.run != req.Key.Run {
		return provisioning.NotStarted(errors.New("agents: the scaler does not serve"))
	}
	t.mu.Lock()
	m := t.machineOf(req.Key, time.Now())
	m.closed, m.overSSH = true, joinedOverSSH(req.Swactor)
	// These two need no job system, so their machines go while it is down too.
	m.drained = m.drained || m.isDone(t.config) || m.awaitsVariables() && !m.enrolling
	drained, unjudged := m.drained, m.isDone(t.config) && m.verdict == undecided && t.surveyErr == nil
	t.mu.Unlock()

	if unjudged { // its job may be the only proof of its image
		return provisioning.NotStarted(errors.New("agents: the next survey shows whether the agent has had a job"))
	}
	if !drained {
		if err := t.drainInSystem(ctx, m); err != nil {
			return err
		}
	}
	return t.awaitStop(ctx, m)
}

// drainInSystem returns nil once the job system has confirmed the drain.
//
// The machine has a veto, because job systems have been seen to list a busy agent as idle, and to
// delete it. But a reused agent has to be closed while it works, or a full queue would keep it
// busy for ever. That is safe if the job system sees the job too.
func (t *term) drainInSystem(ctx context.Context, m *machine) error {
	c := t.config
	defer t.hurry(m)()
	fresh := t.awaitReport(ctx, m, func() bool { return m.seemsIdle(c, time.Now()) })
	t.mu.Lock()
	vetoed := !fresh || m.vetoes(c, time.Now())
	blind, doubted := !t.hasSurvey(), t.doubt.holds() && m.Handed && !m.lostVariables()
	waits := m.mayRegister(c) || vetoed && (c.SingleUse || m.state != Busy)
	takesNoJob := m.Drain == drainWorking || c.SingleUse && m.seesJob()
	t.mu.Unlock()
	switch {
	case blind: // only a survey shows a job system that has forgotten its agents, and confirms every drain
		return provisioning.NotStarted(errors.New("agents: the drain waits for a survey of the job system"))
	case doubted:
		return provisioning.NotStarted(errors.New("agents: the job system lists no agent as online"))
	case waits && takesNoJob:
		return provisioning.ErrStillWorking
	case waits:
		return provisioning.NotStarted(errors.New("agents: the agent cannot be closed yet, because it may be about to register or may have a job"))
	}
	err := t.closeAgent(ctx, m)
	if err == nil && !vetoed {
		vetoed = !t.awaitProbe(ctx, m)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	vetoed = vetoed || m.vetoes(c, time.Now())
	switch m.drained, m.fault = err == nil && !vetoed, faultOf(err); {
	case m.drained:
		return nil
	case m.fault != nil: // only its text, because a throttled job system must not slow the provider's calls
		return provisioning.NotStarted(errors.New(m.fault.Error()))
	}
	return provisioning.ErrStillWorking
}

// awaitProbe waits until the probe of a machine would show a job that has started just now. The
// next report may be on its way already, so only the one after it is sure to. It returns false if
// those reports have not come in time.
func (t *term) awaitProbe(ctx context.Context, m *machine) bool {
	mayMissJob := func() bool { return m.last.phase == running && m.seemsIdle(t.config, time.Now()) }
	for range 2 {
		if !t.awaitReport(ctx, m, mayMissJob) {
			return false
		}
	}
	return true
}

// hurry makes the shim report at short pauses until end is called.
func (t *term) hurry(m *machine) (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m.awaited++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		m.awaited--
	}
}

// closeAgent calls Drain. It stores that first, or the next process would take the agents that this
// one has closed for a fault of the job system, and keep their machines; see [doubt].
func (t *term) closeAgent(ctx context.Context, m *machine) error {
	var memos []provisioning.Record
	t.mu.Lock()
	if m.Handed && m.Drain == "" && t.machines[m.name] == m { // a sweep may have deleted its memo
		m.Drain = drainAsked
		memos = append(memos, m.memo())
	}
	t.mu.Unlock()
	if err := t.controller.SetMemos(ctx, memos...); err != nil { // it also waits for that of an earlier call
		return fmt.Errorf("agents: cannot store the drain of %s: %w", m.name, err)
	}
	err := t.system.drain(ctx, m.name)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err == nil:
		m.Drain = drainAsked
	case errors.Is(err, provisioning.ErrStillWorking):
		m.Drain = drainWorking
	}
	return err
}

// awaitStop returns nil unless a shim has yet to stop its agent. sshboot would kill the agent, so
// the shim sends SIGTERM first. That lets it finish a job that the job system could not keep from it.
func (t *term) awaitStop(ctx context.Context, m *machine) error {
	stops := func() bool {
		return m.overSSH && m.Handed && !m.lostVariables() && m.last.phase != exited && !m.isSilent(t.config, time.Now())
	}
	for range 2 { // one report fetches the order, and the next says that the agent has exited
		t.awaitReport(ctx, m, stops)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if stops() {
		return provisioning.ErrStillWorking
	}
	return nil
}

// awaitReport waits for the next report of a machine if needed says so, which it calls under the
// lock. It returns false if that report has not come in time.
func (t *term) awaitReport(ctx context.Context, m *machine, needed func() bool) bool {
	t.mu.Lock()
	waits, heard, heardAt := needed(), m.heard, m.heardAt
	t.mu.Unlock()
	if !waits {
		return true
	}
	// With a shorter wait, a machine whose probe is slow would never be in time, and would stay.
	limit := time.Until(heardAt.Add(t.config.silence()))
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

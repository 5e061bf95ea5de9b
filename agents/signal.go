// This file drains an agent that only SIGTERM can close; see [Survey.CannotClose].
//
// Neither source of evidence is of use once the signal is sent. phonehome signals the shim before the agent, so the
// reports and the probe end while the job goes on. And many queues drop a worker from their list as soon as it shuts
// down. Such a machine looks just like a dead one, so the scaler stores that it has sent the signal, and from then on
// only the exit of the agent or the limit of the drain ends the machine.

package agents

import (
	"context"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
)

// signal carries out the verdict signals. Unless the shim has reported the end of the agent, err is the result of
// DrainNode. It is nil with phonehome, whose own drain sends the signal and waits for the exit.
func (t *term) signal(ctx context.Context, m *machine) (ended bool, err error) {
	if err := t.storeSignal(ctx, m); err != nil {
		return false, err
	}
	t.mu.Lock()
	overSSH := m.shim.overSSH
	if overSSH && m.drain.stoppedAt == 0 {
		m.drain.stoppedAt = m.shim.count + 2 // one report fetches the order, and the next shows that the answer could arrive
	}
	t.mu.Unlock()
	if !overSSH {
		return false, nil
	}

	// sshboot would kill the agent, so it is not asked while that may run, not even if the shim is silent.
	mayRun := func() bool { return t.facts(m, time.Now()).mayRun() }
	for range 2 {
		t.awaitReport(ctx, m, func() bool { return mayRun() && m.shim.count < m.drain.stoppedAt })
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !mayRun():
		return true, nil
	case m.shim.count < m.drain.stoppedAt:
		return false, waits[signals]
	}
	return false, provisioning.ErrStillWorking
}

// storeSignal comes before the signal. It holds that back from a silent machine without a job, which has probably died,
// and should go as soon as the job system lists its agent as offline. An order that waited for the end of a
// network cut might meet a new job.
func (t *term) storeSignal(ctx context.Context, m *machine) error {
	var memos []provisioning.Record
	t.mu.Lock()
	f := t.facts(m, time.Now())
	isHeard := f.contact == inTouch && f.phase != unheard // after a restart, all machines seem to be in touch
	holdsBack := !f.signaled && !f.unlisted && !isHeard && f.listed != Busy
	if !f.signaled && !holdsBack && t.machines[m.name] == m { // a sweep may have deleted its memo
		m.memo.Signaled = true
		memos = append(memos, m.memo.record())
	}
	t.mu.Unlock()
	if holdsBack {
		return waits[signals]
	}
	if err := t.controller.SetMemos(ctx, memos...); err != nil { // it also waits for that of an earlier call
		return provisioning.NotStarted(fmt.Errorf("agents: cannot store the drain of %s: %w", m.name, err))
	}
	return nil
}

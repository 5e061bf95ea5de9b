// This file gives up the machines whose agent has hung or failed (A6).

package agents

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/swactor/provisioning"
)

// errSpared says that a machine is not given up after all. Like a job that Drain finds, that is no
// fault.
var errSpared = fmt.Errorf("agents: a pause or the probe keeps the machine: %w", provisioning.ErrStillWorking)

// giveUp reports machines as lost, so that they are destroyed without waiting for a drain. First
// the job system has to confirm that the agent has no job, and to delete it.
func (l *link) giveUp(ctx context.Context, losses []loss) {
	losses = slices.DeleteFunc(losses, func(lost loss) bool { return l.spares(lost.machine) })
	for _, lost := range losses { // all at once, so that only the first costs the round an interval
		defer l.hurry(lost.machine)()
	}
	began := time.Now()
	for _, lost := range losses {
		if ctx.Err() != nil || time.Since(began) >= batchTime {
			return
		}
		m := lost.machine
		err := l.deregister(ctx, m)
		l.mu.Lock()
		key, done := m.Key, m.verdict == finished
		m.closed, m.fault = m.closed || err == nil, faultOf(err)
		l.mu.Unlock()
		switch {
		case err != nil:
		case done: // no failure (A3): its shim has waited for the store, or was cut off
			l.tellFinished(key)
			l.sinkOf(key).Exited("0")
		case lost.exit != noStatus:
			l.sinkOf(key).Exited(strconv.Itoa(int(lost.exit)))
		default:
			l.controller.Lost(key.Token(), lost.reason)
		}
	}
}

// deregister closes an agent and deletes it. The calls may be slow, and a job system whose list is
// wrong may start a job meanwhile. So the machine has its veto again after each of them (A1).
func (l *link) deregister(ctx context.Context, m *machine) error {
	if l.spares(m) {
		return errSpared
	}
	closing, cancel := context.WithTimeout(ctx, 2*callTimeout) // for the store; the gate limits the call
	defer cancel()
	if err := l.closeAgent(closing, m); err != nil {
		return err
	}
	if !l.awaitProbe(ctx, m) || l.spares(m) {
		return errSpared
	}
	if err := l.system.remove(ctx, m.name); err != nil {
		return err
	}
	if !l.awaitProbe(ctx, m) || l.spares(m) {
		return errSpared
	}
	return nil
}

// spares reports whether the probe or a pause keeps a machine that would be given up.
//
// A pause keeps most machines, with two exceptions. A machine whose agent has failed is of no use
// any more. And a machine that is being drained has to leave anyway: if its agent has never
// connected, the drain would wait for days; see [machine.mayRegister]. Even these two stay while
// the probe sees a job, for as long as the pause lasts.
func (l *link) spares(m *machine) bool {
	paused := l.controller.Driver().Paused()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !paused {
		return m.isProtected(l.config, time.Now())
	}
	leaves := m.closed || m.verdict == failed
	return !leaves || l.doubt.holds() || m.vetoes(l.config, time.Now())
}

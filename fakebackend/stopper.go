// This file stops machines and starts them again.

package fakebackend

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// Stopper is a [Checker] that can also stop machines and start them again, as a pool
// with a reserve requires (pool.Stopper). The backend keeps the state of the machines,
// so several Stoppers with different settings may share it.
//
// From the beginning of a stop until the next start, a machine is listed as Dead.
// Until its agent is ready again, checks, drains and [Backend.StartJob] fail with
// [ErrNoAgent]. Each start gives the machine a new address.
type Stopper struct {
	Checker
	// StopDelay is how long a stop takes, in the time of the backend. StartDelay is
	// the time from a start until the agent is ready. Zero means no time at all.
	StopDelay, StartDelay time.Duration
	// OnStop and OnStart, if not nil, are called at the beginning of each StopMachine
	// and StartMachine, repeated calls included. If they return an error, the call
	// returns it and has no effect. Scripts and Config.OnCall do not apply to these calls.
	OnStop, OnStart func(provisioning.ExternalKey) error
}

// powerState is where a machine is between a stop and the end of the next start.
type powerState uint8

const (
	powerOn powerState = iota
	powerStopping
	powerOff
	powerStarting
)

// power is the state of the machine that a session runs on.
type power struct {
	state  powerState
	change *event // ends powerStopping or powerStarting
	starts int
}

// ValidateStop accepts every group.
func (Stopper) ValidateStop(provisioning.NodeGroupSpec) []provisioning.ShapeFault { return nil }

// StopMachine begins to stop a machine, and returns [provisioning.ErrStillWorking]
// until StopDelay has passed. Jobs on the machine end as [JobKilled], and nothing is
// reported to the sink. If the machine or its agent has died, the error is a
// [provisioning.LeaseLost].
func (s Stopper) StopMachine(ctx context.Context, req provisioning.FollowRequest) error {
	return s.switchPower(ctx, req, s.OnStop, powerOff, func(a *account, m *Machine, p *power) {
		if p.state == powerOn || p.state == powerStarting {
			a.endJobs(m.Lease, JobKilled)
			s.setDead(m, true)
			s.transition(p, powerStopping, powerOff, s.StopDelay)
		}
	})
}

// StartMachine begins to start a stopped machine, and returns
// [provisioning.ErrStillWorking] until StartDelay has passed. A machine that is still
// stopping is started by the first call after it has stopped. For a machine that runs,
// the result is nil. If the machine or its agent has died, the error is a
// [provisioning.LeaseLost].
func (s Stopper) StartMachine(ctx context.Context, req provisioning.FollowRequest) error {
	return s.switchPower(ctx, req, s.OnStart, powerOn, func(_ *account, m *Machine, p *power) {
		if p.state == powerOff {
			p.starts++
			s.setDead(m, false)
			m.Endpoint.Host = fmt.Sprintf("start-%d.%s", p.starts, s.addressOf(m.Key).Host)
			s.transition(p, powerStarting, powerOn, s.StartDelay)
		}
	})
}

// Stopped reports whether the machine of a key exists and has stopped. It is false
// while the machine is stopping or starting.
func (s Stopper) Stopped(key provisioning.ExternalKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := find(s.accountsOf(key.Node), key)
	return a != nil && a.session != nil && a.session.power.state == powerOff && a.machine(a.session.lease) != nil
}

// switchPower serves a stop or a start. It calls begin with the lock held, and returns
// nil if the machine is in the state goal afterwards.
func (b *Backend) switchPower(ctx context.Context, req provisioning.FollowRequest, hook func(provisioning.ExternalKey) error,
	goal powerState, begin func(*account, *Machine, *power)) error {
	if err := ctx.Err(); err != nil {
		return provisioning.NotStarted(err)
	}
	if hook != nil {
		if err := hook(req.Key); err != nil {
			return err
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	a := find(b.accountsOf(req.Key.Node), req.Key)
	if a == nil || !slices.Contains(a.leases, req.Lease) {
		return provisioning.Rejected(fmt.Errorf("fakebackend: key %s has no machine under lease %q", req.Key.Token(), req.Lease))
	}
	m, s := a.machine(req.Lease), a.live()
	switch {
	case m == nil:
		return provisioning.LeaseLost(errLost)
	case s == nil || s.lease != m.Lease:
		return provisioning.LeaseLost(ErrNoAgent)
	case m.Dead && s.power.state == powerOn:
		return provisioning.LeaseLost(errDead)
	}
	begin(a, m, &s.power)
	if s.power.state != goal {
		return provisioning.ErrStillWorking
	}
	return nil
}

// transition puts a machine into the state during for d, and then into the state after.
// The lock is held.
func (b *Backend) transition(p *power, during, after powerState, d time.Duration) {
	if p.change != nil {
		p.change.void()
	}
	p.state = after
	if d > 0 {
		p.state = during
		p.change = b.schedule(d, func() { p.state = after })
	}
}

// switchedOff reports whether a stop keeps the agent on a machine from answering.
func (a *account) switchedOff(lease provisioning.ProviderLeaseID) bool {
	return a.session != nil && a.session.lease == lease && a.session.power.state != powerOn
}

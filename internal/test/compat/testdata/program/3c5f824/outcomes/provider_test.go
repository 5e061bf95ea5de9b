// This file is the backend through which the library reaches the machines of a world.

package outcomes

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	p "github.com/swactor/provisioning"
)

// A provider recognizes a repeated create by its key. While a create is under way, it cannot tell the result.
type provider struct{ w *world }

// A drainingProvider is also a Drainer.
type drainingProvider struct{ provider }

const (
	callTime       = 300 * time.Millisecond
	noOutage trait = "" // for a call that always gets through
)

var (
	errGone  = p.LeaseLost(errors.New("the machine has ended"))
	endpoint = p.SSHEndpoint{Host: "machine", Port: 22}
)

// call takes the time of a call, and fails during the outage. Otherwise it passes the machine, or nil, to f.
func (b provider) call(ctx context.Context, outage trait, key p.ExternalKey, f func(*machine) error) (err error) {
	if !sleep(ctx, callTime+b.w.stagger(key.Node)) {
		return p.NotStarted(ctx.Err())
	}
	b.w.locked(func() {
		if b.w.outages[outage] > 0 {
			err = p.NotStarted(errors.New("no route"))
		} else {
			err = f(b.w.machines[key])
		}
	})
	return err
}

// reach is a call that needs the machine to exist.
func (b provider) reach(ctx context.Context, outage trait, key p.ExternalKey, f func(*machine)) error {
	return b.call(ctx, outage, key, func(m *machine) error {
		if m.isGone() {
			return errGone
		}
		f(m)
		return nil
	})
}

func (b provider) CreateLease(ctx context.Context, r p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	var (
		w         = b.w
		lease     p.ProviderLeaseID
		remaining time.Duration
	)
	err := b.call(ctx, apiDown, r.Key, func(m *machine) error {
		g := w.groups[slices.IndexFunc(w.groups, func(g *group) bool { return g.id == r.Spec.GroupID })]
		switch {
		case m != nil && m.isDestroyed:
			return errGone
		case m != nil:
		case r.AdoptOnly:
			return p.ErrNothingToAdopt
		case w.outages[soldOut] > 0, g.isRefused():
			return p.Rejected(p.ErrCapacity)
		case w.has(quota) && len(w.billed) >= w.machineLimit:
			return p.Rejected(p.ErrQuota)
		default:
			m = g.rent(r.Key, version(*w.deployedField(&r.Spec.Shape)))
		}
		lease, remaining = m.lease(), w.createTime-time.Since(m.rentedAt)
		return nil
	})
	switch {
	case err != nil:
		return p.CreateLeaseResult{}, err
	case remaining > minute:
		return p.CreateLeaseResult{}, p.Ambiguous(errors.New("the create is under way"))
	case !sleep(ctx, remaining):
		return p.CreateLeaseResult{}, ctx.Err()
	}
	return p.CreateLeaseResult{Lease: lease, Endpoint: new(endpoint)}, nil
}

func (b provider) LookupEndpoint(ctx context.Context, r p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	return p.LookupEndpointResult{Endpoint: new(endpoint)}, b.reach(ctx, apiDown, r.Key, func(*machine) {})
}

func (b provider) StartBootstrap(ctx context.Context, r p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	return p.StartBootstrapResult{Session: p.BootstrapSessionID(r.Lease)}, b.reach(ctx, noOutage, r.Key, func(m *machine) {
		m.sink = r.Sink
		b.w.after(second, m.reportBoot)
	})
}

func (b provider) Follow(ctx context.Context, r p.FollowRequest) error {
	return b.reach(ctx, noOutage, r.Key, func(m *machine) { m.sink = r.Sink })
}

func (provider) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (provider) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }

// CheckNode asks the agent. On a scaler's machine it asks the shim, which outlives the agent.
func (b provider) CheckNode(ctx context.Context, r p.CheckNodeRequest) (err error) {
	if !sleep(ctx, b.w.stagger(r.Key.Node)) {
		return p.NotStarted(ctx.Err())
	}
	b.w.locked(func() {
		m := b.w.machines[r.Key]
		if m.isGone() || b.w.outages[networkCut] > 0 || !m.isOnline && m.group.kind != scalerGroup {
			err = errors.New("no answer")
		}
	})
	return err
}

func (b drainingProvider) DrainNode(ctx context.Context, r p.DrainNodeRequest) error {
	return b.call(ctx, networkCut, r.Key, func(m *machine) error {
		if m == nil {
			return nil
		}
		return m.drain()
	})
}

func (b provider) DestroyLease(ctx context.Context, r p.DestroyLeaseRequest) error {
	return b.call(ctx, apiDown, r.Key, func(m *machine) error {
		if m != nil && !m.isDestroyed {
			m.destroy()
		}
		return nil
	})
}

func (b provider) ListMachines(ctx context.Context, _ p.RunID) iter.Seq2[p.Machine, error] {
	return func(yield func(p.Machine, error) bool) {
		var list []p.Machine
		err := b.call(ctx, apiDown, p.ExternalKey{}, func(*machine) error {
			for _, m := range b.w.billed {
				list = append(list, p.Machine{Lease: m.lease(), Key: m.key, Dead: m.isGone()})
			}
			return nil
		})
		if err != nil {
			yield(p.Machine{}, err)
			return
		}
		for _, m := range list {
			if !yield(m, nil) {
				return
			}
		}
	}
}

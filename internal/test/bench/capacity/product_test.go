// This file runs a real Controller against the market.

package capacity

import (
	"context"
	"errors"
	"strconv"
	"time"

	p "github.com/swactor/provisioning"
)

var (
	epoch      = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	production = p.RetryPolicy{MaxRestartDelay: time.Hour} // as the README advises
)

// product is a real Controller with the market as its backend and its clock.
type product struct {
	*market
	controller *p.Controller
	leases     map[p.ExternalKey]*machine
	announces  bool // notices are delivered as LeaseEnds
	rent       func(p.CreateLeaseRequest) (*machine, error)
}

func (b *product) drive(groups ...p.NodeGroupSpec) {
	b.leases = make(map[p.ExternalKey]*machine)
	var err error
	b.controller, err = p.NewController(p.ControllerConfig{
		Shape: p.ClusterShape{RunID: "sim", Groups: groups}, Retry: production, Tick: time.Hour,
		Backend: b, Store: p.NoStore, Clock: b, Go: func(call func()) { b.after(callTime, call) },
	})
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	b.after(b.length(), stop)
	check(b.controller.Run(ctx))
}

func (b *product) update(change func(*p.ClusterShape)) {
	check(b.controller.Update(context.Background(), change))
}

func (b *product) Now() time.Time { return epoch.Add(b.now) }

func (b *product) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	for end := until.Sub(epoch); b.now < end && ctx.Err() == nil; b.advance(end) {
		select {
		case <-wake:
			return
		default:
		}
	}
}

func (b *product) CreateLease(_ context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	x, err := b.rent(req) // no answer is lost, so no create is repeated
	if err != nil {
		return p.CreateLeaseResult{}, err
	} else if x == nil {
		return p.CreateLeaseResult{}, p.Rejected(p.ErrCapacity)
	}
	b.leases[req.Key] = x
	return p.CreateLeaseResult{Lease: p.ProviderLeaseID(req.Key.Token()), Endpoint: &p.SSHEndpoint{Host: "machine.invalid", Port: 22}}, nil
}

func (b *product) StartBootstrap(_ context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	x := b.leases[req.Key]
	if x.gone {
		return p.StartBootstrapResult{}, p.ErrLeaseLost
	}
	x.onReady = func() { req.Sink.Joined("s", "agent"); req.Sink.Closed("s") }
	x.onLost = func() { req.Sink.NodeLost("taken back") }
	if b.announces {
		x.onNotice = func() {
			b.controller.Deliver(p.Observation{Kind: p.LeaseEnds, Node: req.Key.Node, Attempt: req.Key.Attempt, At: b.Now().Add(b.notice)})
		}
	}
	return p.StartBootstrapResult{Session: "s"}, nil
}

func (b *product) DestroyLease(_ context.Context, req p.DestroyLeaseRequest) error {
	b.destroy(b.leases[req.Key])
	delete(b.leases, req.Key)
	return nil
}

func (b *product) LookupEndpoint(context.Context, p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	return p.LookupEndpointResult{}, errors.ErrUnsupported // the create has the endpoint
}

func (b *product) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }

func (b *product) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}

// alternatives runs one group that lists every pool. The zone is the number of the pool.
func alternatives(keepStandIns bool) func(*market) {
	return func(m *market) {
		b := &product{market: m, announces: true}
		b.rent = func(req p.CreateLeaseRequest) (*machine, error) { return m.create(number(req.Spec.Shape.Zone)), nil }
		c := p.Capacity{ReturnAfterSeconds: 600, KeepStandIns: keepStandIns}
		for pool := range m.pools {
			zone := strconv.Itoa(pool)
			c.Alternatives = append(c.Alternatives, p.Alternative{Name: "spot-" + zone, Shape: p.NodeShape{Zone: zone, Interruptible: true}})
		}
		if !m.spotOnly {
			c.Alternatives = append(c.Alternatives, p.Alternative{Name: "on-demand", Rank: 1, Shape: p.NodeShape{Zone: strconv.Itoa(m.onDemand())}})
		}
		b.drive(p.NodeGroupSpec{GroupID: "node", Count: m.count, Rollout: p.Rollout{Surge: p.Percent(100)}, Capacity: c})
	}
}

// A recipe chooses the pool of an attempt.
type recipe func(*market, p.CreateLeaseRequest) int

func oneZone(*market, p.CreateLeaseRequest) int { return 0 }

func rotate(m *market, req p.CreateLeaseRequest) int {
	return (req.Spec.Index + int(req.SlotAttempt)) % len(m.pools)
}

func spotThenOnDemand(m *market, req p.CreateLeaseRequest) int {
	if req.LastFailure == p.OutOfCapacity && !m.spotOnly {
		return m.onDemand()
	}
	return rotate(m, req)
}

// byRecipe runs one group with a recipe.
func byRecipe(choose recipe) func(*market) {
	return func(m *market) {
		b := &product{market: m}
		b.rent = func(req p.CreateLeaseRequest) (*machine, error) { return m.create(choose(m, req)), nil }
		group := p.NodeGroupSpec{GroupID: "node", Count: m.count}
		b.drive(group)
	}
}

// twoGroups rents a machine on demand for each spot slot that has been sold out for five minutes.
func twoGroups(m *market) {
	b, dear := &product{market: m}, 0
	b.rent = func(req p.CreateLeaseRequest) (*machine, error) {
		if req.Spec.GroupID == "ondemand" {
			return m.create(m.onDemand()), nil
		}
		return m.create(rotate(m, req)), nil
	}
	m.every(time.Minute, func() {
		if m.spotOnly || dear == 0 && m.having(func(x *machine) bool { return x.ready }) == m.count {
			return
		}
		missing := 0
		for _, slot := range b.controller.Slots() {
			soldOut := slot.Group == "spot" && slot.Cause == p.OutOfCapacity && !slot.NotReadySince.IsZero()
			if soldOut && b.Now().Sub(slot.NotReadySince) >= 5*time.Minute {
				missing++
			}
		}
		if missing != dear {
			dear = missing
			b.update(func(s *p.ClusterShape) { s.Group("ondemand").Count = dear })
		}
	})
	b.drive(p.NodeGroupSpec{GroupID: "spot", Count: m.count}, p.NodeGroupSpec{GroupID: "ondemand"})
}

// This file holds the provider that both builds use.

package compat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	p "github.com/swactor/provisioning"
)

// machine has only the texts that a real provider keeps. So a build that derives other
// texts does not recognize it.
type machine struct{ Token, Label, Slot, Image string }

// cloud is a provider that passes from one build to the next as a JSON file.
type cloud struct {
	Machines map[p.ProviderLeaseID]machine
	Made     int
	World    json.RawMessage `json:",omitempty"` // what else outlives the service, such as a job system

	mu                sync.Mutex
	fault             string // see the calls of has
	rented, destroyed []string
}

func newCloud() *cloud { return &cloud{Machines: map[p.ProviderLeaseID]machine{}} }

func (c *cloud) lock() func()          { c.mu.Lock(); return c.mu.Unlock }
func (c *cloud) set(fault string)      { defer c.lock()(); c.fault = fault }
func (c *cloud) has(fault string) bool { defer c.lock()(); return c.fault == fault }

// changes returns what was rented and destroyed since the last call.
func (c *cloud) changes() string {
	defer c.lock()()
	slices.Sort(c.rented)
	slices.Sort(c.destroyed)
	text := fmt.Sprint("rented ", c.rented, ", destroyed ", c.destroyed)
	c.rented, c.destroyed = nil, nil
	return text
}

func (c *cloud) rent(req p.CreateLeaseRequest) p.ProviderLeaseID {
	defer c.lock()()
	for lease, m := range c.Machines {
		if m.Token == req.Key.Token() {
			return lease
		}
	}
	if req.AdoptOnly {
		return ""
	}
	c.Made++
	lease, m := p.ProviderLeaseID(fmt.Sprint("m", c.Made)), machine{req.Key.Token(), req.Key.Label(), string(req.Key.Node), req.Spec.Shape.Image}
	c.Machines[lease], c.rented = m, append(c.rented, m.Slot+":"+m.Image)
	return lease
}

func (c *cloud) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (none p.CreateLeaseResult, _ error) {
	if c.has("sold out") {
		return none, p.Rejected(fmt.Errorf("zone \xe4 <a>: %w", p.ErrCapacity))
	}
	switch lease := c.rent(req); {
	case c.has("answers are lost"):
		return none, p.Ambiguous(errors.New("connection reset"))
	case c.has("creates hang"):
		<-ctx.Done()
		return none, ctx.Err()
	case lease == "":
		return none, p.ErrNothingToAdopt
	default:
		return p.CreateLeaseResult{Lease: lease}, nil
	}
}

func (c *cloud) LookupEndpoint(_ context.Context, req p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	defer c.lock()()
	if _, ok := c.Machines[req.Lease]; !ok {
		return p.LookupEndpointResult{}, p.LeaseLost(errors.New("no such machine"))
	}
	return p.LookupEndpointResult{Endpoint: &p.SSHEndpoint{Host: string(req.Lease) + ".invalid", Port: 2222}}, nil
}

func (c *cloud) StartBootstrap(_ context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	session := p.BootstrapSessionID("session-" + req.Lease)
	switch {
	case req.Spec.Shape.Image == "bad":
		req.Sink.Failed(session, "the image does not boot")
	case !c.has("agents are silent"):
		req.Sink.Joined(session, p.SwactorID("agent-"+req.Lease))
	}
	return p.StartBootstrapResult{Session: session}, nil
}

func (*cloud) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (*cloud) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }

func (c *cloud) DrainNode(context.Context, p.DrainNodeRequest) error {
	if c.has("nodes work") {
		return p.ErrStillWorking
	}
	return nil
}

func (c *cloud) DestroyLease(_ context.Context, req p.DestroyLeaseRequest) error {
	if c.has("destroys fail") {
		return errors.New("status 500")
	}
	defer c.lock()()
	if m, ok := c.Machines[req.Lease]; ok {
		c.destroyed = append(c.destroyed, m.Slot+":"+m.Image)
		delete(c.Machines, req.Lease)
	}
	return nil
}

func (c *cloud) ListMachines(_ context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	defer c.lock()()
	all := maps.Clone(c.Machines)
	return func(yield func(p.Machine, error) bool) {
		for _, lease := range slices.Sorted(maps.Keys(all)) {
			if key, ours := run.ParseLabel(all[lease].Label); ours && !yield(p.Machine{Lease: lease, Key: key}, nil) {
				return
			}
		}
	}
}

//go:build unix

// This file is a provider whose own cost does not depend on the size of the cluster.

package stack

import (
	"context"
	"iter"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	p "github.com/swactor/provisioning"
)

type cloud struct {
	mu       sync.Mutex
	machines map[p.ExternalKey]p.ProviderLeaseID

	slow                            atomic.Bool // calls take time
	creates, follows, checks, lists atomic.Int64
}

var endpoint = &p.SSHEndpoint{Host: "machine", Port: 22}

// wait takes another time for each attempt, so that results do not arrive in one batch.
func (c *cloud) wait(key p.ExternalKey, mean time.Duration) {
	if c.slow.Load() {
		time.Sleep(time.Duration(rand.NewPCG(uint64(key.Attempt), uint64(mean)).Uint64() % uint64(2*mean)))
	}
}

func (c *cloud) all() map[p.ExternalKey]p.ProviderLeaseID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.machines)
}

func (c *cloud) find(key p.ExternalKey) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.machines[key] == "" {
		return p.ErrLeaseLost
	}
	return nil
}

func (c *cloud) remove(key p.ExternalKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.machines, key)
}

func (c *cloud) CreateLease(_ context.Context, r p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	c.wait(r.Key, time.Second)
	c.creates.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.machines[r.Key] = p.ProviderLeaseID(r.Key.Token())
	return p.CreateLeaseResult{Lease: c.machines[r.Key], Endpoint: endpoint}, nil
}

func (c *cloud) LookupEndpoint(_ context.Context, r p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	if err := c.find(r.Key); err != nil {
		return p.LookupEndpointResult{}, err
	}
	return p.LookupEndpointResult{Endpoint: endpoint}, nil
}

func (c *cloud) StartBootstrap(_ context.Context, r p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	c.wait(r.Key, 5*time.Second)
	r.Sink.Joined("session", p.SwactorID(r.Lease))
	return p.StartBootstrapResult{Session: "session"}, nil
}

func (*cloud) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (*cloud) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }

func (c *cloud) DestroyLease(_ context.Context, r p.DestroyLeaseRequest) error {
	c.remove(r.Key)
	return nil
}

func (c *cloud) Follow(_ context.Context, r p.FollowRequest) error {
	c.wait(r.Key, 200*time.Millisecond)
	c.follows.Add(1)
	return nil
}

func (c *cloud) CheckNode(_ context.Context, r p.CheckNodeRequest) error {
	c.checks.Add(1)
	return c.find(r.Key)
}

func (c *cloud) ListMachines(context.Context, p.RunID) iter.Seq2[p.Machine, error] {
	return func(yield func(p.Machine, error) bool) {
		c.lists.Add(1)
		for key, lease := range c.all() {
			if !yield(p.Machine{Key: key, Lease: lease}, nil) {
				return
			}
		}
	}
}

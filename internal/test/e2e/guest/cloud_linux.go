// This file rents the machines like a provider.

package guest

import (
	"context"
	"errors"
	"iter"
	"maps"
	"sync"
	"testing"

	"github.com/swactor/provisioning"
)

// Cloud has the four methods of a provider, and is a phonehome.Switcher. Set T and UserData.
type Cloud struct {
	T        *testing.T
	UserData func(provisioning.CreateLeaseRequest) (string, error)
	Boot     func(*testing.T, string) (*Machine, error) // nil means [Boot]

	mu       sync.Mutex
	machines map[provisioning.ExternalKey]*Machine
}

// Machines returns the machines that are rented.
func (c *Cloud) Machines() map[provisioning.ExternalKey]*Machine {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.machines)
}

func leaseOf(key provisioning.ExternalKey) provisioning.ProviderLeaseID {
	return provisioning.ProviderLeaseID(key.Token())
}

// CreateLease boots the machine of an attempt, or adopts it.
func (c *Cloud) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (none provisioning.CreateLeaseResult, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.machines[req.Key] == nil {
		if req.AdoptOnly {
			return none, provisioning.ErrNothingToAdopt
		}
		userData, err := c.UserData(req)
		if err != nil {
			return none, provisioning.Rejected(err)
		}
		boot := c.Boot
		if boot == nil {
			boot = Boot
		}
		m, err := boot(c.T, userData)
		if err != nil {
			return none, provisioning.Rejected(err)
		}
		if c.machines == nil {
			c.machines = make(map[provisioning.ExternalKey]*Machine)
		}
		c.machines[req.Key] = m
	}
	return provisioning.CreateLeaseResult{Lease: leaseOf(req.Key)}, nil
}

// LookupEndpoint returns the address of a machine, also while it boots or hangs.
func (c *Cloud) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	m := c.Machines()[req.Key]
	if m == nil {
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errors.New("guest: there is no such machine"))
	}
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: m.Address, Port: 22}}, nil
}

// DestroyLease destroys the machine of an attempt.
func (c *Cloud) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.machines[req.Key]; m != nil {
		m.Destroy()
		delete(c.machines, req.Key)
	}
	return nil
}

// ListMachines yields the machines of a run.
func (c *Cloud) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for key := range c.Machines() {
			if key.Run == run && !yield(provisioning.Machine{Key: key, Lease: leaseOf(key)}, nil) {
				return
			}
		}
	}
}

// This file waits until a machine answers at its address.

package sshboot

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

// addressTimeout is how long the address of a booting machine is probed before the
// provider is asked again. The machine may have died or got another address.
const addressTimeout = time.Minute

// addresses holds the addresses of booting machines, so that probes cost no requests.
type addresses struct {
	mu    sync.Mutex
	known map[provisioning.ExternalKey]address
}

type address struct {
	endpoint  provisioning.SSHEndpoint
	expiresAt time.Time
}

// get returns nil if the provider has to be asked.
func (a *addresses) get(key provisioning.ExternalKey, now time.Time) *provisioning.SSHEndpoint {
	a.mu.Lock()
	defer a.mu.Unlock()
	if known, ok := a.known[key]; ok && now.Before(known.expiresAt) {
		return &known.endpoint
	}
	return nil
}

func (a *addresses) remember(key provisioning.ExternalKey, endpoint provisioning.SSHEndpoint, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.known == nil {
		a.known = make(map[provisioning.ExternalKey]address)
	}
	a.known[key] = address{endpoint, now.Add(addressTimeout)}
}

func (a *addresses) forget(key provisioning.ExternalKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.known, key)
}

// LookupEndpoint calls the provider. It returns no endpoint while no SSH server
// answers there. Once a booting machine has an address, the provider is asked only
// once a minute.
func (b *Backend) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (result provisioning.LookupEndpointResult, err error) {
	ctx, leave, err := b.enter(ctx, nil)
	if err != nil {
		return result, err
	}
	defer leave()
	if b.node(req.Key) == nil { // a later look-up asks whether the machine still exists
		result.Endpoint = b.addresses.get(req.Key, req.Now)
	}
	if result.Endpoint == nil {
		result, err = b.provider.LookupEndpoint(ctx, req)
		if err != nil && !errors.Is(err, provisioning.ErrLeaseLost) {
			err = provisioning.NotStarted(err) // nobody knows whether the machine exists
		}
		if err != nil || result.Endpoint == nil {
			return result, err
		}
		if !req.Now.IsZero() {
			b.addresses.remember(req.Key, *result.Endpoint, req.Now)
		}
	}
	machine, err := b.machine(Attempt{Key: req.Key, Spec: req.Spec, Lease: req.Lease, Endpoint: result.Endpoint})
	if err != nil {
		return provisioning.LookupEndpointResult{}, err
	}
	if machine.probe {
		if err := remote.Probe(ctx, b.config.SSH, *result.Endpoint); err != nil {
			return provisioning.LookupEndpointResult{Reason: err.Error()}, nil
		}
	}
	b.addresses.forget(req.Key)
	return result, nil
}

package providertest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// flawed is a provider in memory with at most one flaw.
type flawed struct {
	flaw string

	mu       sync.Mutex
	machines map[provisioning.ProviderLeaseID]provisioning.ExternalKey
	rented   int
}

func (f *flawed) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (made provisioning.CreateLeaseResult, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for lease, key := range f.machines {
		if key == req.Key && f.flaw != "rents twice" {
			return provisioning.CreateLeaseResult{Lease: lease}, nil
		}
	}
	if f.flaw == "quota" && f.rented == 1 {
		return made, provisioning.Rejected(errors.New("limit of one machine"))
	}
	f.rented++
	made.Lease = provisioning.ProviderLeaseID(fmt.Sprint(f.rented))
	f.machines[made.Lease] = req.Key
	return made, nil
}

func (f *flawed) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (found provisioning.LookupEndpointResult, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, ok := f.machines[req.Lease]; !ok || f.flaw == "machines die" {
		return found, provisioning.LeaseLost(errors.New("it has died"))
	}
	if f.flaw != "interrupted" {
		found.Endpoint = &provisioning.SSHEndpoint{Host: "127.0.0.1", Port: 1}
	}
	return found, nil
}

func (f *flawed) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.flaw != "leaks" {
		delete(f.machines, req.Lease)
	}
	return nil
}

func (f *flawed) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	f.mu.Lock()
	defer f.mu.Unlock()
	machines := maps.Clone(f.machines)
	return func(yield func(provisioning.Machine, error) bool) {
		if f.flaw == "wrong key" {
			yield(provisioning.Machine{}, errors.New("unauthorized"))
			return
		}
		for lease, key := range machines {
			if f.flaw == "lists nothing" || !yield(provisioning.Machine{Lease: lease, Key: key}, nil) {
				return
			}
		}
	}
}

func TestAccountCheckFindsFlawsAndCleansUp(t *testing.T) {
	for flaw, message := range map[string]string{
		"none": "", "wrong key": "nothing was rented: unauthorized", "quota": "limit of one machine", "machines die": "it has died",
		"rents twice": "a repeated create returned machine 3", "lists nothing": "should have 2 machines", "leaks": "may still be billed",
		"interrupted": "Ctrl-C",
	} {
		t.Run(flaw, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				provider := &flawed{flaw: flaw, machines: make(map[provisioning.ProviderLeaseID]provisioning.ExternalKey)}
				ctx, cancel := context.WithTimeoutCause(t.Context(), 5*time.Minute, errors.New("Ctrl-C"))
				defer cancel()
				err := checkAccount(ctx, t, Account{Provider: provider, Group: provisioning.NodeGroupSpec{GroupID: "vm", Count: 100}, Settle: time.Minute})
				if message == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, message)
				}
				require.LessOrEqual(t, provider.rented, 3)
				require.Equal(t, flaw == "leaks", len(provider.machines) > 0)
			})
		})
	}
}

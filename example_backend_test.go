package provisioning_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log"
	"maps"
	"sync"

	"github.com/swactor/provisioning"
)

// memory is a complete backend with a map as its provider. Its calls return at
// once, so it needs no code to wait for earlier calls (B3) or to watch ctx (B7).
// B1 to B14 are the rules in the comment of [provisioning.EffectBackend].
type memory struct {
	mu       sync.Mutex
	machines map[provisioning.ExternalKey]machine
}

type machine struct {
	lease   provisioning.ProviderLeaseID
	session provisioning.BootstrapSessionID // empty: none
}

func newMemory() *memory {
	return &memory{machines: make(map[provisioning.ExternalKey]machine)}
}

var errNoMachine = errors.New("memory: no such machine")

func (m *memory) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	have, found := m.machines[req.Key] // B1: adopt; B8: exactly this key
	switch {
	case !found && req.AdoptOnly: // B4
		return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
	case !found:
		have.lease = provisioning.ProviderLeaseID(req.Key.Token())
		m.machines[req.Key] = have
	}
	return provisioning.CreateLeaseResult{Lease: have.lease}, nil
}

func (m *memory) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.machines[req.Key].lease != req.Lease {
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errNoMachine)
	}
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: "192.0.2.1", Port: 22}}, nil
}

func (m *memory) StartBootstrap(_ context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	have := m.machines[req.Key]
	if have.lease != req.Lease {
		return provisioning.StartBootstrapResult{}, provisioning.LeaseLost(errNoMachine)
	}
	have.session = provisioning.BootstrapSessionID("session of " + req.Lease) // B1: the same session for a repeated call
	m.machines[req.Key] = have
	req.Sink.Joined(have.session, provisioning.SwactorID("agent of "+req.Lease))
	return provisioning.StartBootstrapResult{Session: have.session}, nil
}

func (m *memory) BootstrapConvergenceObserved(_ context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	return m.endSession(req.Key, req.Session) // the node has joined
}

func (m *memory) CancelBootstrap(_ context.Context, req provisioning.CancelBootstrapRequest) error {
	return m.endSession(req.Key, req.Session)
}

func (m *memory) endSession(key provisioning.ExternalKey, session provisioning.BootstrapSessionID) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if have, found := m.machines[key]; found && have.session == session { // B5: otherwise there is nothing to end
		have.session = ""
		m.machines[key] = have
	}
	return nil
}

func (m *memory) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.machines, req.Key) // B5, B6: removes the session, too
	return nil
}

// ListMachines shows which machines are gone (B14).
func (m *memory) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	m.mu.Lock()
	machines := maps.Clone(m.machines)
	m.mu.Unlock()
	return func(yield func(provisioning.Machine, error) bool) {
		for key, have := range machines {
			if key.Run == run && !yield(provisioning.Machine{Lease: have.lease, Key: key}, nil) {
				return
			}
		}
	}
}

// Write a backend. This one is complete, and its file needs nothing but the library, so you can copy it.
func ExampleEffectBackend() {
	ctx, backend := context.Background(), newMemory()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: backend,
		Store:   provisioning.NoStore, // machines in a map end with the process; those of a cloud need a real store
		Shape:   provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: 2}}},
	})
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Println("stopped:", controller.Run(ctx)) }()
	if err := controller.WaitConverged(ctx, 0); err != nil {
		log.Fatal(err)
	}
	fmt.Println(controller.Status().Ready, "machines are ready")

	if err := controller.Teardown(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(backend.machines), "are left")

	// Output:
	// 2 machines are ready
	// 0 are left
}

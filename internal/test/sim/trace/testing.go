package trace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

// MustPlay plays a trace, calls then, and closes the world. The test fails if
// anything goes wrong or is left behind. then may be nil.
func MustPlay(t *rapid.T, tr Trace, afterDrive, then func(*World) error) *World {
	w, err := Play(tr, afterDrive)
	if err == nil && then != nil {
		if err = then(w); err != nil {
			err = fmt.Errorf("after the last step: %w\n%s", err, w.Story(tr))
		}
	}
	if err != nil {
		_ = w.Close() // report the first error only
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatalf("closing: %v\n%s", err, tr)
	}
	return w
}

// JSON returns v as JSON.
func JSON(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// Steady is a backend that never fails and does not record its calls.
type Steady struct{}

// Simulated lets a controller go without a store.
func (Steady) Simulated() bool { return true }

func (Steady) CreateLease(_ context.Context, r provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(r.Key.Node), Endpoint: &provisioning.SSHEndpoint{Host: "h", Port: 22}}, nil
}
func (Steady) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{}, errors.New("not needed")
}
func (Steady) StartBootstrap(_ context.Context, r provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	r.Sink.Joined("session", "agent")
	return provisioning.StartBootstrapResult{Session: "session"}, nil
}
func (Steady) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return nil
}
func (Steady) CancelBootstrap(context.Context, provisioning.CancelBootstrapRequest) error {
	return nil
}
func (Steady) DestroyLease(context.Context, provisioning.DestroyLeaseRequest) error { return nil }

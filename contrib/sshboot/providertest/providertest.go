// Package providertest helps to test a [sshboot.Provider] with a server whose machines
// run nothing.
package providertest

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

// Booted is a backend that boots machines in no time.
type Booted struct{ sshboot.Provider }

// StartBootstrap reports a join if the machine exists.
func (b Booted) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	if _, err := b.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: req.Key, Lease: req.Lease}); err != nil {
		return provisioning.StartBootstrapResult{}, err
	}
	id := provisioning.BootstrapSessionID(req.Key.TokenFor("bootstrap"))
	req.Sink.Joined(id, provisioning.SwactorID(req.Key.Token()))
	return provisioning.StartBootstrapResult{Session: id}, nil
}

// BootstrapConvergenceObserved does nothing.
func (Booted) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return nil
}

// CancelBootstrap does nothing.
func (Booted) CancelBootstrap(context.Context, provisioning.CancelBootstrapRequest) error { return nil }

// Proxy returns a proxy that makes faults in front of a server, and its URL.
func Proxy(t *testing.T, server string) (*faulty.Proxy, string) {
	proxy, err := faulty.New(server)
	require.NoError(t, err)
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	return proxy, front.URL
}

// Late returns a fault that carries out a create some time after its client has
// gone. The test fails if this did not happen.
func Late(t *testing.T, after time.Duration) faulty.Fault {
	var late atomic.Int32
	t.Cleanup(func() {
		if late.Load() == 0 {
			t.Error("no create was late; run all cases of Check")
		}
	})
	return func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		select {
		case <-r.Context().Done():
			late.Add(1)
			time.Sleep(after)
		case <-time.After(20 * time.Millisecond):
		}
		server.ServeHTTP(w, r)
	}
}

// Subject is a provider with a new test server.
type Subject struct {
	Provider sshboot.Provider // calls the server through Proxy
	Proxy    *faulty.Proxy
	// Creates and Destroys match the requests that create and destroy a machine.
	Creates, Destroys func(*http.Request) bool
	Live              func(provisioning.ExternalKey) (int, error) // as in [fakebackend.Subject]
	Kill              func(provisioning.ExternalKey) error        // as in [fakebackend.Subject]
	Fault             faulty.Fault                                // what all creates meet, such as Late; may be nil

	// LoseAnswer is for a provider that does not speak HTTP, such as one that runs a program.
	// It is as in [fakebackend.Subject]. With it, Proxy, Creates, Destroys and Fault are not used.
	LoseAnswer func(provisioning.ExternalKey, provisioning.OperationKind)
	// Unlist is as in [fakebackend.Subject]. Set it unless the provider's class is Label.
	Unlist func(provisioning.ExternalKey) error
}

// Check runs [fakebackend.Check] for a provider, without the case about agents
// and those in skip. The cases run at the same time.
func Check(t *testing.T, group provisioning.NodeGroupSpec, class fakebackend.Class, settle time.Duration, open func(*testing.T) Subject, skip ...string) {
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		t.Parallel()
		s := open(t)
		if s.LoseAnswer == nil {
			if s.Fault != nil && strings.HasSuffix(t.Name(), "/late-create-then-destroy") { // the other cases also cut before the request
				s.cutLate()
			}
			s.LoseAnswer = s.useProxy(t)
		}
		return fakebackend.Subject{
			Backend: Booted{s.Provider}, Group: group, Settle: settle, Classes: []fakebackend.Class{class},
			Live: s.Live, Kill: s.Kill, LoseAnswer: s.LoseAnswer, Unlist: s.Unlist,
		}
	}, append(skip, "agents")...)
}

// useProxy lets the creates meet s.Fault, and returns a function that loses an answer.
func (s *Subject) useProxy(t *testing.T) func(provisioning.ExternalKey, provisioning.OperationKind) {
	stop := func() {}
	if s.Fault != nil {
		stop = s.Proxy.Each(s.Creates, s.Fault)
	}
	return func(_ provisioning.ExternalKey, kind provisioning.OperationKind) {
		stop()
		requests := s.Creates
		if kind == provisioning.DestroyLease {
			requests = s.Destroys
		}
		lost := s.Proxy.Next(requests, faulty.Lose)
		t.Cleanup(func() {
			select {
			case <-lost:
			default:
				t.Errorf("no request matched for %v", kind)
			}
		})
	}
}

// Request returns the first create of an attempt.
func Request(shape provisioning.NodeShape) provisioning.CreateLeaseRequest {
	return provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: "r", Node: "vm-0", Attempt: 1}, Spec: provisioning.LogicalNodeSpec{Shape: shape}}
}

// Again returns a second create of the same attempt, some time after the first.
func Again(req provisioning.CreateLeaseRequest, after time.Duration) provisioning.CreateLeaseRequest {
	req.CreatesSent, req.LastCreateAt = 1, time.Now()
	req.Now = req.LastCreateAt.Add(after)
	return req
}

// Failed checks the class of the error of a create, and its cause:
// [provisioning.ErrCapacity], ErrQuota, ErrThrottled, another error, or nil.
func Failed(t *testing.T, err error, class provisioning.FailureClass, cause error) {
	t.Helper()
	require.Error(t, err)
	require.Equal(t, class, provisioning.CreateLease.Classify(err), "%v", err)
	for _, known := range []error{provisioning.ErrCapacity, provisioning.ErrQuota, provisioning.ErrThrottled} {
		require.Equal(t, errors.Is(cause, known), errors.Is(err, known), "%v", err)
	}
	if cause != nil {
		require.ErrorIs(t, err, cause)
	}
}

type clock struct {
	start time.Time
	speed time.Duration
}

// Clock returns a clock that runs speed times as fast as the real one. The settle time of
// the provider passes as fast, so make it speed times as long.
func Clock(speed int) provisioning.Clock { return clock{time.Now(), time.Duration(speed)} }

func (c clock) Now() time.Time { return c.start.Add(time.Since(c.start) * c.speed) }

func (c clock) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	select {
	case <-time.After(until.Sub(c.Now()) / c.speed):
	case <-wake:
	case <-ctx.Done():
	}
}

// Fleet brings up the machines of a group. Then it ends one machine with each of the
// given functions and waits until it is replaced. At last it tears everything down.
// billed returns the machines that cost money. Fleet sets Shape and OnEvent of the
// configuration, whose Store may be nil. A machine that vanishes is found in a list, so use a
// fast Clock or a short InventoryInterval and SettleTime.
func Fleet[ID comparable](t *testing.T, config provisioning.ControllerConfig, group provisioning.NodeGroupSpec, billed func() []ID, end ...func(ID)) {
	changed := make(chan struct{}, 1)
	if config.Store == nil {
		config.Store = provisioning.NoStore
	}
	config.Shape = provisioning.ClusterShape{RunID: "fleet", Groups: []provisioning.NodeGroupSpec{group}}
	config.OnEvent = func(provisioning.Event) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	controller, err := provisioning.NewController(config)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- controller.Run(ctx) }()
	require.NoError(t, controller.WaitConverged(t.Context(), 0))
	require.Len(t, billed(), group.Count)

	for _, end := range end {
		lost := billed()[0]
		end(lost)
		for ids := billed(); slices.Contains(ids, lost) || len(ids) != group.Count || !controller.Status().Converged; ids = billed() {
			<-changed
		}
	}
	stop()
	require.NoError(t, <-ended)
	require.NoError(t, controller.Teardown(t.Context()))
	require.Empty(t, billed())
	left, err := controller.Close(t.Context())
	require.NoError(t, err)
	require.Empty(t, left)
}

// values has a value for each field of a shape that some providers do not support.
var values = map[string]any{
	"instanceType": "small", "region": "eu", "zone": "eu-a", "interruptible": true, "maxPricePerHour": 1, "diskGB": 1, "gpuName": "A100", "minGPURAMMB": 1,
	"minDownMbps": 1, "minUpMbps": 1, "minReliability": 1, "requireVerified": true, "providerLabels": map[string]string{"a": "b"},
}

// Refuses checks that a provider accepts a group, and that it reports one fault for each
// bad value. Fields have their JSON names, such as "shape.image". unsupported names the
// fields of the shape that the provider refuses, without "shape.".
func Refuses(t *testing.T, provider provisioning.GroupValidator, group provisioning.NodeGroupSpec, bad map[string]any, unsupported ...string) {
	t.Helper()
	require.Empty(t, provider.ValidateGroup(group))
	good, err := json.Marshal(group)
	require.NoError(t, err)
	changes := make(map[string]any)
	maps.Copy(changes, bad)
	for _, field := range unsupported {
		changes["shape."+field] = values[field]
	}
	for field, value := range changes {
		for _, name := range slices.Backward(strings.Split(field, ".")) {
			value = map[string]any{name: value}
		}
		change, err := json.Marshal(value)
		require.NoError(t, err)
		var changed provisioning.NodeGroupSpec
		require.NoError(t, json.Unmarshal(good, &changed))
		require.NoError(t, json.Unmarshal(change, &changed))
		faults := provider.ValidateGroup(changed)
		require.Len(t, faults, 1, field)
		require.Equal(t, field, faults[0].Field)
	}
}

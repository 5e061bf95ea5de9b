// This file measures how long a provider takes to bring a cluster up and down.

package providertest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

// Cluster is a running controller whose backend is sshboot with simulated machines. It
// connects to none of them. Use it in the virtual time of [testing/synctest], with a [Wire].
type Cluster struct {
	*provisioning.Controller
	t *testing.T
}

// Start runs a controller for a group until the test ends. It sets Backend and Shape of the
// configuration, whose Store may be nil. boot is the time from the end of a create until SSH answers.
func Start(t *testing.T, config provisioning.ControllerConfig, provider sshboot.Provider, group provisioning.NodeGroupSpec, boot time.Duration) *Cluster {
	t.Helper()
	config.Backend = simulate(t, provider, boot)
	config.Shape = provisioning.ClusterShape{RunID: "cluster", Groups: []provisioning.NodeGroupSpec{group}}
	controller, err := provisioning.NewController(config)
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, controller.Run(t.Context())) })
	t.Cleanup(func() {
		running.Wait()
		_, err := controller.Close(context.Background())
		assert.NoError(t, err)
	})
	return &Cluster{controller, t}
}

// Up waits until all nodes are ready and returns how long that took.
func (c *Cluster) Up() time.Duration {
	c.t.Helper()
	return c.measure(func(ctx context.Context) error { return c.WaitConverged(ctx, 0) })
}

// Down tears the cluster down and returns how long that took.
func (c *Cluster) Down() time.Duration {
	c.t.Helper()
	return c.measure(c.Teardown)
}

func (c *Cluster) measure(wait func(context.Context) error) time.Duration {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 4*time.Hour)
	defer cancel()
	began := time.Now()
	err := wait(ctx)
	require.NoError(c.t, err, "%v", c.ExplainCluster())
	return time.Since(began)
}

// Within logs the ratio of a time to a reference, such as the time that a client would need
// if it sent one request for each machine at the provider's rate limit. That is no lower bound:
// a client that names many machines in one request can be faster. The test fails if the ratio
// is above limit, unless the time is within 5 s of the reference.
func Within(t *testing.T, what string, took, reference time.Duration, limit float64) {
	t.Helper()
	ratio := took.Seconds() / reference.Seconds()
	t.Logf("%s: %.0f s, %.2f times the reference", what, took.Seconds(), ratio)
	if ratio > limit && took > reference+5*time.Second {
		t.Errorf("%s may take at most %v times the reference", what, limit)
	}
}

// Simulated returns the backend of [Start], for a controller with several providers.
func Simulated(t *testing.T, provider sshboot.Provider, boot time.Duration) provisioning.EffectBackend {
	return simulate(t, provider, boot)
}

// simulated is sshboot with machines whose agents join at once and have no work.
type simulated struct {
	Booted
	backend  *sshboot.Backend
	provider sshboot.Provider
	boot     time.Duration
	upAt     sync.Map // when SSH answers, by ExternalKey
}

func simulate(t *testing.T, provider sshboot.Provider, boot time.Duration) *simulated {
	// Hide the optional interfaces that are about logging in.
	var renter sshboot.Provider = struct{ sshboot.Provider }{provider}
	if notifier, ok := provider.(sshboot.Notifier); ok {
		renter = struct {
			sshboot.Provider
			sshboot.Notifier
		}{provider, notifier}
	}
	backend, err := sshboot.New(renter, sshboot.Config{Secret: make(sshboot.Secret, 32), SSH: remote.Config{Dialer: greeter{}}})
	require.NoError(t, err)
	t.Cleanup(backend.Close)
	return &simulated{Booted: Booted{backend}, backend: backend, provider: provider, boot: boot}
}

// Simulated lets a controller do without a store.
func (s *simulated) Simulated() bool { return true }

func (s *simulated) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := s.backend.CreateLease(ctx, req)
	if err == nil {
		s.upAt.LoadOrStore(req.Key, time.Now().Add(s.boot))
	}
	return result, err
}

func (s *simulated) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	upAt, _ := s.upAt.Load(req.Key)
	return s.backend.LookupEndpoint(context.WithValue(ctx, upAtKey{}, upAt), req)
}

// upAtKey is the context key of the time from which a machine answers. The machines of a
// test server may all have the same address.
type upAtKey struct{}

// greeter is a [remote.Dialer] whose machines only greet like an SSH server.
type greeter struct{}

func (greeter) DialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	if upAt, _ := ctx.Value(upAtKey{}).(time.Time); time.Now().Before(upAt) {
		return nil, errors.New("providertest: the machine still boots")
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		io.WriteString(server, "SSH-2.0-simulated\r\n") // fails only if the client has gone
	}()
	return client, nil
}

func (s *simulated) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	session, agent := sshboot.Session(req.Key), provisioning.SwactorID(req.Key.Token())
	err := s.Follow(ctx, provisioning.FollowRequest{Key: req.Key, Spec: req.Spec, Lease: req.Lease, Endpoint: req.Endpoint, Swactor: agent, Sink: req.Sink})
	if err == nil {
		req.Sink.Joined(session, agent)
	}
	return provisioning.StartBootstrapResult{Session: session}, err
}

// Follow lets the notices of the provider reach the sink.
func (s *simulated) Follow(ctx context.Context, req provisioning.FollowRequest) error {
	return s.backend.Follow(ctx, req)
}

func (s *simulated) DrainNode(context.Context, provisioning.DrainNodeRequest) error { return nil }

func (s *simulated) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	if validator, ok := s.provider.(provisioning.GroupValidator); ok {
		return validator.ValidateGroup(group)
	}
	return nil
}

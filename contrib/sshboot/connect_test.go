//go:build linux

package sshboot

import (
	"bytes"
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

func TestSecretChanges(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	req, seen := boot(t, c, c.open(Config{}), agent)
	await(t, seen, provisioning.SwactorJoined)
	drain := func(config Config) error {
		b, err := New(c, config)
		require.NoError(t, err)
		defer b.Close()
		return b.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: req.Key})
	}
	other := make(Secret, minSecret)
	require.NoError(t, drain(Config{Secret: Secret(string(secret) + "\n")}), "it has moved to a file")
	require.NoError(t, drain(Config{Secret: other, OldSecrets: []Secret{other, other, other, secret}}))
	require.ErrorContains(t, drain(Config{Secret: other}), "one of the old ones")
}

type seeder struct{ Provider }

func (seeder) SeedsWith(s Secret) bool { return bytes.Equal(s, secret) }

func TestProviderHasAnotherSecret(t *testing.T) {
	_, err := New(seeder{}, Config{Secret: make(Secret, minSecret)})
	require.ErrorIs(t, err, ErrConfig)
}

// A wrapper that logs in by itself inherits SeedsWith from the provider that it embeds.
func TestInspectorNeedsNoSecret(t *testing.T) {
	b, err := New(struct {
		seeder
		Inspector
	}{}, Config{})
	require.NoError(t, err)
	b.Close()
}

// A machine without an agent takes no job and has none to wait for.
func TestMachineWithoutAnAgent(t *testing.T) {
	t.Parallel()
	b, key := newCloud(t).open(Config{}), keyOf(t)
	_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	require.ErrorIs(t, b.Work(t.Context(), Attempt{Key: key}, "sleep 60"), ErrNoAgent)
	require.NoError(t, b.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: key}))
}

// unrouted has machines that cannot be reached. Its creates wait until they are canceled.
type unrouted struct {
	Provider
	lookups int
	waiting chan struct{}
}

func (u *unrouted) CreateLease(ctx context.Context, _ provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	ReleasePermit(ctx)
	u.waiting <- struct{}{}
	<-ctx.Done()
	return provisioning.CreateLeaseResult{}, ctx.Err()
}

func (u *unrouted) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	u.lookups++
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: "127.0.0.1", Port: 1}}, nil
}

func (*unrouted) DialContext(context.Context, string, string) (net.Conn, error) {
	return nil, errors.New("no route")
}

func TestProbesCostOneRequestAMinute(t *testing.T) {
	u := new(unrouted)
	b, err := New(u, Config{Secret: secret, SSH: remote.Config{Dialer: u}})
	require.NoError(t, err)
	defer b.Close()
	for second := range int64(180) {
		found, err := b.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: keyOf(t), Now: time.Unix(second, 0)})
		require.NoError(t, err)
		require.Equal(t, provisioning.LookupEndpointResult{Reason: "no route"}, found)
	}
	require.Equal(t, 3, u.lookups)
}

func TestWaitingCallsHoldNoPermit(t *testing.T) {
	u := &unrouted{waiting: make(chan struct{})}
	b, err := New(u, Config{Secret: secret, MaxCalls: 1})
	require.NoError(t, err)
	defer b.Close()
	for range 3 {
		go b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{})
		<-u.waiting
		require.Empty(t, b.creates)
	}
}

// The controller keeps a silent machine that answers again only if no drain can have reached it.
func TestDrainSaysThatItHasNotArrived(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, seen := boot(t, c, b, agent)
	await(t, seen, provisioning.SwactorJoined)
	stranger := req.Key
	stranger.Attempt++
	_, err := c.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: stranger})
	require.NoError(t, err)

	err = b.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: req.Key, Endpoint: *c.find(stranger).endpoint()})
	require.ErrorIs(t, err, remote.ErrHostKey)
	var failed *net.OpError
	require.ErrorAs(t, err, &failed)
	require.Equal(t, "dial", failed.Op)
}

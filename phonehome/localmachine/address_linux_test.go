//go:build scripts

package localmachine

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

func openLoopback(t *testing.T, dir string) *Provider {
	provider, err := New(Config{Dir: dir, Script: func(p.CreateLeaseRequest) string { return "exec sleep 600" }, Loopback: true})
	require.NoError(t, err)
	return provider
}

func lookUpHost(t *testing.T, provider *Provider, key p.ExternalKey) string {
	found, err := provider.LookupEndpoint(t.Context(), p.LookupEndpointRequest{Key: key})
	require.NoError(t, err)
	return found.Endpoint.Host
}

// The members of a cluster all listen on one port, so each machine needs its own address.
func TestTwoMachinesCanListenOnOnePort(t *testing.T) {
	dir, port := t.TempDir(), "0"
	provider := openLoopback(t, dir)
	for _, key := range []p.ExternalKey{{Run: "trial", Node: "db-0", Attempt: 1}, {Run: "trial", Node: "db-1", Attempt: 2}} {
		create(t, provider, key)
		host := lookUpHost(t, provider, key)
		require.True(t, net.ParseIP(host).IsLoopback(), host)
		listener, err := net.Listen("tcp", net.JoinHostPort(host, port))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, listener.Close()) })
		_, port, err = net.SplitHostPort(listener.Addr().String())
		require.NoError(t, err)

		require.Equal(t, host, lookUpHost(t, openLoopback(t, dir+"/."), key), "the next process finds the same address")
		require.Equal(t, "local.invalid", lookUpHost(t, open(t, dir, ""), key), "without Loopback")
	}
}

// 100,000 attempts carry over into each of the three parts of an address.
func TestAttemptsGetDistinctAddresses(t *testing.T) {
	provider, system := &Provider{config: Config{Dir: "/machines", Loopback: true}}, netip.MustParsePrefix("127.0.0.0/16")
	seen := make(map[netip.Addr]bool)
	for attempt := range p.NodeAttemptID(100_000) {
		address := netip.MustParseAddr(provider.hostOf(p.ExternalKey{Run: "r", Node: "db-0", Attempt: attempt}))
		if last := address.As4()[3]; seen[address] || !address.IsLoopback() || system.Contains(address) || last == 0 || last == 255 {
			t.Fatalf("attempt %d gets %v", attempt, address)
		}
		seen[address] = true
	}

	otherDir := &Provider{config: Config{Dir: "/other", Loopback: true}}
	require.NotEqual(t, provider.hostOf(key), otherDir.hostOf(key))
	require.NotEqual(t, provider.hostOf(key), provider.hostOf(p.ExternalKey{Run: "other", Node: key.Node, Attempt: key.Attempt}))
}

package hetznerprovisioning

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/hetzner/internal/hetznertest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// newServer returns a server with the documented rate limit. Its times are assumed.
func newServer() *hetznertest.Server {
	s := hetznertest.New(token)
	s.SSHKeys, s.CreateTime, s.DeleteTime = []string{"fleet"}, 20*time.Second, 8*time.Second
	return s
}

// wired returns a provider for virtual time.
func wired(t *testing.T, server http.Handler, config Config) (*Provider, *providertest.Wire) {
	wire := &providertest.Wire{Handler: server}
	config.Token, config.SSHKey, config.Secret = cmp.Or(config.Token, token), cmp.Or(config.SSHKey, "fleet"), make(sshboot.Secret, 32)
	config.URL, config.HTTPClient = "http://127.0.0.1/v1", &http.Client{Transport: wire}
	p, err := New(config)
	require.NoError(t, err)
	return p, wire
}

func TestPace(t *testing.T) {
	const boot = 15 * time.Second // from "running" until SSH answers
	for _, c := range []struct {
		count  int
		create time.Duration
		spent  bool // the hourly budget is used up before each phase
	}{
		{1, 30 * time.Second, false}, {1, 55 * time.Second, false}, {10, 20 * time.Second, false},
		{100, 20 * time.Second, false}, {100, time.Minute, false}, {300, 20 * time.Second, false}, {100, 20 * time.Second, true},
	} {
		t.Run(fmt.Sprintf("%d,create=%v,spent=%v", c.count, c.create, c.spent), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, group := newServer(), group
				server.CreateTime, group.Count = c.create, c.count
				var queue time.Duration
				if c.spent {
					queue = 2 * time.Duration(c.count) * time.Second // two requests for each server
					server.Fail("POST", "rate_limit_exceeded")
					server.Fail("DELETE", "rate_limit_exceeded")
				}
				provider, wire := wired(t, server, Config{})
				cluster := providertest.Start(t, provisioning.ControllerConfig{}, provider, group, boot)
				up := cluster.Up()
				providertest.Within(t, "up", up, queue+c.create+boot, 1.5)
				if c.count == 1 {
					assert.Less(t, up, c.create+boot+10*time.Second)
				}
				time.Sleep(time.Hour)
				providertest.Within(t, "down", cluster.Down(), queue+server.DeleteTime, 2)
				require.Empty(t, server.Live(""))
				require.Zero(t, server.Faults())
				served, refused := wire.Requests()
				t.Logf("%.1f requests for each server, and %d refused in all", float64(served)/float64(c.count), refused)
				if c.count >= 100 {
					assert.LessOrEqual(t, served, 8*c.count)
				}
			})
		})
	}
}

func TestRefusedPageIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, group := newServer(), group
		group.Count = 51
		provider, wire := wired(t, server, Config{})
		cluster := providertest.Start(t, provisioning.ControllerConfig{}, provider, group, 0)
		cluster.Up()
		server.Fail("GET", "rate_limit_exceeded")
		listed := 0
		for _, err := range provider.ListMachines(t.Context(), cluster.Status().RunID) {
			require.NoError(t, err)
			listed++
		}
		require.Equal(t, 51, listed)
		_, refused := wire.Requests()
		require.Greater(t, refused, 1)
	})
}

// If each had lists of its own, 300 clusters would use up the hourly budget.
func TestTwins(t *testing.T) {
	const servers, losses = 200, 10
	idleRequests := func(clusters int) (requests int) {
		synctest.Test(t, func(t *testing.T) {
			server := newServer()
			provider, wire := wired(t, server, Config{})
			backend := providertest.Simulated(t, provider, 0)
			for i := range clusters {
				join(t, backend, i, servers/clusters)
				time.Sleep(5 * time.Minute / time.Duration(clusters))
			}
			time.Sleep(17 * time.Minute) // the lists move to one moment
			before, _ := wire.Requests()
			time.Sleep(15 * time.Minute)
			after, _ := wire.Requests()
			requests = after - before

			for i, m := range server.Live("") {
				if i%(servers/losses) == 0 {
					server.Remove(m.ID)
				}
			}
			require.Len(t, server.Live(""), servers-losses)
			time.Sleep(20 * time.Minute)
			require.Len(t, server.Live(""), servers)
		})
		return requests
	}
	one, many := idleRequests(1), idleRequests(100)
	t.Logf("requests in 15 idle minutes: %d for one cluster, and %d for 100", one, many)
	require.LessOrEqual(t, many, 2*one)
}

// join runs one of many clusters on a shared backend until the test ends. None of its lists may fail or have a stranger.
func join(t *testing.T, backend provisioning.EffectBackend, number, size int) *provisioning.Controller {
	group := group
	group.Count = size
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore,
		Shape: provisioning.ClusterShape{RunID: provisioning.RunID(fmt.Sprint("c", number)), Groups: []provisioning.NodeGroupSpec{group}},
		OnEvent: func(e provisioning.Event) {
			assert.False(t, e.Kind == provisioning.EventOrphan || e.Kind == provisioning.EventListFailed && t.Context().Err() == nil, "%v", e)
		}})
	require.NoError(t, err)
	ended := make(chan error)
	go func() { ended <- c.Run(t.Context()) }()
	t.Cleanup(func() {
		assert.NoError(t, <-ended)
		_, err := c.Close(context.Background())
		assert.NoError(t, err)
	})
	return c
}

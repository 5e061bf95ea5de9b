package vastprovisioning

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
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// wired returns a provider for virtual time. Its key comes with a newline, as from a file.
func wired(t *testing.T, server http.Handler, config Config) *Provider {
	config.APIKey, config.Secret = cmp.Or(config.APIKey, apiKey+"\n"), make(sshboot.Secret, 32)
	config.URL, config.HTTPClient = "http://127.0.0.1", &http.Client{Transport: &providertest.Wire{Handler: server}}
	p, err := New(config)
	require.NoError(t, err)
	return p
}

func start(t *testing.T, server http.Handler, config provisioning.ControllerConfig, count int, boot time.Duration) *providertest.Cluster {
	group := group
	group.Count = count
	return providertest.Start(t, config, wired(t, server, Config{}), group, boot)
}

// There are enough offers, so no attempt may fail. Nor may a list.
func TestPace(t *testing.T) {
	const boot = 2 * time.Minute
	for _, c := range []struct {
		count, offers int
		limited       bool
	}{{10, 32, false}, {100, 132, false}, {4, 4, true}, {10, 32, true}, {10, 12, true}, {100, 132, true}} {
		t.Run(fmt.Sprintf("%d,offers=%d,limited=%v", c.count, c.offers, c.limited), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newServer(c.offers)
				server.SetLimited(c.limited)
				server.BootAfter(5)
				var queue time.Duration
				if c.limited {
					queue = time.Duration(c.count - 1)
				}
				cluster := start(t, server, provisioning.ControllerConfig{OnEvent: func(e provisioning.Event) {
					assert.False(t, e.Kind == provisioning.EventAttemptFailed || e.Kind == provisioning.EventListFailed && t.Context().Err() == nil, "%v", e)
				}}, c.count, boot)
				providertest.Within(t, "up", cluster.Up(), queue*4500*time.Millisecond+boot, 1.35)
				time.Sleep(time.Hour)
				providertest.Within(t, "down", cluster.Down(), queue*3*time.Second+time.Second, 1.35)
				require.Empty(t, server.Instances())
			})
		})
	}
}

// The second page of a list comes too soon for the rate limit. Repairs depend on the list, and
// after a restart all creates do.
func TestListOfTwoPagesEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, config := newServer(60), provisioning.ControllerConfig{Store: new(fakebackend.Store)}
		server.SetLimited(false)
		cluster := start(t, server, config, 26, 0)
		cluster.Up()
		server.SetLimited(true)
		outbid := server.Instances()[0].ID
		server.Outbid(outbid)
		time.Sleep(6 * time.Minute)
		require.NotEqual(t, outbid, server.Instances()[0].ID)

		_, err := cluster.Close(t.Context())
		require.NoError(t, err)
		require.Less(t, start(t, server, config, 27, 0).Up(), time.Minute)
		require.Len(t, server.Instances(), 27)
	})
}

// Each list has to read all pages of the account, and these controllers have no other way to notice a loss.
func TestTwins(t *testing.T) {
	const machines, losses = 200, 10
	idleRequests := func(clusters int) (requests int) {
		synctest.Test(t, func(t *testing.T) {
			server := newServer(machines + 40)
			server.SetLimited(false)
			provider := wired(t, server, Config{})
			wire := provider.config.HTTPClient.Transport.(*providertest.Wire)
			t.Cleanup(func() { time.Sleep(time.Hour) }) // for requests that are still on the wire
			backend := providertest.Simulated(t, provider, 0)
			for i := range clusters {
				join(t, backend, i, machines/clusters)
				time.Sleep(5 * time.Minute / time.Duration(clusters))
			}
			time.Sleep(2 * time.Minute)
			require.Len(t, server.Instances(), machines)

			server.SetLimited(true)
			time.Sleep(15 * time.Minute) // the lists move to one moment
			before, _ := wire.Requests()
			time.Sleep(15 * time.Minute)
			after, _ := wire.Requests()
			requests = after - before

			for i, instance := range server.Instances() {
				if i%(machines/losses) == 0 {
					server.Remove(instance.ID)
				}
			}
			require.Len(t, server.Instances(), machines-losses)
			time.Sleep(30 * time.Minute)
			require.Len(t, server.Instances(), machines)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			require.NoError(t, join(t, backend, clusters, 2).WaitConverged(ctx, 0))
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

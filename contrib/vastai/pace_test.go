package vastprovisioning

import (
	"cmp"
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

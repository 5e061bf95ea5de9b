// This file has programs that work behind a slow rate limiter, and that depend on how a call ends in it.

package basics_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

// CancelBootstrap has only 30 seconds, so it keeps expiring in this limiter. That has to count towards CancelLimit, because the
// machines would otherwise never be destroyed.
func TestATeardownOfBootingMachinesEndsBehindASlowLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isSlow atomic.Bool
		slow := &clusterworld.Limiter{Every: 31 * time.Second}
		limiter := opLimiter(func(ctx context.Context) error {
			if isSlow.Load() {
				return slow.Wait(ctx)
			}
			return nil
		})
		cloud := fakebackend.New(fakebackend.Config{ManualBootstrap: true})
		go cloud.Run(t.Context())
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: provisioning.RateLimited(cloud, limiter),
			Shape:   provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 3}}},
		})
		require.NoError(t, err)
		defer c.Close(context.Background())
		go c.Run(t.Context())
		time.Sleep(time.Minute)
		require.Equal(t, 3, cloud.LiveTotal())

		isSlow.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		require.NoError(t, c.Teardown(ctx))
		require.Zero(t, cloud.LiveTotal())
	})
}

// detacher passes on the context of a bootstrap, as a backend would to a session that outlives the call.
type detacher struct {
	*fakebackend.Backend
	sessions chan context.Context
}

func (d detacher) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	d.sessions <- context.WithoutCancel(ctx)
	return d.Backend.StartBootstrap(ctx, req)
}

func TestASessionGetsTurnsAfterTheTimeoutOfItsOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := detacher{fakebackend.New(fakebackend.Config{}), make(chan context.Context, 1)}
		go cloud.Run(t.Context())
		account := provisioning.RateLimited(cloud, &clusterworld.Limiter{Every: 250 * time.Millisecond})
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: account,
			Shape:   provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
		})
		require.NoError(t, err)
		defer c.Close(context.Background())
		go c.Run(t.Context())
		session := <-cloud.sessions
		time.Sleep(provisioning.DefaultOperationTimeout + time.Minute)

		ctx, cancel := context.WithTimeout(session, time.Minute)
		defer cancel()
		machine := cloud.Machines()[0]
		for range 20 {
			_, err := account.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: machine.Key, Lease: machine.Lease})
			require.NotErrorIs(t, err, provisioning.ErrNotStarted)
		}
	})
}

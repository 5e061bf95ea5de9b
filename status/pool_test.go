package status

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

func TestPools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}),
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}}))
		require.NoError(t, err)
		for _, job := range []string{"a", "b", "c"} {
			go jobs.Acquire(t.Context(), job)
		}
		time.Sleep(7 * time.Second)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(time.Minute)

		body, _, err := newHandler(c, 0).read()
		require.NoError(t, err)
		require.Contains(t, string(body), `"pools":[{"group":"w","serving":true,"waiting":2,"claims":1,"busy":1,"idle":0,`)
		require.Contains(t, string(body), `"waits":{"count":1,"sum":7000000000,`)
		for _, path := range []string{"/resize?id=w&count=0", "/release?id=w-0"} {
			require.Contains(t, ask(HandlerWith(c, Resize|Release), "POST", path).Body.String(), "set by its pool")
		}
	})
}

package basics_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestMemos(t *testing.T) {
	type record = provisioning.Record
	ctx, store := t.Context(), new(fakebackend.Store)
	start := func(run provisioning.RunID) *provisioning.Controller {
		c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: run},
			Backend: fakebackend.New(fakebackend.Config{}), Store: store})
		require.NoError(t, err)
		go c.Run(ctx)
		return c
	}
	stop := func(c *provisioning.Controller) {
		_, err := c.Close(ctx)
		require.NoError(t, err)
	}
	c := start("first")
	kept := []record{{Key: "a/1", Value: []byte("one")}, {Key: "a/2", Value: []byte{}}}
	require.NoError(t, c.SetMemos(ctx, kept[1], kept[0], record{Key: "a/3", Value: []byte("x")}, record{Key: "b", Value: []byte("x")}))
	require.NoError(t, c.SetMemos(ctx, record{Key: "a/3"}))
	for _, bad := range []record{{}, {Key: "\x00"}, {Key: "\xff"}, {Key: strings.Repeat("k", 1025)}, {Key: "k", Value: make([]byte, 512<<10+1)}} {
		require.ErrorIs(t, c.SetMemos(ctx, record{Key: "a/1"}, bad), provisioning.ErrInvalidConfig)
	}
	stop(c)
	require.ErrorIs(t, c.SetMemos(ctx), provisioning.ErrControllerClosed)

	c = start("first")
	require.Equal(t, kept, c.Memos("a/"))
	require.NoError(t, c.Teardown(ctx))
	stop(c)
	for range 2 {
		c = start("second")
		require.Empty(t, c.Memos(""), "a new run has no memos")
		stop(c)
	}
}

type busyTenant struct{ serves, idle atomic.Bool }

func (b *busyTenant) Serve(ctx context.Context, _ *provisioning.Controller) {
	b.serves.Store(true)
	<-ctx.Done()
	b.serves.Store(false)
}

func (b *busyTenant) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	if b.idle.Load() {
		return nil
	}
	return provisioning.ErrStillWorking
}

func TestTenantDrainsBeforeTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var drained atomic.Bool
		fake := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			drained.CompareAndSwap(false, c.Kind == provisioning.DrainNode)
			return c.Outcome
		}})
		owns, lose := context.WithCancel(t.Context())
		defer lose()
		config := provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: fake}, Context: owns,
			Shape:   provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
			Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"w": nil}}
		_, err := provisioning.NewController(config)
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)

		tenant := new(busyTenant)
		config.Tenants["w"] = tenant
		c, err := provisioning.NewController(config)
		require.NoError(t, err)
		go c.Run(t.Context())
		require.NoError(t, c.WaitConverged(t.Context(), 0))
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups = nil }))
		time.Sleep(time.Minute)
		require.False(t, drained.Load())
		require.Equal(t, 1, fake.LiveTotal())
		tenant.idle.Store(true)
		require.NoError(t, c.WaitConverged(t.Context(), 0))
		require.True(t, drained.Load())

		require.True(t, tenant.serves.Load())
		lose()
		synctest.Wait()
		require.False(t, tenant.serves.Load())
	})
}

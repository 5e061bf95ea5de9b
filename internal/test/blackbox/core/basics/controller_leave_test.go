package basics_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestRetire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const boot = 90 * time.Second
		ctx, provider, store := t.Context(), fakebackend.New(fakebackend.Config{JoinAfter: boot}), new(fakebackend.Store)
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: fakebackend.Drainer{Backend: provider}, Store: store, Retry: provisioning.RetryPolicy{MaxRestartDelay: time.Hour},
			Shape: provisioning.ClusterShape{RunID: "jobs", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
		})
		require.NoError(t, err)
		go provider.Run(ctx)
		go c.Run(ctx)
		require.NoError(t, c.WaitConverged(ctx, 0))

		for range 15 {
			key, began := c.Billed()[0].Key, time.Now()
			require.NoError(t, c.Retire(ctx, key, "used"))
			require.NoError(t, c.WaitReady(ctx, "w-0"))
			require.InDelta(t, boot, time.Since(began), float64(5*time.Second), "it is no failure, so the next machine does not wait")
			require.NoError(t, c.Retire(ctx, key, "used"), "the attempt is over")
		}
		require.Equal(t, 16, provider.Created("w-0"))

		key := c.Billed()[0].Key
		require.ErrorIs(t, c.Retire(ctx, provisioning.ExternalKey{Run: "other", Node: key.Node, Attempt: key.Attempt}, ""), provisioning.ErrUnknownSlot)

		store.Fail(errors.New("the disk is full"))
		short, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		require.ErrorIs(t, c.Retire(short, key, "used"), context.DeadlineExceeded, "it is not stored")
		e, _ := c.Explain("w-0")
		require.Equal(t, "it was retired: used", e.DeleteReason)
		store.Fail(nil)
		require.NoError(t, c.Retire(ctx, key, "used"))

		_, err = c.Close(ctx)
		require.NoError(t, err)
		require.ErrorIs(t, c.Retire(ctx, key, ""), provisioning.ErrControllerClosed)
	})
}

package fakebackend

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestACancelableCallEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{})
		go b.Run(t.Context())
		script, err := ParseOutcome("cancelable=40s*2")
		require.NoError(t, err)
		b.Script("w-0", provisioning.CreateLease, script...)
		create := func(patience time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			_, err := b.CreateLease(ctx, provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}})
			return err
		}
		began := time.Now()
		require.ErrorIs(t, create(time.Second), context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(began))
		time.Sleep(time.Minute)
		require.Zero(t, b.LiveTotal())

		require.NoError(t, create(time.Minute))
		require.Equal(t, 1, b.LiveTotal())
		require.Equal(t, 1, b.Canceled())
	})
}

package fakebackend_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/supervise/fakecloud"
)

func TestAQuietBackendKeepsToItsTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, start := fakebackend.New(fakebackend.Config{}), time.Now()
		calls := make(chan time.Duration, 10)
		note := func() { calls <- time.Since(start) }
		ctx, stop := context.WithCancel(t.Context())
		go fakecloud.Tick(ctx, b, note)

		key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
		for i, change := range []func(){
			func() { b.Add(key) },
			func() { b.Kill(key.Node) },
			func() { b.Remove(key.Node) },
			func() { b.At(time.Now(), note) },
		} {
			lastTick := time.Duration(i+1) * time.Hour
			time.Sleep(time.Until(start.Add(lastTick + time.Second/2)))
			require.Equal(t, lastTick, b.Now().Sub(start))
			require.Empty(t, calls)
			change()
			require.Equal(t, lastTick+time.Second, <-calls)
		}

		time.Sleep(time.Minute)
		stoppedAt := b.Now()
		stop()
		time.Sleep(time.Minute)
		require.Equal(t, stoppedAt, b.Now())
	})
}

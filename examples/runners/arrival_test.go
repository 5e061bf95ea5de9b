package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheQueueKeepsItsOrderAndAgeThroughADeploy(t *testing.T) {
	one := withPool
	one.Max = 1
	inBubble(t, one, func(t *testing.T, b *bubble) {
		b.call("PUT", "/runs")
		arrivedAt := time.Now()
		for _, job := range []string{"/m", "/z", "/a"} {
			b.call("PUT", job)
		}
		time.Sleep(time.Minute)
		b.deploy(one)
		stats := b.queues["ci"].Stats()
		require.Equal(t, 3, stats.Waiting)
		require.WithinDuration(t, arrivedAt, stats.WaitingSince, 0)
		require.Equal(t, "m", stats.OldestJob)
	})
}

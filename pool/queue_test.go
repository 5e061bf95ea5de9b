package pool

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestJobsWaitInTheOrderOfTheirArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := New(Config{Group: "w", Max: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		now, giveUp := time.Now(), make(map[string]context.CancelFunc)
		for _, call := range []struct {
			job string
			at  time.Time
		}{
			{"future", now.Add(time.Hour)}, {"zero", time.Time{}}, {"minute", now.Add(-time.Minute)},
			{"hour", now.Add(-time.Hour)}, {"same minute", now.Add(-time.Minute)},
		} {
			var ctx context.Context
			ctx, giveUp[call.job] = context.WithCancel(t.Context())
			go jobs.AcquireSince(ctx, call.job, call.at)
			synctest.Wait()
		}
		var order []string
		var ages []time.Duration
		for s := jobs.Stats(); s.Waiting > 0; s = jobs.Stats() {
			order, ages = append(order, s.OldestJob), append(ages, s.QueueAge)
			giveUp[s.OldestJob]()
			synctest.Wait()
		}
		require.Equal(t, []string{"hour", "minute", "same minute", "future", "zero"}, order)
		require.Equal(t, []time.Duration{time.Hour, time.Minute, time.Minute, 0, 0}, ages)
	})
}

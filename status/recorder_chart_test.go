package status

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/pool"
)

// The queue is recorded while no page is open, although a full pool changes no slot.
func TestQueueIsInTheChart(t *testing.T) {
	withPool(t, pool.Config{Max: 1}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		claim := acquire(t, jobs, "runs")
		for _, name := range []string{"a", "b", "c"} {
			go jobs.Acquire(t.Context(), name)
			elapse(time.Minute)
		}
		require.NoError(t, claim.Done(t.Context()))
		elapse(time.Minute)
		var lengths []int64
		for _, p := range get[chart](f, "/status.json").Queue {
			lengths = append(lengths, p[1])
		}
		require.Equal(t, []int64{0, 1, 2, 3, 2}, lengths)
	})
	withFleet(t, func(t *testing.T, f *fleet) { require.Empty(t, get[chart](f, "/status.json").Queue) })
}

func TestUnknownQueueIsNotEmpty(t *testing.T) {
	var c chart
	c.addQueue(time.UnixMilli(1), []pool.Stats{{Serving: true, Waiting: 3}, {Serving: true, Waiting: 4}})
	c.addQueue(time.UnixMilli(2), []pool.Stats{{}, {}})
	c.addQueue(time.UnixMilli(3), nil) // a reload has removed both groups
	require.Equal(t, []queuePoint{{1, 7}, {3, 0}}, c.Queue)
}

func TestChartOfABusyDayKeepsEveryHourAndThePeak(t *testing.T) {
	var c chart
	for i := range 24 * 360 {
		at, waiting := time.Unix(int64(10*i), 0), i%7
		if i == 1001 {
			waiting = 500
		}
		c.add(at, counts{int64(i)})
		c.addQueue(at, []pool.Stats{{Serving: true, Waiting: waiting}})
	}
	require.Len(t, c.Queue, maxPoints)
	require.True(t, slices.ContainsFunc(c.Queue, func(p queuePoint) bool { return p[1] == 500 }))
	for i := 1; i < maxPoints; i++ {
		require.LessOrEqual(t, c.History[i][0]-c.History[i-1][0], (10 * time.Minute).Milliseconds())
		require.LessOrEqual(t, c.Queue[i][0]-c.Queue[i-1][0], (10 * time.Minute).Milliseconds())
	}
}

package pool_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	. "github.com/swactor/provisioning/pool"
)

func TestResizeRefusesABadSize(t *testing.T) {
	jobs, err := New(Config{Group: "w", Max: 3, Warm: 1, MaxJobTime: time.Hour})
	require.NoError(t, err)
	for _, size := range []Size{{}, {Max: -1}, {Max: 2, Warm: 3}, {Max: 2, Warm: -1}, {Max: p.DefaultMaxNodes + 1}} {
		require.ErrorIs(t, jobs.Resize(size), p.ErrInvalidConfig, size)
	}
	require.Equal(t, Stats{Group: "w", Max: 3, Warm: 1}, jobs.Stats())
}

func TestResizeServesTheQueueAndEndsNoJob(t *testing.T) {
	play(t, Config{Max: 2}, func(t *testing.T, w *world) {
		s := w.start()
		ended := make(chan []outcome)
		go func() { ended <- w.stream(5, 0, task{patience: 15 * time.Minute, takes: time.Hour}) }()
		time.Sleep(10 * time.Minute)
		require.Equal(t, 3, s.Pool.Stats().Waiting)
		require.NoError(t, s.Pool.Resize(Size{Max: 8, Warm: 2}))
		time.Sleep(2 * time.Minute)
		require.Len(t, w.living(), 7)
		require.NoError(t, s.Pool.Resize(Size{Max: 1, Warm: 1}))
		time.Sleep(time.Second)
		require.Len(t, w.living(), 5, "the idle machines go at once")
		require.Equal(t, 5, count(<-ended, served))
		time.Sleep(2 * time.Minute)
		require.Len(t, w.living(), 1)
	})
}

// A higher Max moves the surge, whose slots may have stand-ins.
func TestResizeDuringARollout(t *testing.T) {
	verify.Slow(t)
	for _, keep := range []bool{false, true} {
		for _, after := range []time.Duration{time.Minute, 2 * time.Minute, 10 * time.Minute} {
			play(t, Config{Max: 3, Warm: 3}, func(t *testing.T, w *world) {
				w.Group.Capacity.KeepStandIns = keep
				s := w.start()
				time.Sleep(time.Hour)
				w.image("v2")
				time.Sleep(after)
				long := w.claims(2)
				require.NoError(t, s.Pool.Resize(Size{Max: 6, Warm: 6}))
				time.Sleep(time.Hour)
				require.Zero(t, count(long, func(c *Claim) bool { return c.Renew() != nil }))
				for _, c := range long {
					require.NoError(t, c.Done(t.Context()))
				}
				time.Sleep(time.Hour)
				require.Len(t, w.living(), 6, "KeepStandIns %v, after %v", keep, after)
				for _, c := range w.claims(6) {
					require.Equal(t, "v2", w.host(c.Key).Image)
				}
			})
		}
	}
}

func TestAHigherWarmWakesAQuietPool(t *testing.T) {
	story(t, Config{Max: 5, Warm: 1, ZeroAfter: time.Hour}, func(t *testing.T, w *world, s *process) {
		time.Sleep(2 * time.Hour)
		require.Empty(t, w.living())
		for range 59 {
			require.NoError(t, s.Pool.Resize(Size{Max: 5, Warm: 3}))
			time.Sleep(time.Minute)
			require.Len(t, w.living(), 3)
		}
		time.Sleep(2 * time.Minute)
		require.Empty(t, w.living(), "the same size again is no sign of life")
	})
}

func TestAHigherWarmOutlastsARestart(t *testing.T) {
	story(t, Config{Max: 5, Warm: 1, ZeroAfter: time.Hour}, func(t *testing.T, w *world, s *process) {
		time.Sleep(2 * time.Hour)
		require.NoError(t, s.Pool.Resize(Size{Max: 5, Warm: 3}))
		time.Sleep(10 * time.Minute)
		w.Pool.Warm = 3
		w.start()
		time.Sleep(45 * time.Minute)
		require.Len(t, w.living(), 3)
		time.Sleep(10 * time.Minute)
		require.Empty(t, w.living())
	})
}

// The jobs that waited have not asked again yet, so only the machines above Max may go (P5).
func TestALowerMaxAtTheStartSparesTheOtherMachines(t *testing.T) {
	story(t, Config{Max: 4, Warm: 4}, func(t *testing.T, w *world, _ *process) {
		time.Sleep(time.Hour)
		w.Pool.Max, w.Pool.Warm = 3, 0
		w.start()
		time.Sleep(50 * time.Second)
		require.Len(t, w.living(), 3)
	})
}

func TestAFullQueueRefusesNewJobs(t *testing.T) {
	story(t, Config{Max: 5, Warm: 5, MaxWaiting: 2}, func(t *testing.T, w *world, s *process) {
		time.Sleep(5 * time.Minute)
		w.enqueue(6)
		time.Sleep(time.Second)
		require.Equal(t, 5, s.Pool.Stats().Claims, "jobs that find a free place do not count")
		ctx, cancel := context.WithCancel(t.Context())
		go s.Pool.Acquire(ctx, "last")
		synctest.Wait()
		_, err := s.Pool.Acquire(t.Context(), "one too many")
		require.Equal(t, ErrQueueFull, err)

		_, err = s.Pool.Acquire(t.Context(), claimed(t, s)[0])
		require.NoError(t, err, "a job with a claim")
		_, err = s.Pool.Acquire(within(t, time.Second), "last")
		require.ErrorIs(t, err, context.DeadlineExceeded, "a job that waits already")
		cancel()
		synctest.Wait()
		_, err = s.Pool.Acquire(within(t, time.Second), "one too many")
		require.ErrorIs(t, err, context.DeadlineExceeded, "a job has left the queue")
	})
}

// An update copies the shape and wakes every pool, so the cost may grow with the number of pools,
// but not with its square. The test counts allocated bytes, so no other may run beside it.
func TestAPoolReadsOnlyItsOwnGroup(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		each Config
		work func(*testing.T, *Pool)
	}{
		"idle pools": {Config{Max: 10, Warm: 10}, func(t *testing.T, jobs *Pool) {
			require.Equal(t, 10, jobs.Stats().Idle)
			time.Sleep(3 * time.Minute)
		}},
		"jobs in one pool": {singleUse(50), func(t *testing.T, jobs *Pool) {
			for job := range 10 {
				claim, err := jobs.Acquire(t.Context(), fmt.Sprint(job))
				require.NoError(t, err)
				require.NoError(t, claim.Done(t.Context()))
				time.Sleep(time.Second)
			}
		}},
	} {
		allocated := func(pools int) float64 {
			var before, after runtime.MemStats
			synctest.Test(t, func(t *testing.T) {
				last := startPools(t, pools, c.each)
				runtime.ReadMemStats(&before)
				c.work(t, last)
				synctest.Wait()
				runtime.ReadMemStats(&after)
			})
			return float64(after.TotalAlloc - before.TotalAlloc)
		}
		growth := allocated(100) / allocated(10)
		t.Logf("%s: 100 pools cost %.1f times as much as 10", name, growth)
		assert.LessOrEqual(t, growth, 15.0, name)
	}
}

// startPools runs one controller with n pools, and returns the last.
func startPools(t *testing.T, n int, each Config) (last *Pool) {
	config := p.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: new(fakebackend.Store), Shape: p.ClusterShape{RunID: "r"}}
	for i := range n {
		each.Group, each.MaxJobTime = p.NodeGroupID(fmt.Sprint("g", i)), time.Hour
		var err error
		last, err = New(each)
		require.NoError(t, err)
		config = last.Configure(config)
		config.Shape.Groups = append(config.Shape.Groups, p.NodeGroupSpec{GroupID: each.Group})
	}
	c, err := p.NewController(config)
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { c.Run(t.Context()) })
	t.Cleanup(func() { running.Wait(); c.Close(context.Background()) })
	time.Sleep(65 * time.Second)
	return last
}

// The machines above a lower Max drain for hours. The others still go one at a time.
func TestARolloutKeepsItsBudgetAfterMaxWasLowered(t *testing.T) {
	play(t, Config{Max: 8}, func(t *testing.T, w *world) {
		s := w.start()
		long := w.claims(8)
		time.Sleep(time.Hour)
		require.NoError(t, s.Pool.Resize(Size{Max: 4}))
		time.Sleep(time.Minute)
		require.Equal(t, 4, count(long, isLeaving))
		w.image("v2")
		time.Sleep(100 * time.Second)
		assert.Equal(t, 5, count(long, isLeaving), "one new machine has booted")
	})
}

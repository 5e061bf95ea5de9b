// This file tests BilledPer.

package pool_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	. "github.com/swactor/provisioning/pool"
)

func hourly(most int) Config { return Config{Max: most, BilledPer: time.Hour} }

// lifeOfOnlyMachine waits until the machine is gone, and returns for how long it was billed.
func (w *world) lifeOfOnlyMachine() time.Duration {
	time.Sleep(4 * time.Hour)
	require.Equal(w.t, 1, w.rented())
	require.Empty(w.t, w.living())
	return w.bill(0)
}

func TestP9_ASpareMachineGoesAtTheEndOfItsPeriod(t *testing.T) {
	for _, c := range []struct {
		name          string
		job, idleTime time.Duration
		hours         float64
	}{
		{"a short job", time.Minute, 0, 1},
		{"a job that ends in the last two minutes", 57*time.Minute + 30*time.Second, 0, 1},
		{"a job that ends too late for a destroy", 58*time.Minute + 23*time.Second, 0, 2},
		{"a job in the third hour", 130 * time.Minute, 0, 3},
		{"IdleTime still holds", 50 * time.Minute, 20 * time.Minute, 2},
	} {
		story(t, Config{Max: 1, BilledPer: time.Hour, IdleTime: c.idleTime}, func(t *testing.T, w *world, _ *process) {
			w.job("a", c.job, plain)
			assert.InDelta(t, 60*c.hours-1, w.lifeOfOnlyMachine().Minutes(), 1, c.name)
		})
	}
}

func TestP9_ARestartMovesNoPeriod(t *testing.T) {
	for down, hours := range map[time.Duration]float64{time.Second: 1, 25 * time.Minute: 1, 100 * time.Minute: 2} {
		story(t, hourly(1), func(t *testing.T, w *world, s *process) {
			w.job("a", 5*time.Minute, plain)
			s.Kill()
			time.Sleep(down)
			w.start()
			assert.InDelta(t, 60*hours-1, w.lifeOfOnlyMachine().Minutes(), 1, down)
		})
	}
}

func TestP9_ABurstGoesInTimeBehindARateLimit(t *testing.T) {
	story(t, hourly(64), func(t *testing.T, w *world, _ *process) {
		w.stream(64, 0, task{patience: time.Hour, takes: 10 * time.Minute})
		limit := new(rateLimit)
		w.Do(func() { w.limit = limit })
		time.Sleep(3 * time.Hour)
		w.Do(func() { require.Positive(t, limit.refused) })
		require.Empty(t, w.living())
		assert.Equal(t, 64*time.Hour, w.bill(time.Hour))
	})
}

func TestP9_APaidMachineTakesJobs(t *testing.T) {
	story(t, hourly(5), func(t *testing.T, w *world, _ *process) {
		assert.False(t, w.run(task{patience: 30 * time.Second}).served, "it gives up while its machine boots")
		time.Sleep(15 * time.Minute)
		assert.Equal(t, 3, count(w.stream(3, 15*time.Minute, task{patience: time.Second, takes: time.Minute}), served))
		assert.InDelta(t, 59, w.lifeOfOnlyMachine().Minutes(), 1)
	})
}

func TestP9_OnlySpareMachinesStay(t *testing.T) {
	for name, end := range map[string]func(*world, *process, *Claim) error{
		"used up":   func(w *world, s *process, _ *Claim) error { return w.acquire("b").Done(s.Context) },
		"discarded": func(_ *world, s *process, c *Claim) error { return c.Discard(s.Context) },
		"expired":   func(*world, *process, *Claim) error { time.Sleep(10 * time.Minute); return nil },
		"silent": func(w *world, _ *process, c *Claim) error {
			w.silence(c.Key)
			time.Sleep(time.Minute)
			defer time.Sleep(15 * time.Minute)
			return c.Done(w.t.Context())
		},
		"retired": func(_ *world, s *process, c *Claim) error { return s.Controller.Retire(s.Context, c.Key, "test") },
		"teardown": func(_ *world, s *process, c *Claim) error {
			go c.Done(s.Context)
			return s.Controller.Teardown(s.Context)
		},
	} {
		play(t, Config{Max: 1, BilledPer: time.Hour, MaxUses: 2, JobsPerMachine: 2, MaxJobTime: 5 * time.Minute}, func(t *testing.T, w *world) {
			s := w.start()
			c := w.acquire("a")
			require.NoError(t, end(w, s, c), name)
			require.NoError(t, c.Done(t.Context()), name)
			time.Sleep(2 * time.Minute)
			assert.NotContains(t, w.living(), c.Key, name)
		})
	}
}

func TestP9_MaxComesBeforeThePeriod(t *testing.T) {
	story(t, hourly(3), func(t *testing.T, w *world, s *process) {
		w.stream(3, 0, task{patience: time.Hour, takes: time.Minute})
		require.NoError(t, s.Pool.Resize(Size{Max: 1}))
		time.Sleep(time.Second)
		assert.Len(t, w.living(), 1)
	})
}

func TestP9_ASlotWithoutAMachineHasNoPeriod(t *testing.T) {
	story(t, hourly(1), func(t *testing.T, w *world, _ *process) {
		w.image("bad")
		w.run(task{patience: time.Minute})
		time.Sleep(time.Hour)
		assert.Equal(t, 1, w.rented())
	})
}

func TestP9_AQuietPoolGoesToZeroOnePeriodLater(t *testing.T) {
	story(t, Config{Max: 5, Warm: 2, ZeroAfter: 90 * time.Minute, BilledPer: time.Hour}, func(t *testing.T, w *world, _ *process) {
		time.Sleep(2 * time.Hour)
		require.Empty(t, w.living())
		assert.Equal(t, 4*time.Hour, w.bill(time.Hour))
	})
}

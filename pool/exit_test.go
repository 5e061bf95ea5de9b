// This file tests agents that exit after their last job.

package pool_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	. "github.com/swactor/provisioning/pool"
)

// https://github.com/actions/actions-runner-controller/issues/4136
func TestAgentsThatFinishHaltNoRollout(t *testing.T) {
	play(t, Config{Max: 20, Warm: 2, MaxUses: 1}, func(t *testing.T, w *world) {
		w.start()
		time.Sleep(time.Hour)
		w.image("v2")
		jobs := w.stream(40, time.Minute, task{patience: time.Hour, takes: 4 * time.Minute, last: w.exits("0")})
		assert.Zero(t, w.saw(p.EventRolloutHalted))
		assert.Equal(t, 20, count(jobs[20:], func(o outcome) bool { return o.on.Image == "v2" }))
	})
}

func TestAgentsThatFinishCostNothing(t *testing.T) {
	play(t, singleUse(5), func(t *testing.T, w *world) {
		w.Group.Capacity.Alternatives = spotOrOnDemand
		w.start()
		began := time.Now()
		jobs := w.stream(100, 0, task{patience: 24 * time.Hour, takes: 4 * time.Minute, last: w.exits("0")})
		assert.Less(t, time.Since(began), 2*time.Hour)
		assert.Equal(t, 100, count(jobs, func(o outcome) bool { return o.on.Interruptible }), "on spot")
		time.Sleep(time.Hour)
		assert.Equal(t, 100, w.rented())
		assert.Zero(t, w.saw(p.EventAttemptFailed))
	})
}

// The agents that finish while the service is down all report that in its first seconds.
func TestAgentsThatFinishAroundARestartRentNothing(t *testing.T) {
	play(t, singleUse(10), func(t *testing.T, w *world) {
		w.start()
		claims := w.claims(5)
		w.start()
		time.Sleep(5 * time.Second)
		for _, c := range claims {
			w.Exit(c.Key, "0")
		}
		time.Sleep(time.Hour)
		assert.Equal(t, 5, w.rented())
	})
}

func TestTheResultOfAFinishedAgentHasAMinuteToArrive(t *testing.T) {
	for _, restart := range []string{"before the exit", "after the exit"} {
		play(t, singleUse(1), func(t *testing.T, w *world) {
			w.start()
			key := w.acquire("a").Key
			if restart == "before the exit" {
				w.start()
			}
			time.Sleep(time.Minute + time.Second)
			w.Exit(key, "0")
			time.Sleep(30 * time.Second)
			require.Empty(t, w.living())
			if restart == "after the exit" {
				w.start()
			}
			c := w.acquire("a")
			time.Sleep(25 * time.Second)
			assert.NoError(t, c.Renew(), restart)
			time.Sleep(40 * time.Second)
			assert.Equal(t, ErrLost, context.Cause(c.Context()), "no result has come")
			assert.Zero(t, w.saw(p.EventAttemptFailed))
			assert.Equal(t, 1, w.rented())
		})
	}
}

func TestAnAgentMayFinishWhileItsMachineDrains(t *testing.T) {
	play(t, singleUse(2), func(t *testing.T, w *world) {
		s := w.start()
		c := w.acquire("a")
		require.NoError(t, s.Controller.Retire(t.Context(), c.Key, "test"))
		time.Sleep(time.Minute + time.Second)
		require.True(t, isLeaving(c))
		w.Exit(c.Key, "0")
		time.Sleep(55 * time.Second)
		require.Empty(t, w.living())
		assert.NoError(t, c.Renew())
	})
}

func TestALostMachineOfOneJobIsReportedAtOnce(t *testing.T) {
	play(t, singleUse(1), func(t *testing.T, w *world) {
		s := w.start()
		c := w.acquire("a")
		w.Take(c.Key)
		s.Controller.Lost(c.Key.Token(), "test")
		time.Sleep(time.Second)
		assert.Equal(t, ErrLost, c.Renew())
	})
}

// Earlier releases announced no end, and a crash can store a claim without the announcement.
func TestAResumedClaimAnnouncesItsEnd(t *testing.T) {
	play(t, Config{Max: 1}, func(t *testing.T, w *world) {
		w.start()
		key := w.acquire("a").Key
		w.Pool.MaxUses = 1
		w.start()
		time.Sleep(time.Minute)
		w.exits("0")(key)
		assert.NoError(t, w.acquire("a").Renew())
		assert.Zero(t, w.saw(p.EventAttemptFailed))
	})
}

func TestAnExitWithAnErrorCounts(t *testing.T) {
	play(t, singleUse(5), func(t *testing.T, w *world) {
		w.Group.Capacity.Alternatives = spotOrOnDemand
		w.start()
		w.prove()
		w.image("v2")
		w.stream(3, 20*time.Minute, task{patience: time.Hour, takes: time.Minute, last: w.exits("1")})
		assert.Equal(t, 1, w.saw(p.EventRolloutHalted))
		assert.Zero(t, w.saw(p.EventAlternativeClosed))
	})
}

// Start scripts exit with 0 after errors, too.
func TestAnExitBeforeAnyJobCounts(t *testing.T) {
	play(t, Config{Max: 5, Warm: 1, MaxUses: 1}, func(t *testing.T, w *world) {
		w.start()
		time.Sleep(time.Hour)
		w.image("v2")
		for range 60 {
			time.Sleep(time.Minute)
			for _, key := range w.living() {
				if h := w.host(key); h.Image == "v2" && time.Since(h.RentedAt) > 2*time.Minute {
					w.Exit(key, "0")
				}
			}
		}
		assert.Equal(t, 1, w.saw(p.EventRolloutHalted))
	})
}

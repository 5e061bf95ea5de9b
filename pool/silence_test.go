// This file tests a pool whose machines fall silent, or whose cluster is paused.

package pool_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	. "github.com/swactor/provisioning/pool"
)

func TestWarmMachinesStayForTheirTolerance(t *testing.T) {
	play(t, Config{Max: 50, Warm: 10}, func(t *testing.T, w *world) {
		w.start()
		time.Sleep(time.Hour)
		warm := w.living()
		require.Len(t, warm, 10)
		w.Isolated.Store(true)
		time.Sleep(7 * time.Minute)
		require.Equal(t, 10, w.status().Suspected)
		assert.Subset(t, w.living(), warm)
		w.Isolated.Store(false)
		time.Sleep(time.Hour)
		assert.Len(t, w.living(), 10)
	})
}

func TestASilentMachineWithoutAJobGoes(t *testing.T) {
	for _, surge := range []p.Share{0, 1} {
		play(t, Config{Max: 1}, func(t *testing.T, w *world) {
			w.Group.Rollout = p.Rollout{Surge: surge, MaxUnavailable: 1 - surge}
			w.start()
			w.run(task{patience: time.Hour, takes: time.Hour, last: func(key p.ExternalKey) {
				w.silence(key)
				time.Sleep(time.Minute)
			}})
			assert.True(t, w.run(task{patience: 20 * time.Minute, takes: time.Minute}).served)
			assert.Equal(t, 2, w.rented())
			time.Sleep(30 * time.Minute)
			assert.Empty(t, w.living())
		})
	}
}

// All machines are silent, so the brake lets none leave. But the stand-in has no job to protect.
func TestASilentStandInWithoutAJobGoes(t *testing.T) {
	play(t, Config{Max: 3}, func(t *testing.T, w *world) {
		s := w.start()
		long := w.claims(3)
		require.NoError(t, s.Controller.Retire(t.Context(), long[0].Key, "test"))
		time.Sleep(time.Hour)
		n, _ := s.Controller.Driver().Node("w-3")
		require.True(t, n.Record.Ready)
		w.Isolated.Store(true)
		time.Sleep(18 * time.Minute)
		assert.NotContains(t, w.living(), p.ExternalKey{Run: "r", Node: "w-3", Attempt: n.Attempt})
		assert.Zero(t, count(long, func(c *Claim) bool { return c.Renew() != nil }))
	})
}

// The agent works on a job whose claim is over. It misses some calls of its drain, and then answers again.
func TestADrainThatAnswersAgainIsNotSilent(t *testing.T) {
	play(t, Config{Max: 1}, func(t *testing.T, w *world) {
		w.start()
		c := w.acquire("a")
		w.Cloud.Script(c.Key.Node, p.DrainNode, slices.Repeat([]fakebackend.Outcome{fakebackend.Busy()}, 10_000)...)
		require.NoError(t, c.Discard(t.Context()))
		for range 5 {
			time.Sleep(10 * time.Minute)
			w.Isolated.Store(true)
			time.Sleep(3 * time.Minute)
			w.Isolated.Store(false)
		}
		n, _ := w.Controller().Driver().Node(c.Key.Node)
		require.Positive(t, n.Retry.CleanupFailures)
		require.Len(t, w.living(), 1)
		w.silence(c.Key)
		time.Sleep(8 * time.Minute)
		assert.Empty(t, w.living())
	})
}

func TestACutEndsNoJob(t *testing.T) {
	play(t, Config{Max: 4, Warm: 2}, func(t *testing.T, w *world) {
		w.start()
		c := w.acquire("long")
		time.Sleep(time.Hour)
		w.Isolated.Store(true)
		time.Sleep(3 * time.Hour)
		require.True(t, isLeaving(c) || w.status().Suspected > 0)
		w.Isolated.Store(false)
		time.Sleep(90 * time.Minute)
		assert.NoError(t, c.Renew())
	})
}

func TestAPauseKeepsSilentMachines(t *testing.T) {
	play(t, Config{Max: 4, Warm: 2}, func(t *testing.T, w *world) {
		s := w.start()
		time.Sleep(time.Hour)
		require.NoError(t, s.Controller.PauseAll(t.Context()))
		w.Isolated.Store(true)
		time.Sleep(3 * time.Hour)
		assert.Equal(t, 2, w.status().Suspected)
		assert.Len(t, w.living(), 2)
	})
}

func TestIdleMachinesServeDuringPauseAll(t *testing.T) {
	play(t, Config{Max: 50}, func(t *testing.T, w *world) {
		s := w.start()
		for _, c := range w.claims(4) {
			require.NoError(t, c.Done(t.Context()))
		}
		require.NoError(t, s.Controller.PauseAll(t.Context()))
		time.Sleep(15 * time.Minute)
		require.Len(t, w.living(), 4)
		assert.Equal(t, 4, count(w.stream(4, 0, task{patience: time.Second, takes: time.Minute}), served))
	})
}

// The controller sees an outage when the tolerance of the first silent machine is over. That
// does not shorten the tolerance of the others.
func TestEachWarmMachineHasItsOwnTolerance(t *testing.T) {
	play(t, Config{Max: 4, Warm: 4}, func(t *testing.T, w *world) {
		w.start()
		time.Sleep(time.Hour)
		busy := w.acquire("a")
		warm := slices.DeleteFunc(w.living(), func(key p.ExternalKey) bool { return key == busy.Key })
		w.silence(busy.Key)
		time.Sleep(7 * time.Minute)
		w.Isolated.Store(true)
		time.Sleep(2 * time.Minute)
		w.enqueue(3) // so that the pool wants room
		time.Sleep(6 * time.Minute)
		require.Len(t, warm, 3)
		assert.Subset(t, w.living(), warm)
		time.Sleep(10 * time.Minute)
		assert.NotSubset(t, w.living(), warm)
	})
}

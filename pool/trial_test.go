// This file tests what a machine shows about its image when the pool gives it back.

package pool_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
	. "github.com/swactor/provisioning/pool"
)

// mortalAgents lets the agent of the nth machine with v2 die so long after it has come up, or never for 0. Only
// a check and its job notice that.
func (w *world) mortalAgents(lifetime func(nth int) time.Duration) {
	nth := 0
	w.OnUp = func(h *jobworld.Host) {
		if h.Image != "v2" {
			return
		}
		if nth++; lifetime(nth) > 0 {
			w.After(lifetime(nth), func() { h.Dead = true })
		}
	}
}

// attempt runs a job once, and reports whether its agent has died under it. Such a job discards its machine.
func (w *world) attempt(id string, takes time.Duration) (broken bool) {
	ctx := w.t.Context()
	c, err := w.Process().Pool.Acquire(ctx, id)
	if err != nil {
		return false // the test is over
	}
	h, end := w.host(c.Key), c.Done
	for until := time.Now().Add(takes); !broken && time.Now().Before(until) && jobworld.Sleep(ctx, 10*time.Second); {
		broken = jobworld.Read(w.World, func() bool { return h.Dead })
	}
	if broken {
		end = c.Discard
	}
	assert.True(w.t, end(ctx) == nil || ctx.Err() != nil)
	return broken
}

// More jobs wait than the pool has room for, so each machine is given back as soon as its job has ended.
func TestAnImageThatBreaksEveryJobIsHalted(t *testing.T) {
	for _, config := range []Config{{Max: 4}, singleUse(4)} {
		play(t, config, func(t *testing.T, w *world) {
			w.mortalAgents(func(int) time.Duration { return 5 * time.Minute })
			w.start()
			w.prove()
			broken := 0
			for i := range 6 {
				time.AfterFunc(time.Duration(i)*70*time.Second, func() {
					for n := 0; t.Context().Err() == nil; n++ {
						if w.attempt(fmt.Sprint(i, "/", n), 10*time.Minute) {
							w.Do(func() { broken++ })
						}
					}
				})
			}
			w.Run(15 * time.Minute)
			w.image("v2")
			w.Run(2 * time.Hour)
			require.Positive(t, w.status().Halted)
			assert.Contains(t, w.status().HaltReason, "its check failed")
			assert.Zero(t, w.saw(p.EventFallbackChanged))
			assert.InDelta(t, 5, broken, 2, "broken jobs")
		})
	}
}

// The pool rents one machine for each job. One in three has bad luck, and the others work for an hour.
func TestMachinesThatWorkMakeUpForBadLuck(t *testing.T) {
	play(t, Config{Max: 2}, func(t *testing.T, w *world) {
		w.mortalAgents(func(nth int) time.Duration { return map[int]time.Duration{1: 3 * time.Minute}[nth%3] })
		w.start()
		w.prove()
		w.Run(time.Hour)
		w.image("v2")
		for n := range 9 {
			w.attempt(fmt.Sprint(n), map[bool]time.Duration{true: time.Minute, false: time.Hour}[n%3 == 0])
			w.Run(30 * time.Minute)
		}
		require.GreaterOrEqual(t, len(slices.DeleteFunc(slices.Clone(w.Hosts), func(h *jobworld.Host) bool { return !h.Dead })), 3)
		assert.Zero(t, w.status().Halted)
		assert.Equal(t, 1, w.saw(p.EventFallbackChanged))
	})
}

// The first machine dies young, and its slot is given back. So the next one is no retry, which would take the failure off.
func TestOneLossDoesNotKeepAnImageOnTrial(t *testing.T) {
	play(t, Config{Max: 4, MaxJobTime: 3 * time.Hour}, func(t *testing.T, w *world) {
		w.mortalAgents(func(nth int) time.Duration { return map[int]time.Duration{1: 2 * time.Minute}[nth] })
		w.start()
		w.prove()
		w.Run(time.Hour)
		w.image("v2")
		w.attempt("short", 30*time.Second)
		w.Run(time.Hour)
		require.Equal(t, 1, w.saw(p.EventAttemptFailed))
		require.Empty(t, w.living())

		w.acquire("long")
		w.Run(25 * time.Minute)
		assert.Zero(t, w.saw(p.EventFallbackChanged), "before the machine has lasted")
		w.Run(10 * time.Minute)
		assert.Equal(t, 1, w.saw(p.EventFallbackChanged), "while it still works")
	})
}

// unasked is a backend whose checks never reach a machine.
type unasked struct{ jobworld.Backend }

func (unasked) CheckNode(context.Context, p.CheckNodeRequest) error {
	return p.NotStarted(errors.New("no route"))
}

func TestALastCheckWithoutAResultProvesNothing(t *testing.T) {
	play(t, singleUse(5), func(t *testing.T, w *world) {
		w.Wrap = func(b jobworld.Backend) jobworld.Backend { return unasked{b} }
		w.start()
		w.prove()
		w.image("v2")
		assert.Equal(t, 8, count(w.stream(8, 10*time.Minute, task{patience: time.Hour, takes: time.Minute}), served))
		assert.Zero(t, w.saw(p.EventFallbackChanged))
		assert.Zero(t, w.saw(p.EventRolloutHalted))
	})
}

// Every second boot fails. Its retry takes the failure off, but keeps it off only with a good last check.
func TestAMachineWithoutALastCheckGivesItsFailureBack(t *testing.T) {
	for _, checks := range []bool{true, false} {
		play(t, singleUse(1), func(t *testing.T, w *world) {
			if !checks {
				w.Wrap = func(b jobworld.Backend) jobworld.Backend { return unasked{b} }
			}
			w.start()
			w.prove()
			w.breakBoots("v2", func(boot int) bool { return boot%2 == 1 })
			w.image("v2")
			w.stream(4, 20*time.Minute, task{patience: time.Hour, takes: time.Minute})
			require.GreaterOrEqual(t, w.saw(p.EventAttemptFailed), 3)
			assert.Equal(t, !checks, w.status().Halted > 0, "checks: %v", checks)
		})
	}
}

// This file tests that hung agents give their places to waiting jobs.

package agents_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// hang lets the n oldest agents hang, and returns their machines.
func (w *world) hang(n int) []*jobworld.Host {
	hung := w.live()[:n]
	w.change(func() {
		for _, h := range hung {
			h.Hung = true
		}
	})
	return hung
}

// left returns how many of some machines still exist.
func (w *world) left(hosts []*jobworld.Host) int {
	return len(slices.DeleteFunc(w.live(), func(h *jobworld.Host) bool { return !slices.Contains(hosts, h) }))
}

// refuseCreates makes each create end with an outcome while refuses says so.
func (w *world) refuseCreates(outcome fakebackend.Outcome, refuses func() bool) {
	w.change(func() {
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == p.CreateLease && refuses() {
				return outcome
			}
			return c.Outcome
		}
	})
}

// steadyJobs submits a job of five minutes every two and a half, for three hours. It returns how long they waited in all.
func (w *world) steadyJobs() (waited time.Duration) {
	for range 72 {
		w.submit(1, 5*time.Minute)
		w.run(150 * time.Second)
	}
	require.Empty(w.t, w.System.Queue)
	for _, wait := range w.Waits {
		waited += wait
	}
	return waited
}

func TestHungAgentsGiveTheirPlacesToWaitingJobs(t *testing.T) {
	for name, c := range map[string]struct {
		max   int
		limit func(*world)
	}{
		"Max": {4, func(*world) {}},
		"cap": {20, func(w *world) {
			w.group.Capacity.Alternatives = []p.Alternative{{Name: "only", PricePerHour: 1}}
			w.setImage("v1")
			require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.MaxSpendPerHour = 4 }))
		}},
		"quota": {20, func(w *world) {
			w.refuseCreates(fakebackend.Quota(), func() bool { return w.Cloud.LiveTotal() >= 4 })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, agents.Config{Max: c.max, Warm: 4}, func(w *world) {
				c.limit(w)
				w.run(45 * time.Minute)
				w.hang(3)
				require.Less(w.t, w.steadyJobs(), time.Hour)
			})
		})
	}
}

// The list is in doubt, but the probes confirm that the machines have no jobs.
func TestAFullGroupOfHungAgentsYieldsOnTheWordOfTheProbe(t *testing.T) {
	inWorld(t, agents.Config{Max: 4, Warm: 4}, func(w *world) {
		w.useProbe()
		w.run(45 * time.Minute)
		w.hang(4)
		require.Less(w.t, w.steadyJobs(), time.Hour)
	})
}

func TestOnlyAsManyHungAgentsYieldAsTheJobsLack(t *testing.T) {
	inWorld(t, agents.Config{Max: 8, Warm: 8}, func(w *world) {
		w.run(45 * time.Minute)
		hung := w.hang(7)
		w.run(10 * time.Minute)
		require.Equal(w.t, 7, w.left(hung), "no job waits")
		w.submit(3, time.Hour)
		w.run(10 * time.Minute)
		require.Empty(w.t, w.System.Queue)
		require.Equal(w.t, 5, w.left(hung))
	})
}

func TestHungAgentsYieldOnlyAsSuccessorsComeOnline(t *testing.T) {
	inWorld(t, agents.Config{Max: 8, Warm: 8}, func(w *world) {
		w.run(45 * time.Minute)
		hung := w.hang(7)
		w.fail(errDown, "enroll")
		w.submit(8, 2*time.Hour)
		w.run(30 * time.Minute)
		require.Equal(w.t, 6, w.left(hung), "the first successor is not online")
		w.fail(nil)
		for len(w.System.Queue) == 7 {
			w.run(time.Second)
		}
		w.run(45 * time.Second)
		require.Equal(w.t, 4, w.left(hung), "one successor is online")
		w.run(5 * time.Minute)
		require.Empty(w.t, w.System.Queue)
	})
}

func TestNoHungAgentYieldsWhileCreatesAreRefused(t *testing.T) {
	inWorld(t, agents.Config{Max: 5, Warm: 4}, func(w *world) {
		w.run(45 * time.Minute)
		w.refuseCreates(fakebackend.OutOfCapacity(), func() bool { return true })
		hung := w.hang(3)
		w.submit(5, time.Hour)
		w.run(30 * time.Minute)
		require.Len(w.t, w.System.Queue, 4)
		require.Equal(w.t, 3, w.left(hung))
	})
}

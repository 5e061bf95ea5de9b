// This file tests that hung agents give their places to waiting jobs.

package agents_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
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

// capAt makes each machine cost 1, and sets the spending cap.
func (w *world) capAt(machines float64) {
	w.group.Capacity.Alternatives = []p.Alternative{{Name: "only", PricePerHour: 1}}
	w.setImage("v1")
	require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.MaxSpendPerHour = machines }))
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
	verify.Slow(t)
	for name, c := range map[string]struct {
		max   int
		limit func(*world)
	}{
		"Max": {4, func(*world) {}},
		"cap": {20, func(w *world) { w.capAt(4) }},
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
	verify.Slow(t)
	inWorld(t, agents.Config{Max: 4, Warm: 4}, func(w *world) {
		w.useProbe()
		w.run(45 * time.Minute)
		w.hang(4)
		require.Less(w.t, w.steadyJobs(), time.Hour)
	})
}

func TestOnlyAsManyHungAgentsYieldAsTheJobsLack(t *testing.T) {
	verify.Slow(t)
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
	verify.Slow(t)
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

// noQueue is the job system as a group sees it that gets no jobs.
type noQueue struct{ *jobworld.System }

func (s noQueue) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.System.Survey(ctx)
	survey.Waiting = 0
	return survey, err
}

// With all four hung, the list is in doubt, and the probes show that the machines have no jobs.
func TestHungAgentsYieldToTheJobsOfAnotherGroup(t *testing.T) {
	verify.Slow(t)
	for _, hung := range []int{3, 4} {
		inWorld(t, agents.Config{Max: 4}, func(w *world) {
			w.useProbe()
			var other *agents.Scaler
			w.OnProcess = func(s *jobworld.Process) {
				other = s.AddScaler(agents.Config{Group: "o", Max: 6, Warm: 4, System: noQueue{w.System}})
			}
			w.OnUp = func(h *jobworld.Host) { h.Unfit = h.Key.Node[0] == 'o' }
			w.restart()
			w.capAt(4)
			group := w.group
			group.GroupID = "o"
			require.NoError(w.t, other.SetGroup(w.t.Context(), w.Controller().Update, group))
			w.run(45 * time.Minute)
			w.hang(hung)
			w.submit(3, 4*time.Hour)
			require.Less(w.t, w.until(w.queueIsEmpty), 15*time.Minute, "%d agents hang", hung)
		})
	}
}

func TestWarmMachinesYieldToTheJobsOfAnotherGroupUnlessTheyAreKept(t *testing.T) {
	for _, keep := range []bool{false, true} {
		inWorld(t, agents.Config{Max: 4}, func(w *world) {
			var other *agents.Scaler
			w.OnProcess = func(s *jobworld.Process) {
				other = s.AddScaler(agents.Config{Group: "o", Max: 2, Warm: 2, KeepWarm: keep, System: noQueue{w.System}})
			}
			w.OnUp = func(h *jobworld.Host) { h.Unfit = h.Key.Node[0] == 'o' }
			w.restart()
			w.capAt(2)
			group := w.group
			group.GroupID = "o"
			require.NoError(w.t, other.SetGroup(w.t.Context(), w.Controller().Update, group))
			w.run(5 * time.Minute)
			warm := w.live()
			require.Len(w.t, warm, 2)
			w.submit(1, time.Hour)
			w.run(20 * time.Minute)
			require.Equal(w.t, keep, w.left(warm) == 2, "all warm machines are left")
			require.Equal(w.t, keep, w.stats().Reason == pool.WaitCap, "the job waits for the cap")
		})
	}
}

// The successor of the first hung machine gets no money, because a slot that was added for Warm has taken it.
func TestHungAgentsAreNotBilledForEverUnderATightCap(t *testing.T) {
	verify.Slow(t)
	for _, limit := range []float64{4, 5} {
		inWorld(t, agents.Config{Max: 10, Warm: 4}, func(w *world) {
			w.capAt(limit)
			w.run(45 * time.Minute)
			hung := w.hang(3)
			w.run(55 * time.Minute)
			require.Equal(w.t, 3, w.left(hung), "it may be an outage")
			w.run(30 * time.Minute)
			require.Zero(w.t, w.left(hung))
			require.Equal(w.t, 4, w.stats().Idle)
		})
	}
}

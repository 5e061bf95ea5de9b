// This file tests the rule of the breaker: what each kind of trouble costs, and how soon the jobs start after it.

package agents_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// failAgents lets each new agent exit at once, as when a download fails.
func (w *world) failAgents() { w.OnUp = func(h *jobworld.Host) { h.Image = "exits 1" } }

// poison queues jobs that end their agents after 30 seconds, and are then queued again.
func (w *world) poison(n int) {
	for range n {
		job := jobworld.NewJob("", 30*time.Second)
		job.Crashes = true
		w.Enqueue(job)
	}
}

// withEachQueue runs a test with each kind of job system.
func withEachQueue(t *testing.T, config agents.Config, test func(*world)) {
	for _, kind := range []string{"list", "single-use", "probe", "only a length"} {
		t.Run(kind, func(t *testing.T) {
			config.SingleUse = kind == "single-use"
			inWorld(t, config, func(w *world) {
				w.change(func() { w.System.Unlisted = kind == "probe" || kind == "only a length" })
				if kind == "probe" {
					w.useProbe()
				}
				test(w)
			})
		})
	}
}

// The outage may end at any moment of a pause.
func TestJobsStartSoonAfterAnOutageOfHalfAnHour(t *testing.T) {
	verify.Slow(t)
	for outage := 28 * time.Minute; outage <= 31*time.Minute; outage += time.Minute {
		inBothModes(t, agents.Config{Max: 10}, func(w *world) {
			w.proveV1()
			w.failAgents()
			w.submit(8, 10*time.Minute)
			w.run(outage)
			require.ErrorContains(w.t, w.stats().Err, "one at a time")
			w.OnUp = nil
			waited := w.until(w.queueIsEmpty)
			w.t.Logf("after %v, the last job waits for %v; %d rentals", outage, waited, len(w.Hosts))
			assert.LessOrEqual(w.t, waited, 6*time.Minute)
			assert.LessOrEqual(w.t, len(w.Hosts), 50)
		})
	}
}

func TestJobsStartSoonAfterABlockOfOverAnHour(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 10}, func(w *world) {
		unblock := w.block(8)
		w.run(65 * time.Minute)
		require.ErrorContains(w.t, w.stats().Err, "only for a try")
		unblock()
		waited := w.until(w.queueIsEmpty)
		w.t.Logf("the last job waits for %v; %d rentals", waited, len(w.Hosts))
		assert.LessOrEqual(w.t, waited, 8*time.Minute)
		assert.LessOrEqual(w.t, len(w.Hosts), 17)
	})
}

// The job runs its worker out of memory (https://github.com/OasisLMF/OasisPlatform/pull/975).
func TestAJobThatEndsEachAgentIsBraked(t *testing.T) {
	verify.Slow(t)
	for name, config := range map[string]agents.Config{"cold": {Max: 4}, "warm": {Max: 4, Warm: 1}} {
		t.Run(name, func(t *testing.T) {
			withEachQueue(t, config, func(w *world) {
				w.poison(1)
				w.run(15 * time.Minute)
				for range 345 {
					w.run(time.Minute)
					require.ErrorContains(w.t, w.stats().Err, "crash in their first job")
				}
				w.t.Logf("%d rentals in six hours", len(w.Hosts))
				assert.Greater(w.t, len(w.Waits), 20, "tries")
				assert.LessOrEqual(w.t, len(w.Hosts), 50)
			})
		})
	}
}

// laggingQueue reports the length of the queue three surveys late, as a metric does.
type laggingQueue struct {
	*jobworld.System
	lengths [3]int
	surveys int
}

func (s *laggingQueue) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.System.Survey(ctx)
	s.surveys++
	oldest := &s.lengths[s.surveys%len(s.lengths)]
	survey.Waiting, *oldest = *oldest, survey.Waiting
	return survey, err
}

func lagQueue(w *world) { w.Scaler.System = &laggingQueue{System: w.System} }

// The job seems to wait while it runs, and a machine for it would come just in time for its next run. After each crash
// it seems to be gone. Under a rollout or a maximum age, the breaker also has to keep the slots of the failed machines.
func TestAJobThatEndsEachAgentIsBrakedAlthoughTheQueueLags(t *testing.T) {
	for turns, begin := range map[string]func(*world){
		"no turns":      func(*world) {},
		"a maximum age": func(w *world) { w.group.Health.MaxAgeSeconds = 86400; w.setImage("v1") },
		"a rollout":     func(w *world) { w.setImage("v2") },
	} {
		for longJobs := range 2 {
			for _, maxRestartDelay := range []time.Duration{0, time.Hour} {
				t.Run(fmt.Sprintf("%s, %d long jobs, delay %v", turns, longJobs, maxRestartDelay), func(t *testing.T) {
					inBothModes(t, agents.Config{Max: 4}, func(w *world) {
						w.submit(longJobs, 3*time.Hour)
						w.run(30 * time.Minute)
						begin(w)
						w.poison(1)
						w.run(2 * time.Hour)
						w.t.Logf("%d rentals in two hours", len(w.Hosts))
						assert.ErrorContains(w.t, w.stats().Err, "crash in their first job")
						assert.LessOrEqual(w.t, len(w.Hosts), 30)
					}, addProbe, lagQueue, func(w *world) { w.Config.Retry.MaxRestartDelay = maxRestartDelay })
				})
			}
		}
	}
}

// If the slot of a crashed successor went, the smaller group would have the budget for the next turn.
func TestTheBrakeOnCrashesLetsOldMachinesWorkOn(t *testing.T) {
	verify.Slow(t)
	inWorld(t, agents.Config{Max: 6}, func(w *world) {
		w.group.Rollout = p.Rollout{MaxUnavailable: 1}
		w.setImage("v1")
		old := w.fill(5 * time.Minute)
		w.OnUp = func(h *jobworld.Host) { w.After(40*time.Second, func() { h.Exit("137") }) }
		w.group.Health.MaxAgeSeconds = 1800
		w.setImage("v1")
		w.run(5 * time.Hour)
		assert.True(w.t, slices.ContainsFunc(w.live(), func(h *jobworld.Host) bool { return slices.Contains(old, h) }), "no old machine is left")
		assert.LessOrEqual(w.t, len(w.Hosts), 75)
	})
}

func TestSeveralJobsThatEndTheirAgentsAreBraked(t *testing.T) {
	verify.Slow(t)
	withEachQueue(t, agents.Config{Max: 4}, func(w *world) {
		w.group.Capacity.Alternatives = []p.Alternative{{Name: "first"}, {Name: "second", Rank: 1, Shape: p.NodeShape{Zone: "b"}}}
		w.setImage("v1")
		w.poison(3)
		w.run(2 * time.Hour)
		w.t.Logf("%d rentals in two hours", len(w.Hosts))
		assert.Error(w.t, w.stats().Err)
		assert.LessOrEqual(w.t, len(w.Hosts), 3*30)
	})
}

func TestANewJobDoesNotWaitForOneThatEndsEachAgent(t *testing.T) {
	verify.Slow(t)
	withEachQueue(t, agents.Config{Max: 4}, func(w *world) {
		w.poison(1)
		w.run(2 * time.Hour)
		w.until(func() bool { return len(w.live()) == 0 })
		require.Error(w.t, w.stats().Err)
		w.submit(1, time.Minute)
		assert.Less(w.t, w.until(func() bool { return w.Done == 1 }), 3*time.Minute, "a boot and the job")
	})
}

func TestTheBrakeEndsWithTheJobThatEndsEachAgent(t *testing.T) {
	verify.Slow(t)
	for name, end := range map[string]func(*jobworld.System){
		"canceled": func(s *jobworld.System) { s.Queue = nil },
		"repaired": func(s *jobworld.System) { s.Queue[0].Crashes = false },
	} {
		t.Run(name, func(t *testing.T) {
			withEachQueue(t, agents.Config{Max: 4, Warm: 2}, func(w *world) {
				w.poison(1)
				w.run(time.Hour)
				w.until(func() bool { return len(w.live()) == 0 })
				require.Error(w.t, w.stats().Err)
				w.change(func() { end(w.System) })
				w.run(15 * time.Minute)
				assert.NoError(w.t, w.stats().Err)
				assert.Equal(w.t, 2, w.stats().Idle)
			})
		})
	}
}

// The workers leak memory. Under a full queue no survey sees one idle, so only the queue shows that jobs end.
func TestAgentsThatCrashAfterSomeJobsAreNotBraked(t *testing.T) {
	verify.Slow(t)
	for _, unlisted := range []bool{false, true} {
		t.Run(fmt.Sprint("unlisted: ", unlisted), func(t *testing.T) {
			inWorld(t, agents.Config{Max: 2}, func(w *world) {
				w.change(func() { w.System.Unlisted = unlisted })
				w.OnUp = func(h *jobworld.Host) { w.After(5*time.Minute, func() { h.Exit("137") }) }
				w.submit(200, time.Minute)
				for range 90 {
					w.run(time.Minute)
					require.NoError(w.t, w.stats().Err)
				}
				assert.Greater(w.t, len(w.Hosts), 20)
			})
		})
	}
}

func TestJobsThatFitNoMachineAreBraked(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		w.OnUp = func(h *jobworld.Host) { h.Unfit = true }
		w.submit(6, time.Hour)
		w.run(2 * time.Hour)
		w.t.Logf("%d rentals in two hours", len(w.Hosts))
		assert.LessOrEqual(w.t, len(w.Hosts), 50)
		assert.ErrorContains(w.t, w.stats().Err, "only for a try")

		w.OnUp = nil
		assert.Less(w.t, w.until(w.queueIsEmpty), 25*time.Minute, "the rest of a try, a pause and two boots")
	})
}

func TestEachDeployTriesAgainAtOnce(t *testing.T) {
	verify.Slow(t)
	for field, change := range map[string]func(*p.NodeGroupSpec){
		"provider":      func(g *p.NodeGroupSpec) { g.Provider = "other" },
		"role":          func(g *p.NodeGroupSpec) { g.Role = "other" },
		"instance type": func(g *p.NodeGroupSpec) { g.Shape.InstanceType = "large" },
		"join address":  func(g *p.NodeGroupSpec) { g.SwarmJoin.OrchSwactorAddr = "other" },
	} {
		t.Run(field, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 4}, func(w *world) {
				w.proveV1()
				w.failAgents()
				w.submit(3, time.Minute)
				w.run(2 * time.Hour)
				tries := len(w.Hosts)
				w.until(func() bool { return len(w.Hosts) > tries && len(w.live()) == 0 })
				w.OnUp = nil
				change(&w.group)
				w.setImage("v1")
				assert.Less(t, w.until(w.queueIsEmpty), 3*time.Minute)
			})
		})
	}
}

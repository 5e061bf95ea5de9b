package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

// An outage or a pause keeps machines whose agent has not connected. They are ready for longer
// than it takes to prove a spec, but a halt still has to bring back the image that works.
func TestAnAgentThatNeverConnectsProvesNoImage(t *testing.T) {
	verify.Slow(t)
	for name, trouble := range map[string]func(*world) (end func()){
		"outage": func(w *world) func() {
			w.fail(errDown)
			return func() { w.fail(nil) }
		},
		"outage and restart": func(w *world) func() {
			w.fail(errDown)
			return func() { w.restart(); w.run(20 * time.Minute); w.fail(nil) }
		},
		"pause": func(w *world) func() {
			require.NoError(w.t, w.Controller().Pause(w.t.Context()))
			return func() { require.NoError(w.t, w.Controller().Resume(w.t.Context())) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, agents.Config{Max: 2}, func(w *world) {
				w.submit(1, time.Minute)
				w.run(30 * time.Minute)
				w.requireEmpty()

				w.setImage("mute")
				w.submit(1, time.Minute)
				w.run(2 * time.Minute)
				end := trouble(w)
				w.run(time.Hour)
				require.Len(w.t, w.live(), 1)
				require.Equal(w.t, "mute", w.live()[0].Image)
				end()
				w.run(90 * time.Minute)
				require.Equal(w.t, 2, w.Done)
			})
		})
	}
}

func TestAnAgentThatConnectsProvesItsImage(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 1}, func(w *world) {
		w.run(5 * time.Minute)
		w.setImage("v2")
		w.run(time.Hour)
		w.setImage("mute")
		w.run(2 * time.Hour)
		require.Len(w.t, w.live(), 1)
		good := w.live()[0]
		w.change(func() { good.Exit("1") })
		w.run(30 * time.Minute)
		require.NotContains(w.t, w.live(), good)
		require.Equal(w.t, "v2", w.Hosts[len(w.Hosts)-1].Image)
		require.Equal(w.t, 1, w.stats().Idle)
	})
}

func TestAnAgentThatNeverConnectsGivesNoFirstFallback(t *testing.T) {
	inBothModes(t, agents.Config{Max: 2}, func(w *world) {
		w.setImage("mute")
		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		w.setImage("v2")
		w.run(2 * time.Hour)
		require.Equal(w.t, 1, w.Done)

		w.setImage("exits 1")
		w.submit(1, time.Minute)
		w.run(2 * time.Hour)
		require.Equal(w.t, 2, w.Done)
		require.Equal(w.t, "v2", w.Hosts[len(w.Hosts)-1].Image)
	})
}

// Containers and local processes are ready long before the next survey.
func TestAMachineThatBootsAtOnceProvesNoImage(t *testing.T) {
	inBothModes(t, agents.Config{Max: 2, Interval: time.Minute}, func(w *world) {
		w.ScriptTime = 0
		w.setImage("mute")
		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		require.NotEmpty(w.t, w.Hosts[0].Name, "the agent has not started")
		w.setImage("v2")
		w.run(time.Second)
		fallback, has := w.Controller().Fallback("w")
		require.False(w.t, has, "the fallback is %s", fallback.Shape.Image)
	})
}

// The canary is ready, but no job can reach it. If it counted as up, an expired token and a
// routine deploy would together remove every agent that works.
func TestARolloutKeepsTheOldAgentsUntilANewOneConnects(t *testing.T) {
	verify.Slow(t)
	for name, trouble := range map[string]func(*world){
		"bad image": func(w *world) { w.setImage("mute") },
		"refusal":   func(w *world) { w.fail(p.Rejected(errDown), "enroll"); w.setImage("v2") },
		"outage": func(w *world) {
			w.setImage("mute")
			w.run(30 * time.Second)
			w.fail(errDown)
			w.run(time.Hour)
			w.fail(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
				w.run(5 * time.Minute)
				old := w.live()
				trouble(w)
				w.run(time.Hour)
				require.Greater(w.t, len(w.Hosts), len(old), "there was no canary")
				require.Subset(w.t, w.live(), old)
				require.Equal(w.t, 2, w.stats().Idle)

				w.fail(nil)
				w.setImage("v2")
				w.run(30 * time.Minute)
				require.Len(w.t, w.live(), 2)
				for _, h := range w.live() {
					require.Equal(w.t, "v2", h.Image)
				}
			})
		})
	}
}

// The node is ready for longer than StableAfter before the scaler gives its agent up.
func TestAnAgentThatNeverConnectsHaltsHoweverLongItMayTake(t *testing.T) {
	inBothModes(t, agents.Config{Max: 1, Warm: 1, OfflineTime: 2 * p.DefaultStableAfter}, func(w *world) {
		w.run(5 * time.Minute)
		w.setImage("mute")
		w.run(2 * time.Hour)
		require.Equal(w.t, 3, w.Controller().Status().Groups[0].Halted)
	})
}

func TestAJobThatWaitsForAnAgentDoesNotBlameMax(t *testing.T) {
	inBothModes(t, agents.Config{Max: 1}, func(w *world) {
		w.setImage("mute")
		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		require.Equal(w.t, pool.WaitBooting, w.stats().Reason)
		w.run(4 * time.Minute)
		for range 20 {
			w.run(time.Minute)
			require.Equal(w.t, pool.WaitFailing, w.stats().Reason)
			require.Contains(w.t, w.stats().Detail, "has not connected")
		}
	})
}

// A job makes the group grow while new agents are refused. When the group shrinks again, it must
// keep the working agent, although that agent has been idle for longer than the new machine.
func TestASpareMachineWithoutAnAgentGoesFirst(t *testing.T) {
	inWorld(t, agents.Config{Max: 3, Warm: 1}, func(w *world) {
		w.run(5 * time.Minute)
		w.fail(p.Rejected(errDown), "enroll")
		w.submit(1, 30*time.Second)
		w.run(30 * time.Minute)
		require.Len(w.t, w.Hosts, 2)
		require.Equal(w.t, w.Hosts[:1], w.live())
	})
}

// The first job begins and ends between two surveys, and a rollout takes its machine before the second.
func TestAJobBetweenTwoSurveysGivesAFallback(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, SingleUse: true, Interval: time.Minute}, func(w *world) {
		w.ScriptTime, w.group.Rollout = 0, p.Rollout{MaxUnavailable: 1, HaltAfter: 3}
		w.submit(1, 15*time.Second)
		for i := 0; w.Done == 0; i++ {
			require.Less(w.t, i, 300)
			w.run(time.Second)
		}
		w.run(2 * time.Second)
		w.setImage("exits 1")
		w.submit(1, time.Minute)
		w.run(time.Hour)
		require.Equal(w.t, 2, w.Done)
	})
}

func (w *world) proveV1() {
	w.submit(1, time.Minute)
	w.run(20 * time.Minute)
	require.Equal(w.t, 1, w.Done)
}

// hangAfter lets an agent hang, and puts its jobs back into the queue.
func (w *world) hangAfter(d time.Duration) func(*jobworld.Host, int) {
	return func(h *jobworld.Host, _ int) {
		if h.Started && !h.Hung && time.Since(h.StartedAt) >= d {
			for range h.Jobs {
				w.System.Queue = append(w.System.Queue, jobworld.NewJob("", 20*time.Minute))
			}
			h.Hung, h.Jobs = true, nil
		}
	}
}

func (w *world) requireFallback(image string) {
	fallback, _ := w.Controller().Fallback("w")
	require.Equal(w.t, image, fallback.Shape.Image, "the fallback; empty means the desired image")
}

// Several agents that hang look like an outage, in which the controller would wait for an hour. A new image gets no such patience.
func TestAnImageWhoseAgentsHangIsHalted(t *testing.T) {
	inWorld(t, agents.Config{Max: 4}, func(w *world) {
		w.proveV1()
		w.setImage("hangs")
		w.submit(4, 20*time.Minute)
		w.runWith(3*time.Hour, "hangs", w.hangAfter(6*time.Minute))
		require.Equal(w.t, 5, w.Done, "jobs that are done after three hours and %d machines", len(w.Hosts))
		w.requireFallback("v1")
	})
}

// The agent works for three minutes, and then nobody can ask the job system about it.
func TestAHungAgentProvesNoImage(t *testing.T) {
	inWorld(t, agents.Config{Max: 4, Warm: 1}, func(w *world) {
		w.proveV1()
		w.setImage("hangs")
		w.runWith(6*time.Minute, "hangs", w.hangAfter(3*time.Minute))
		w.fail(errDown)
		w.run(45 * time.Minute)
		w.requireFallback("v1")
	})
}

// The machine is ready for an hour before its agent gets its variables.
func TestAWaitForTheJobSystemProvesNoImage(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		w.group.Rollout = p.Rollout{MaxUnavailable: 1, HaltAfter: 3}
		w.setImage("v1")
		w.proveV1()
		w.fail(errDown, "enroll")
		w.setImage("hangs")
		w.run(time.Hour)
		require.Equal(w.t, "hangs", w.live()[0].Image)
		require.False(w.t, w.live()[0].Started)
		w.fail(nil)
		w.runWith(2*time.Hour, "hangs", w.hangAfter(10*time.Minute))
		w.requireFallback("v1")
		require.Equal(w.t, "v1", w.live()[0].Image)
	})
}

// The group is empty when the image comes, so no old node is left to take the jobs.
func TestJobsRunWhileANewImageDoesNotBoot(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, SingleUse: true}, func(w *world) {
		w.proveV1()
		w.setImage("dark")
		w.submit(8, time.Minute)
		w.runWith(25*time.Minute, "dark", func(h *jobworld.Host, _ int) { h.Cut = true })
		require.Equal(w.t, 9, w.Done, "jobs that are done after 25 minutes")
	})
}

// The one machine that works lasts for more than half an hour.
func TestAnImageThatFailsTwoBootsInThreeIsNoFallback(t *testing.T) {
	inWorld(t, agents.Config{Max: 4}, func(w *world) {
		w.proveV1()
		w.setImage("flaky")
		w.submit(1, 50*time.Minute)
		w.runWith(time.Hour, "flaky", func(h *jobworld.Host, nth int) {
			if nth%3 != 2 {
				h.Status = "1"
			}
		})
		w.requireFallback("v1")
	})
}

// The canary is faster than the machines that began with the fallback. Their jobs must not wait for a second boot.
func TestAGoodImageDelaysNoJobOfAnEmptyGroup(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, SingleUse: true}, func(w *world) {
		w.proveV1()
		w.setImage("v2")
		w.submit(8, 10*time.Minute)
		w.runWith(2*time.Minute+30*time.Second, "v1", func(h *jobworld.Host, _ int) { h.Slow = 2 * time.Minute })
		require.Empty(w.t, w.System.Queue)
		require.LessOrEqual(w.t, len(w.Hosts), 1+8+2)
		w.run(30 * time.Minute)
		require.LessOrEqual(w.t, len(w.Hosts), 1+8+2, "a machine on its only job needs no successor")
		w.submit(8, time.Minute)
		w.run(time.Minute)
		require.Len(w.t, w.live(), 8)
		for _, h := range w.live() {
			require.Equal(w.t, "v2", h.Image)
		}
	})
}

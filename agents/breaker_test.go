// This file tests what waiting jobs cost, and how long they wait, if new machines fail or get no job.

package agents_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

// block queues jobs that no agent gets until unblock is called.
func (w *world) block(n int) (unblock func()) {
	jobs := make([]*jobworld.Job, n)
	for i := range jobs {
		jobs[i] = jobworld.NewJob("", time.Hour, "blocked")
	}
	w.Enqueue(jobs...)
	return func() {
		w.change(func() {
			for _, job := range jobs {
				job.Labels = nil
			}
		})
	}
}

// bill lets time pass, and returns its machine-minutes.
func (w *world) bill(d time.Duration) (minutes int) {
	for range int(d.Minutes()) {
		w.run(time.Minute)
		minutes += len(w.live())
	}
	return minutes
}

// until returns how long it takes until a condition holds, which has to be within three hours.
func (w *world) until(holds func() bool) time.Duration {
	began := time.Now()
	for ; !holds(); w.run(10 * time.Second) {
		require.Less(w.t, time.Since(began), 3*time.Hour)
	}
	return time.Since(began)
}

func (w *world) queueIsEmpty() bool { return len(w.System.Queue) == 0 }

// recordEvents restarts the service, so that w.Log has its events.
func (w *world) recordEvents() {
	w.Config.OnEvent = w.Record
	w.restart()
}

// deaf lists the agents that take no job as idle, and does not say that they have no room.
type deaf struct{ *jobworld.System }

func (s deaf) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.System.Survey(ctx)
	survey.Free = nil
	return survey, err
}

// deafen lets the agents of the first n machines take no job.
func (w *world) deafen(n int) {
	w.Scaler.System, w.OnUp = deaf{w.System}, func(h *jobworld.Host) {
		h.Unfit, n = n > 0, n-1
	}
	w.restart()
}

func TestAJobGetsAnotherMachineIfAnIdleAgentDoesNotTakeIt(t *testing.T) {
	for _, most := range []int{10, 1} {
		inBothModes(t, agents.Config{Max: most}, func(w *world) {
			w.deafen(1)
			w.submit(1, 5*time.Minute)
			require.Less(w.t, w.until(w.queueIsEmpty), 9*time.Minute, "OfflineTime and two boots")
			require.NoError(w.t, w.stats().Err)
			w.run(20 * time.Minute)
			require.Len(w.t, w.Hosts, 2)
			w.requireEmpty()
		})
	}
}

// Each job waits for the machine of the next one, so a machine is always on its way.
func TestASteadyFlowOfJobsDoesNotHideADeafAgent(t *testing.T) {
	inWorld(t, agents.Config{Max: 20, SingleUse: true, IdleTime: time.Minute}, func(w *world) {
		w.deafen(1)
		for range 45 {
			w.submit(1, time.Minute)
			w.run(20 * time.Second)
		}
		require.True(w.t, w.Hosts[0].Unfit)
		require.Less(w.t, w.until(w.queueIsEmpty), 3*time.Minute, "the last job has a machine of its own")
	})
}

func TestDeafAgentsAreReplacedAsSuccessorsGetJobs(t *testing.T) {
	inBothModes(t, agents.Config{Max: 12}, func(w *world) {
		w.deafen(12)
		w.submit(12, time.Hour)
		require.Less(w.t, w.until(w.queueIsEmpty), 15*time.Minute)
		require.InDelta(w.t, 25, len(w.Hosts), 1, "a slot that the controller gives up may start again before the scaler releases it")
	})
}

// Two deaf agents in a row look like a job that cannot run, and a group that is all warm has no room for a try.
func TestAFullGroupOfWarmDeafAgentsRecovers(t *testing.T) {
	inBothModes(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.deafen(4)
		w.submit(1, time.Minute)
		w.run(50 * time.Minute)
		require.ErrorContains(w.t, w.stats().Err, "gives some waiting jobs to no agent")
		require.Less(w.t, w.until(w.queueIsEmpty), time.Hour)
		require.LessOrEqual(w.t, len(w.Hosts), 6)
	})
}

// The machines of a burst have room for the job, so giving up one of them would rent nothing.
func TestSpareDeafAgentsDoNotHideAWaitingJob(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, IdleTime: 2 * time.Hour}, func(w *world) {
		w.deafen(0)
		w.submit(4, 5*time.Minute)
		w.run(10 * time.Minute)
		for _, h := range w.Hosts {
			h.Unfit = true
		}
		w.submit(1, time.Minute)
		require.Less(w.t, w.until(w.queueIsEmpty), 8*time.Minute)
		require.Len(w.t, w.Hosts, 5)
	})
}

func TestABlockOfLessThanAnHourCostsAJobNothing(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		w.recordEvents()
		unblock := w.block(12)
		w.run(59 * time.Minute)
		require.Len(w.t, w.Hosts, 13, "one idle machine is exchanged")
		s := w.stats()
		require.Equal(w.t, pool.WaitUnassigned, s.Reason)
		require.ErrorContains(w.t, s.Err, "gives some waiting jobs to no agent")
		require.Contains(w.t, w.Log(), "gives some waiting jobs to no agent")
		unblock()
		w.run(5 * time.Second)
		require.Empty(w.t, w.System.Queue)
		w.run(time.Minute)
		require.NoError(w.t, w.stats().Err)
	})
}

func TestJobsThatNoAgentGetsCostHalfTheirMachinesAfterAnHour(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		w.recordEvents()
		w.block(12)
		billed := w.bill(65 * time.Minute)
		require.Empty(w.t, w.live())
		s := w.stats()
		require.Equal(w.t, 12, s.Waiting)
		require.Equal(w.t, pool.WaitUnassigned, s.Reason)
		require.Contains(w.t, s.Detail, "only for a try")
		require.Contains(w.t, w.Log(), "only for a try")

		billed += w.bill(295 * time.Minute)
		w.t.Logf("%d machine-minutes on %d machines", billed, len(w.Hosts))
		most := 12*65 + 12*5*60/2
		if w.Scaler.SingleUse {
			most = 12*65 + 5*60/2
		}
		require.LessOrEqual(w.t, billed, most, "after the first hour, the machines of a try for half the time")
	})
}

// The worst moment is just after a try.
func TestJobsThatCanRunAgainStartWithinTwentyMinutesAndABoot(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		unblock := w.block(3)
		w.run(5 * time.Hour)
		w.until(func() bool { return len(w.live()) > 0 })
		w.until(func() bool { return len(w.live()) == 0 })
		unblock()
		require.Less(w.t, w.until(func() bool { return len(w.Waits) > 0 }), 21*time.Minute+30*time.Second)
		require.Less(w.t, w.until(w.queueIsEmpty), 2*time.Minute, "the others")
	})
}

func TestADeployTriesStruckJobsAgainAtOnce(t *testing.T) {
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		unblock := w.block(3)
		w.run(65 * time.Minute)
		require.Empty(w.t, w.live())
		unblock()
		w.setImage("v2")
		require.Less(w.t, w.until(w.queueIsEmpty), 2*time.Minute)
	})
}

func TestANewJobDoesNotWaitForThoseThatNoAgentGets(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		w.block(12)
		w.run(65 * time.Minute)
		require.Empty(w.t, w.live())
		for range 12 {
			w.submit(2, time.Minute)
			w.run(7 * time.Minute)
		}
		require.Equal(w.t, 24, w.Done)
		for _, waited := range w.Waits {
			require.Less(w.t, waited, 2*time.Minute)
		}
		require.ErrorContains(w.t, w.stats().Err, "only for a try")
	})
}

func TestAJobThatNoAgentGetsLeavesTheWarmMachines(t *testing.T) {
	verify.Slow(t)
	inWorld(t, agents.Config{Max: 10, Warm: 4}, func(w *world) {
		w.run(20 * time.Minute)
		w.block(1)
		for range 180 {
			w.run(time.Minute)
			require.GreaterOrEqual(w.t, w.stats().Idle, 4)
		}
		require.LessOrEqual(w.t, len(w.Hosts), 4+2+6, "the warm ones, the exchange, and six tries")
	})
}

func TestAJobThatFitsNowhereIsStruckOffToo(t *testing.T) {
	verify.Slow(t)
	for _, most := range []int{5, 1} {
		inWorld(t, agents.Config{Max: most}, func(w *world) {
			w.OnUp = func(h *jobworld.Host) { h.Unfit = true }
			w.submit(1, time.Minute)
			w.run(75 * time.Minute)
			require.LessOrEqual(w.t, len(w.live()), 2, "a try and its successor")
			require.Less(w.t, w.until(func() bool { return len(w.live()) == 0 }), time.Hour, "a pause that outlasts them with Max %d", most)
			require.ErrorContains(w.t, w.stats().Err, "only for a try")
		})
	}
}

// wide has one job, which starts once four agents are idle at the same time and it is no longer blocked.
type wide struct {
	*jobworld.System
	blockedUntil time.Time
	began        chan time.Time
}

func (s wide) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.System.Survey(ctx)
	idle := 0
	for _, state := range survey.Agents {
		if state == agents.Idle {
			idle++
		}
	}
	if len(s.began) == 0 && idle >= 4 && time.Now().After(s.blockedUntil) {
		s.began <- time.Now()
	}
	survey.Waiting += 4 * (1 - len(s.began))
	return survey, err
}

func TestAJobOverSeveralMachinesOutlastsTheBreaker(t *testing.T) {
	verify.Slow(t)
	for blocked, delay := range map[time.Duration]time.Duration{30 * time.Minute: 30 * time.Second, 62 * time.Minute: 21 * time.Minute, 95 * time.Minute: 21 * time.Minute} {
		inWorld(t, agents.Config{Max: 8}, func(w *world) {
			system := wide{w.System, time.Now().Add(blocked), make(chan time.Time, 1)}
			w.Scaler.System = system
			w.restart()
			w.run(blocked + delay)
			require.Len(w.t, system.began, 1, "after a block of %v", blocked)
		})
	}
}

// The image is the fallback, so no halt helps. GitHub's runner exits with 0 once its version is refused.
func TestAnImageThatStopsWorkingIsRentedOneAtATime(t *testing.T) {
	verify.Slow(t)
	for _, flaw := range []string{"exits 0", "exits 1", "mute"} {
		t.Run(flaw, func(t *testing.T) {
			inBothModes(t, agents.Config{Max: 20, IdleTime: time.Minute}, func(w *world) {
				w.recordEvents()
				w.proveV1()
				w.OnUp = func(h *jobworld.Host) { h.Image = flaw }
				w.submit(10, time.Minute)
				w.run(2 * time.Hour)
				w.t.Logf("%d machines", len(w.Hosts)-1)
				require.LessOrEqual(w.t, len(w.Hosts)-1, 40, "including the first ten, which were rented together")
				s := w.stats()
				require.Equal(w.t, pool.WaitFailing, s.Reason)
				require.False(w.t, s.SystemFailing)
				require.Regexp(w.t, "one at a time.*(has had no job|has not connected)", s.Err)
				require.Regexp(w.t, "^the agent .*(has had no job|has not connected)", s.Detail)
				require.Contains(w.t, w.Log(), "one at a time")

				w.OnUp = nil
				require.Less(w.t, w.until(func() bool { return len(w.Waits) > 1 }), 14*time.Minute, "a tenth of the two hours, and a boot")
				require.Less(w.t, w.until(w.queueIsEmpty), 2*time.Minute, "once a machine has got a job")
				require.NoError(w.t, w.stats().Err)
			})
		})
	}
}

func TestThePaceOfTheTriesDoesNotDependOnTheRestartDelay(t *testing.T) {
	verify.Slow(t)
	for _, longest := range []time.Duration{0, time.Hour} {
		inWorld(t, agents.Config{Max: 10}, func(w *world) {
			w.Config.Retry.MaxRestartDelay = longest
			w.restart()
			w.proveV1()
			w.OnUp = func(h *jobworld.Host) { h.Image = "exits 1" }
			w.submit(3, time.Minute)
			w.run(4 * time.Hour)
			before := len(w.Hosts)
			w.run(2 * time.Hour)
			require.Equal(w.t, 6, len(w.Hosts)-before, "MaxRestartDelay %v", longest)

			// The scaler rents a machine about every 20 minutes, at times that vary between test runs. Restart halfway
			// between two of them, because a machine that is still booting would delay the jobs by up to a minute.
			tried := w.Rented()
			w.until(func() bool { return w.Rented() > tried })
			w.run(10 * time.Minute)
			w.OnUp = nil
			w.restart()
			require.Less(w.t, w.until(w.queueIsEmpty), 2*time.Minute, "after a repair and a restart")
		})
	}
}

func TestMachinesThatNeverBootAreRentedOneAtATime(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 20}, func(w *world) {
		w.proveV1()
		w.BadImage = "v1"
		w.submit(10, time.Minute)
		w.run(59 * time.Minute)
		require.NoError(w.t, w.stats().Err, "it may be a network cut")
		w.run(15 * time.Minute)
		require.Regexp(w.t, "one at a time", w.stats().Err)
		w.run(30 * time.Minute)
		require.LessOrEqual(w.t, w.bill(3*time.Hour), 2*3*60, "a try, and its successor once it is late")

		w.BadImage = "bad"
		require.Less(w.t, w.until(w.queueIsEmpty), 33*time.Minute, "the BootstrapTimeout of the last try, and two boots")
		require.NoError(w.t, w.stats().Err)
	})
}

func TestMachinesThatReportAFailedBootAreRentedOneAtATimeAtOnce(t *testing.T) {
	inWorld(t, agents.Config{Max: 20}, func(w *world) {
		w.proveV1()
		w.BadImage = "v1"
		w.submit(10, time.Minute)
		w.run(time.Minute)
		for _, h := range w.live() {
			boot := p.BootstrapSink{Node: h.Key.Node, Attempt: h.Key.Attempt, Deliver: w.Controller().Deliver}
			n, _ := w.Controller().Driver().Node(h.Key.Node)
			boot.Progress(n.Record.Bootstrap.Session, p.BootstrapStageSSHReady, 0, 0)
			w.run(time.Second)
			boot.Failed(n.Record.Bootstrap.Session, "no space left on device")
		}
		w.run(10 * time.Second)
		require.ErrorContains(w.t, w.stats().Err, "one at a time until one gets a job: the bootstrap failed: no space left")
		require.LessOrEqual(w.t, w.stats().Starting, 3, "the first two were replaced")
	})
}

func TestTheErrorAboutBlockedJobsEndsOnceAllAgentsWork(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		unblock := w.block(2)
		w.run(20 * time.Minute)
		require.ErrorContains(w.t, w.stats().Err, "gives some waiting jobs to no agent")
		w.submit(6, time.Hour)
		unblock()
		w.run(21 * time.Minute)
		require.NoError(w.t, w.stats().Err)
	})
}

// One old agent takes a job now and then, which says nothing about the new machines.
func TestAnAgentThatWorksDoesNotHideThatNewMachinesFail(t *testing.T) {
	verify.Slow(t)
	for _, working := range []int{1, 0} {
		t.Run(fmt.Sprint(working, " work"), func(t *testing.T) {
			inWorld(t, agents.Config{Max: 20, Warm: working}, func(w *world) {
				w.run(5 * time.Minute)
				w.OnUp = func(h *jobworld.Host) { h.Image = "exits 1" }
				for range 60 {
					w.submit(1, 10*time.Minute)
					w.run(2 * time.Minute)
				}
				w.t.Logf("%d machines", len(w.Hosts)-working)
				require.LessOrEqual(w.t, len(w.Hosts)-working, 35)
			})
		})
	}
}

// The queue never gets empty between the two agents.
func TestALaterDeafAgentIsNoSuccessorOfTheFirst(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		w.deafen(1)
		w.submit(20, 10*time.Minute)
		w.run(90 * time.Minute)
		require.Len(w.t, w.Hosts, 2)
		w.Hosts[1].Unfit = true
		w.run(20 * time.Minute)
		require.Len(w.t, w.Hosts, 3)
		require.Len(w.t, w.Hosts[2].Jobs, 1)
	})
}

// The queue has been long for more than an hour, but its jobs were only waiting for their turn.
func TestAShortBlockOfALongQueueCostsNothing(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 3}, func(w *world) {
		w.submit(40, 10*time.Minute)
		w.run(70 * time.Minute)
		queue := slices.Clone(w.System.Queue)
		for _, job := range queue {
			job.Labels = []string{"blocked"}
		}
		w.run(40 * time.Minute)
		require.ErrorContains(w.t, w.stats().Err, "gives some waiting jobs to no agent")
		for _, job := range queue {
			job.Labels = nil
		}
		w.run(5 * time.Second)
		require.Len(w.t, w.System.Queue, len(queue)-3)
	})
}

// Later jobs keep the queue long, so its length never shows that the blamed jobs have started.
func TestJobsDoNotInheritTheBlameOfABlockThatHasEnded(t *testing.T) {
	verify.Slow(t)
	for _, blocked := range []time.Duration{20 * time.Minute, 70 * time.Minute} {
		inWorld(t, agents.Config{Max: 2, SingleUse: true}, func(w *world) {
			unblock := w.block(4)
			w.run(blocked)
			require.ErrorContains(w.t, w.stats().Err, "gives some waiting jobs to no agent")
			w.submit(6, 5*time.Minute)
			unblock()
			for w.run(time.Minute); !w.queueIsEmpty(); w.run(time.Minute) {
				require.NotEmpty(w.t, w.live(), "%d jobs wait after a block of %v", len(w.System.Queue), blocked)
			}
		})
	}
}

// A lock lets the jobs run one after the other. Each start shows that the others may run too, so their hour begins anew.
func TestJobsBehindALockKeepTheirMachines(t *testing.T) {
	verify.Slow(t)
	inBothModes(t, agents.Config{Max: 10}, func(w *world) {
		const jobs = 8
		for range jobs {
			w.Enqueue(jobworld.NewJob("", 30*time.Minute, "blocked"))
		}
		for turn := range jobs {
			w.System.Queue[0].Labels = nil
			w.run(30 * time.Minute)
			require.Len(w.t, w.Waits, turn+1)
		}
		require.LessOrEqual(w.t, len(w.Hosts), 2*jobs, "one idle machine is exchanged in each turn")
	})
}

func TestATryRentsNoMachinesForTheReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: jobworld.New(t, jobworld.Options{}), t: t}
		w.Group.Boot, w.Scaler = agents.Boot("agent"), &agents.Config{Max: 6, Reserve: 3}
		w.Start()
		w.submit(1, time.Minute)
		w.run(time.Hour)
		w.submit(5, time.Minute)
		for end := time.Now().Add(3 * time.Hour); time.Now().Before(end); w.run(10 * time.Second) {
			for _, h := range w.Hosts {
				h.Image = "exits 1"
			}
		}
		require.ErrorContains(t, w.stats().Err, "one at a time")
		require.Less(t, len(w.Hosts), 40)
	})
}

// The successor goes during its boot, so it shows neither that the agents are at fault nor that the jobs are.
func TestDeafAgentsAreReplacedAfterALowerMaxHasEndedTheirSuccessor(t *testing.T) {
	inBothModes(t, agents.Config{Max: 3}, func(w *world) {
		w.deafen(3)
		w.submit(3, time.Minute)
		w.until(func() bool { return len(w.Hosts) == 4 })
		require.NoError(w.t, w.Process().Resize(pool.Size{Max: 2}))
		w.run(5 * time.Minute)
		require.NotContains(w.t, w.live(), w.Hosts[3])
		require.Len(w.t, w.System.Queue, 3)
		require.Less(w.t, w.until(w.queueIsEmpty), 25*time.Minute)
	})
}

// If the slot of a failed successor went, the smaller group would have the budget for the next turn.
func TestTheBreakerLetsNoRolloutTakeTheMachinesThatWork(t *testing.T) {
	verify.Slow(t)
	for cause, change := range map[string]func(*world){
		"old age":           func(w *world) { w.group.Health.MaxAgeSeconds = 1800; w.setImage("v1") },
		"without HaltAfter": func(w *world) { w.setImage("v2") },
	} {
		for _, rollout := range []p.Rollout{{MaxUnavailable: 1}, {MaxUnavailable: 1, Surge: 1}} {
			t.Run(fmt.Sprint(cause, rollout), func(t *testing.T) {
				inWorld(t, agents.Config{Max: 6}, func(w *world) {
					w.group.Rollout = rollout
					w.setImage("v1")
					w.fill(5 * time.Minute)
					w.OnUp = func(h *jobworld.Host) { h.Image = "exits 1" }
					change(w)
					w.run(time.Hour)
					w.restart()
					w.run(time.Hour)
					require.Greater(w.t, len(w.Hosts), 10, "new machines have failed")
					require.Equal(w.t, 5, w.stats().Busy)

					w.OnUp = nil
					w.until(func() bool { return w.stats().Busy >= 6 })
				})
			})
		}
	}
}

// The other deaf agents seem to have room for the job, so only a warm place is missing.
func TestADeafAgentYieldsInAFullGroupOfWarmMachines(t *testing.T) {
	inBothModes(t, agents.Config{Max: 4, Warm: 4, IdleTime: time.Hour}, func(w *world) {
		w.deafen(4)
		w.submit(1, time.Minute)
		require.Less(w.t, w.until(w.queueIsEmpty), 10*time.Minute)
		require.Len(w.t, w.Hosts, 5)
	})
}

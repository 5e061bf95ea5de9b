// This file tests agents that exit, hang or linger while their machines run on.

package agents_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestOnlyAnAgentThatWasNeverOnlineIsAFailedBoot(t *testing.T) {
	for image, kept := range map[string]int{"mute": 1, "exits 0": 1, "v1": 0} {
		inBothModes(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
			w.group.Health.KeepFailedSeconds = 3600
			w.setImage(image)
			w.run(3 * time.Minute)
			if image == "v1" {
				w.live()[0].Exit("1")
			}
			w.run(20 * time.Minute)
			require.Equal(w.t, kept, w.Controller().Status().Groups[0].Kept, image)
		})
	}
}

func TestAKeptMachineGoesWithTheQueueAndSaysWhy(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, IdleTime: time.Minute}, func(w *world) {
		w.group.Health.KeepFailedSeconds = 3600
		w.recordEvents()
		w.proveV1()
		w.OnUp = func(h *jobworld.Host) { h.Image = "exits 3" }
		w.submit(1, time.Minute)
		w.run(10 * time.Minute)
		require.Equal(w.t, 1, w.Status().Kept)
		w.change(func() { w.System.Queue = nil })
		w.run(5 * time.Minute)
		require.Regexp(w.t, "KeepEnded.*no longer needs its slot", w.Log())
		require.Empty(w.t, w.live())
	})
}

// A second push cancels all jobs of the first, and queues new ones. The job system deletes the
// single-use agents, but they do not exit: Gitea's runner never hears of the cancel, and GitHub's
// may keep trying to connect (https://github.com/actions/actions-runner-controller/issues/4307).
// With a probe, each machine also confirms that it has no job.
func TestJobsStartAfterAllRunningOnesWereCanceled(t *testing.T) {
	for _, c := range []struct {
		max   int
		probe bool
	}{{8, false}, {4, false}, {4, true}} { // the first is the control
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inWorld(t, agents.Config{Max: c.max, SingleUse: true}, func(w *world) {
				if c.probe {
					w.useProbe()
				}
				w.submit(4, 3*time.Hour)
				w.run(5 * time.Minute)
				require.Len(t, w.System.Agents, 4)
				w.cancelJobs()
				w.submit(4, time.Minute)
				began := time.Now()
				for w.Done < 4 && time.Since(began) < 3*time.Hour {
					w.run(time.Minute)
				}
				require.LessOrEqual(t, time.Since(began), 15*time.Minute, "until four jobs of a minute are done")
			})
		})
	}
}

// The shim reports the exit, but the machine dies before phonehome can. The backend's drain would wait
// for it until DrainTimeout.
func TestADrainedMachineThatDiesAfterItsLastJobGoes(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, SingleUse: true}, func(w *world) {
		w.submit(1, time.Hour)
		w.run(5 * time.Minute)
		h := w.Hosts[0]
		w.group.Rollout = p.Rollout{} // so that the node leaves at once
		w.setImage("v2")
		w.run(time.Minute)
		w.change(func() {
			h.Exit("0")
			h.Cut = true
			delete(w.System.Agents, h.Name)
		})
		w.Post(h, "/home/agents", "state=exited&status=0")
		w.run(10 * time.Minute)
		require.NotContains(w.t, w.live(), h)
	})
}

// The jobs of a kubelet or a slurmd run on after it has crashed.
func TestA1_AnAgentThatExitsIsDrainedBeforeItsMachineGoes(t *testing.T) {
	for name, script := range map[string]jobworld.ScriptState{"the shim reports it": jobworld.Ready, "the shim is killed too": jobworld.Ended} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 2, JobsPerMachine: 4}, func(w *world) {
				w.submit(4, 30*time.Minute)
				w.run(5 * time.Minute)
				crashed := w.Hosts[0]
				w.change(func() { crashed.Status, crashed.Script = "137", script })
				w.run(10 * time.Minute)
				require.Positive(w.t, w.System.Calls["drain"])
				w.restart()
				w.run(20 * time.Minute)
				require.Equal(w.t, 4, w.Done)
				require.NotContains(w.t, w.live(), crashed)
			})
		})
	}
}

// Nine of ten agents cannot reach the job system for some minutes, while their machines report.
func TestA6_OneOnlineAgentDoesNotCondemnAllOthers(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, Warm: 10}, func(w *world) {
		w.run(5 * time.Minute)
		first := w.live()
		for _, cut := range []bool{true, false} {
			w.change(func() {
				for _, h := range first[1:] {
					h.Hung = cut
				}
			})
			w.run(8 * time.Minute)
			require.Equal(w.t, cut, w.Controller().Status().SeemLost == 9)
		}
		require.Equal(w.t, first, w.live())
		require.Equal(w.t, 10, w.stats().Idle)
	})
}

// No observation reaches an orphan, so its drain has to end by itself, also after OfflineTime.
func TestAnOrphanWithALongJobIsDrained(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		w.submit(1, time.Minute)
		w.run(30 * time.Minute)
		w.requireEmpty()
		old := w.Hosts[0]
		w.fail(p.ErrStillWorking, "drain")
		w.Cloud.Add(old.Key)
		w.run(time.Hour)
		require.Equal(w.t, 1, w.Controller().Status().Orphans)
		w.fail(nil)
		w.run(10 * time.Minute)
		require.Zero(w.t, w.Cloud.LiveTotal())
	})
}

// No new agent can show that the list is right, so the next process has to know that these had their job.
func TestAgentsThatLingerLeaveARemovedGroupAfterARestart(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, SingleUse: true}, func(w *world) {
		w.useProbe()
		w.submit(2, 3*time.Hour)
		w.run(5 * time.Minute)
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.Groups = nil }))
		w.cancelJobs()
		w.start()
		w.run(15 * time.Minute)
		w.requireEmpty()
	})
}

// The second push comes before a survey has seen one of the agents, so that one seems to be on its way for good.
func TestACanceledAgentThatNoSurveySawStallsNoJob(t *testing.T) {
	for _, most := range []int{2, 4} {
		inWorld(t, agents.Config{Max: most, SingleUse: true, Interval: time.Minute}, func(w *world) {
			w.submit(1, 3*time.Hour)
			w.run(5 * time.Minute)
			w.ScriptTime = 70 * time.Second
			w.submit(1, 3*time.Hour)
			for len(w.System.Queue) > 0 {
				w.run(time.Second)
			}
			require.Equal(w.t, 1, w.stats().Busy)
			w.cancelJobs()
			w.submit(1, time.Minute)
			w.run(15 * time.Minute)
			require.Equal(w.t, 1, w.Done, "Max %d", most)
		})
	}
}

func TestAgentsThatLingerDoNotKeepTheSpendingCap(t *testing.T) {
	inWorld(t, agents.Config{Max: 6, SingleUse: true}, func(w *world) {
		w.group.Capacity.Alternatives = []p.Alternative{{Name: "only", PricePerHour: 1}}
		w.setImage("v1")
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.MaxSpendPerHour = 2 }))
		w.submit(2, 3*time.Hour)
		w.run(5 * time.Minute)
		w.cancelJobs()
		w.submit(2, time.Minute)
		w.run(3 * time.Minute)
		require.True(w.t, w.Controller().Status().Groups[0].Capped)
		w.run(12 * time.Minute)
		require.Equal(w.t, 2, w.Done)
	})
}

// cancelJobs deletes all single-use agents, which do not exit.
func (w *world) cancelJobs() {
	w.change(func() {
		for name, r := range w.System.Agents {
			r.Host.Jobs, r.Host.Hung = nil, true
			delete(w.System.Agents, name)
		}
	})
}

func TestAnAlternativeWhoseAgentsFailIsLeft(t *testing.T) {
	for _, bad := range []string{"mute", "exits 1"} {
		inWorld(t, agents.Config{Max: 4}, func(w *world) {
			w.group.Capacity.Alternatives = []p.Alternative{{Name: "first", Shape: p.NodeShape{Image: bad}}, {Name: "second", Rank: 1}}
			w.setImage("v1")
			w.submit(1, time.Minute)
			w.run(30 * time.Minute)
			require.Equal(w.t, bad, w.Hosts[0].Image)
			require.Equal(w.t, 1, w.Done, bad)
		})
	}
}

// Agents that go from the list one by one have hung. Those that go together were canceled.
func TestOnlyAgentsThatVanishAloneHaltANewImage(t *testing.T) {
	for _, together := range []bool{false, true} {
		inWorld(t, agents.Config{Max: 8, Warm: 1, SingleUse: true}, func(w *world) {
			w.group.Rollout.HaltAfter = 1
			w.proveV1()
			w.setImage("v2")
			w.run(5 * time.Minute)
			w.submit(3, time.Hour)
			w.run(3 * time.Minute)
			busy := slices.DeleteFunc(w.live(), func(h *jobworld.Host) bool { return len(h.Jobs) == 0 })
			require.Len(w.t, busy, 3)
			for _, h := range busy {
				w.change(func() { h.Jobs, h.Hung = nil, true; delete(w.System.Agents, h.Name) })
				if !together {
					w.run(time.Minute)
				}
			}
			w.run(10 * time.Minute)
			require.NotContains(w.t, w.live(), busy[2])
			require.Equal(w.t, !together, w.Controller().Status().Groups[0].Halted > 0)
		})
	}
}

// Spot machines go without a notice, and their agents are given up before an inventory tells why.
func TestMachinesThatHadRunWellAndGoTogetherCountOnce(t *testing.T) {
	verify.Slow(t)
	for age, halts := range map[time.Duration]bool{3 * time.Minute: true, 20 * time.Minute: false} {
		inWorld(t, agents.Config{Max: 6, Warm: 4}, func(w *world) {
			w.group.Rollout.Surge = 4
			w.run(40 * time.Minute)
			w.setImage("v2")
			w.run(2 * time.Minute)
			w.run(age)
			victims := w.live()[:3]
			for _, h := range victims {
				require.Equal(w.t, "v2", h.Image)
				w.change(func() { h.Exit("143") })
			}
			w.run(40 * time.Minute)
			require.NotContains(w.t, w.live(), victims[2])
			require.Equal(w.t, halts, w.Controller().Status().Groups[0].Halted > 0, age)
			if !halts {
				w.requireFallback("")
			}
		})
	}
}

func TestTheTrialOfAnImageBeginsWithItsFirstMachine(t *testing.T) {
	inWorld(t, agents.Config{Max: 8, SingleUse: true}, func(w *world) {
		w.proveV1()
		w.setImage("v2")
		w.run(time.Hour)
		w.submit(12, 3*time.Minute)
		w.run(25 * time.Minute)
		require.Equal(w.t, 13, w.Done)
		w.requireFallback("v1")
		w.run(10 * time.Minute)
		w.submit(1, time.Minute)
		w.run(5 * time.Minute)
		w.requireFallback("")
	})
}

// Each successor would have an IdleTime of its own, and would die before the end of it.
func TestAnIdleAgentThatDiesGetsNoSuccessor(t *testing.T) {
	inWorld(t, agents.Config{Max: 4, IdleTime: time.Hour}, func(w *world) {
		w.submit(4, time.Minute)
		w.run(15 * time.Minute)
		require.Len(t, w.live(), 4)
		for _, h := range w.live() {
			h.Exit("1")
			w.run(2 * time.Minute)
		}
		require.Len(t, w.Hosts, 4, "no job waits")
		w.requireEmpty()
	})
}

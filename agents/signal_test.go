// This file tests plain queues, whose agents only SIGTERM can close. The world fails each test in which a job is killed.

package agents_test

import (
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

// onPlainQueues runs a test for each kind of plain queue, with phonehome and with sshboot. The short form tries
// each kind with one of the two. They take turns, and the name of the test decides which begins.
func onPlainQueues(t *testing.T, config agents.Config, test func(*world)) {
	kinds := []struct {
		name  string
		setUp func(*world)
	}{
		{"listed", func(w *world) {}},
		{"listed until SIGTERM", func(w *world) { w.System.Forgets = true }},
		{"unlisted", func(w *world) { w.System.Unlisted = true }},
		{"unlisted with a probe", func(w *world) {
			w.System.Unlisted = true
			w.useProbe()
		}},
	}
	backends := []struct{ name, joinsAs string }{{"phonehome", "a"}, {"sshboot", "shim-a"}}
	tried := 0
	for i, kind := range kinds {
		for j, backend := range backends {
			if hasTurn := (len(t.Name())+i)%len(backends) == j; !hasTurn && !verify.Full() {
				continue
			}
			tried++
			t.Run(kind.name+"/"+backend.name, func(t *testing.T) {
				inWorld(t, config, func(w *world) {
					w.run(0)
					w.JoinsAs, w.System.CannotClose, w.Config.OnEvent = backend.joinsAs, true, w.Record
					w.restart()
					kind.setUp(w)
					test(w)
				})
			})
		}
	}
	verify.Note(t, "settings of "+t.Name(), tried)
}

// fill keeps the queue full for longer than a test runs, and returns the machines once all of them work.
func (w *world) fill(jobTime time.Duration) []*jobworld.Host {
	w.submit(int(100*time.Hour/jobTime), jobTime)
	w.run(10 * time.Minute)
	require.Len(w.t, w.live(), w.Scaler.Max)
	require.Equal(w.t, w.Scaler.Max, w.stats().Busy)
	return w.live()
}

// empty cancels the waiting jobs, and demands that nothing is left after the others.
func (w *world) empty() {
	w.change(func() { w.System.Queue = nil })
	w.run(90 * time.Minute)
	w.requireEmpty()
	require.Zero(w.t, w.Saw(p.EventDrainExpired))
}

func (w *world) cut(hosts []*jobworld.Host, isCut bool) {
	w.change(func() {
		for _, h := range hosts {
			h.Cut = isCut
		}
	})
}

func TestA1_ARolloutUnderAFullQueueEndsNoJob(t *testing.T) {
	verify.Slow(t)
	for _, jobTime := range []time.Duration{47 * time.Second, 25 * time.Minute} { // the second outlasts OfflineTime
		onPlainQueues(t, agents.Config{Max: 3, MaxJobTime: time.Hour}, func(w *world) {
			old := w.fill(jobTime)
			w.setImage("v2")
			w.run(3 * (jobTime + 6*time.Minute))
			for _, h := range old {
				require.NotContains(w.t, w.live(), h)
			}
			require.Zero(w.t, w.Status().Halted)
			require.NoError(w.t, w.stats().Err)
			w.empty()
		})
	}
}

func TestA1_ALowerMaxEndsNoJobOfAPlainQueue(t *testing.T) {
	verify.Slow(t)
	onPlainQueues(t, agents.Config{Max: 3, MaxJobTime: time.Hour}, func(w *world) {
		w.fill(25 * time.Minute)
		require.NoError(w.t, w.Process().Scaler.Resize(pool.Size{Max: 1}))
		w.run(25 * time.Minute)
		require.Len(w.t, w.live(), 1)
		require.Len(w.t, w.Hosts, 3)
		w.empty()
	})
}

// Each process finds a machine that looks dead, and has to know from the store that it finishes a job.
func TestA1_RestartsEndNoJobOfAPlainQueue(t *testing.T) {
	verify.Slow(t)
	onPlainQueues(t, agents.Config{Max: 2, MaxJobTime: time.Hour}, func(w *world) {
		old := w.fill(50 * time.Minute)
		require.NoError(w.t, w.Controller().Retire(w.t.Context(), old[0].Key, "during a job"))
		for range 4 {
			w.run(8 * time.Minute)
			require.True(w.t, old[0].Signaled)
			require.Len(w.t, old[0].Jobs, 1)
			w.Start()
		}
		w.run(15 * time.Minute)
		require.Equal(w.t, old[1:], w.live()[:1], "a restart is no reason to replace a machine")
		w.empty()
	})
}

// The machines still reach the queue. Some are idle when they are given up, and get their jobs later.
func TestA1_ANetworkCutEndsNoJobOfAPlainQueue(t *testing.T) {
	verify.Slow(t)
	onPlainQueues(t, agents.Config{Max: 3, Warm: 3, MaxJobTime: time.Hour}, func(w *world) {
		w.submit(1, 55*time.Minute)
		w.run(10 * time.Minute)
		old := w.live()
		require.Len(w.t, old, 3)
		w.cut(old, true)
		for _, h := range old {
			require.NoError(w.t, w.Controller().Retire(w.t.Context(), h.Key, "in a cut"))
		}
		w.run(10 * time.Minute)
		require.Subset(w.t, w.live(), old)
		w.submit(20, 55*time.Minute)
		w.run(55*time.Minute + 30*time.Second) // so the last jobs end long after a drain that had begun with the cut
		w.cut(old, false)
		w.run(time.Hour)
		for _, h := range old {
			require.True(w.t, h.Signaled)
			require.NotContains(w.t, w.live(), h)
		}
		require.Zero(w.t, w.Saw(p.EventDrainExpired))
	})
}

// The cut lasts for much longer than a drain may, so no drain must begin.
func TestA1_ACutOfAllMachinesEndsNoShortJob(t *testing.T) {
	verify.Slow(t)
	onPlainQueues(t, agents.Config{Max: 3, MaxJobTime: 5 * time.Minute}, func(w *world) {
		old := w.fill(4 * time.Minute)
		w.run(time.Hour) // the end of their trial
		w.cut(old, true)
		w.run(55 * time.Minute)
		w.cut(old, false)
		w.run(10 * time.Minute)
		require.Len(w.t, w.Workers(), 3, "no machine is replaced")
		require.NoError(w.t, w.stats().Err)
	})
}

// sshboot would kill the agent, and can reach a machine whose shim cannot reach the service.
func TestA1_ASilentShimOverSSHKeepsItsMachine(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, MaxJobTime: time.Hour}, func(w *world) {
		w.run(0)
		w.JoinsAs, w.System.Unlisted = "shim-a", true
		h := w.fill(10 * time.Minute)[0]
		w.change(func() { h.ReportAt = time.Now().Add(30 * time.Minute) })
		require.NoError(w.t, w.Controller().Retire(w.t.Context(), h.Key, "while its shim is silent"))
		w.run(29 * time.Minute)
		require.False(w.t, h.Signaled)
		require.Len(w.t, h.Jobs, 1)
		w.run(15 * time.Minute)
		require.NotContains(w.t, w.live(), h)
	})
}

func TestA1_ATeardownEndsNoJobOfAPlainQueue(t *testing.T) {
	onPlainQueues(t, agents.Config{Max: 2, MaxJobTime: time.Hour}, func(w *world) {
		w.fill(25 * time.Minute)
		require.NoError(w.t, w.Controller().Teardown(w.t.Context()))
		w.Stop()
		require.Equal(w.t, 2, w.Done)
		require.Empty(w.t, w.live())
		require.Empty(w.t, w.System.Agents)
	})
}

func TestAnAgentThatIgnoresSIGTERMStaysUntilItsDrainTimesOut(t *testing.T) {
	verify.Slow(t)
	onPlainQueues(t, agents.Config{Max: 1, MaxJobTime: time.Hour}, func(w *world) {
		h := w.fill(20 * time.Minute)[0]
		w.change(func() { h.Hung = true })
		require.NoError(w.t, w.Controller().Retire(w.t.Context(), h.Key, "during a job"))
		w.run(time.Hour)
		require.Contains(w.t, w.live(), h)
		w.run(15 * time.Minute)
		require.NotContains(w.t, w.live(), h)
		require.Equal(w.t, 1, w.Saw(p.EventDrainExpired))
	})
}

func TestAnOfflineAgentThatCannotBeClosedGoesWithoutSIGTERM(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.change(func() { w.System.CannotClose = true })
		w.run(10 * time.Minute)
		h := w.live()[0]
		w.change(func() { h.Hung = true })
		w.run(10 * time.Minute)
		require.NotContains(w.t, w.live(), h)
	})
}

// A new process gives each machine time to report, which does not show that it could hear a signal.
func TestARestartSendsNoSIGTERMToAFrozenMachine(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.change(func() { w.System.CannotClose = true })
		w.run(10 * time.Minute)
		h := w.live()[0]
		w.change(func() { h.Hung, h.Cut = true, true })
		w.run(3 * time.Minute)
		require.NoError(w.t, w.Controller().Retire(w.t.Context(), h.Key, "it is frozen"))
		w.restart()
		require.Contains(w.t, w.live(), h)
		w.run(20 * time.Minute)
		require.False(w.t, w.Exists(h))
	})
}

func TestANamerMustCloseItsAgents(t *testing.T) {
	withNames(t, agents.Config{Max: 2}, func(w *namer) {
		w.change(func() { w.System.CannotClose = true })
		w.submit(1, time.Minute)
		w.run(5 * time.Minute)
		require.ErrorContains(w.t, w.stats().Err, "has to list and close them")
		require.Empty(w.t, w.Hosts)
	})
}

// The machine has no job when its drain begins, and gets one just before the order to stop could reach it.
func TestA1_TheEndOfACutEndsNoJobThatHasJustBegun(t *testing.T) {
	verify.Slow(t)
	for _, before := range []time.Duration{3 * time.Second, 15 * time.Second} {
		onPlainQueues(t, agents.Config{Max: 1, Warm: 1, MaxJobTime: time.Hour}, func(w *world) {
			w.run(3 * time.Minute)
			old := w.live()
			w.cut(old, true)
			w.run(2 * time.Minute)
			require.NoError(w.t, w.Controller().Retire(w.t.Context(), old[0].Key, "during a cut"))
			w.run(2 * time.Minute)
			w.submit(1, 20*time.Minute)
			w.run(before)
			require.Len(w.t, old[0].Jobs, 1)
			w.cut(old, false)
			w.run(25 * time.Minute)
			require.Equal(w.t, 1, w.Done)
			require.Zero(w.t, w.left(old))
		})
	}
}

func TestA1_AnAgentThatConnectsAsItsMachineLeavesFinishesItsJob(t *testing.T) {
	verify.Slow(t)
	for _, age := range []time.Duration{61 * time.Second, 62 * time.Second, 63 * time.Second, 65 * time.Second} {
		onPlainQueues(t, agents.Config{Max: 2, SingleUse: true, MaxJobTime: time.Hour}, func(w *world) {
			w.submit(2, 20*time.Minute)
			w.run(20 * time.Second)
			w.run(time.Until(w.Hosts[0].RentedAt.Add(age)))
			require.NoError(w.t, w.Process().Resize(pool.Size{Max: 1}))
			w.run(45 * time.Minute)
			require.Equal(w.t, 2, w.Done)
		})
	}
}

// sshboot cannot reach the shim of an orphan, so its own drain decides there.
func TestA1_AnOrphanOfAPlainQueueFinishesItsJob(t *testing.T) {
	onPlainQueues(t, agents.Config{Max: 2, MaxJobTime: time.Hour}, func(w *world) {
		if w.JoinsAs != "a" {
			return
		}
		w.run(time.Minute)
		backup := new(fakebackend.Store)
		for record, err := range w.Store.Load(w.t.Context()) {
			require.NoError(w.t, err)
			require.NoError(w.t, backup.Commit(w.t.Context(), []p.Record{record}))
		}
		old := w.fill(25 * time.Minute)
		w.Stop()
		w.Store = backup
		w.Start()
		w.run(5 * time.Minute)
		require.True(w.t, w.Controller().Status().Paused)
		require.NoError(w.t, w.Controller().Resume(w.t.Context()))
		w.run(40 * time.Minute)
		require.Zero(w.t, w.left(old))
		w.empty()
	})
}

func TestWorkersOfAFullQueueNeverLookIdle(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		w.System.Unlisted = true
		w.submit(100, time.Minute)
		for i := range 60 {
			if i == 30 {
				w.restart()
				w.run(10 * time.Second) // it takes two surveys to see that jobs keep waiting
			}
			w.run(5 * time.Second)
			require.Zero(w.t, w.stats().Idle, "after %d steps", i)
		}
		require.Equal(w.t, 2, w.stats().Busy)
	})
}

// This file tests what a scaler concludes about a queue that knows only its length.

package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

func withoutList(t *testing.T, config agents.Config, test func(*world), prepare ...func(*world)) {
	inWorld(t, config, test, append(prepare, func(w *world) { w.change(func() { w.System.Unlisted = true }) })...)
}

func withAndWithoutProbe(t *testing.T, config agents.Config, test func(*world)) {
	t.Run("no probe", func(t *testing.T) { withoutList(t, config, test) })
	t.Run("probe", func(t *testing.T) { withoutList(t, config, test, addProbe) })
}

func TestAQueueThatKnowsOnlyItsLength(t *testing.T) {
	verify.Slow(t)
	for _, singleUse := range []bool{false, true} {
		withAndWithoutProbe(t, agents.Config{Max: 3, SingleUse: singleUse}, func(w *world) {
			w.submit(6, 20*time.Minute)
			w.run(time.Hour)
			require.Equal(w.t, 6, w.Done)
			require.Zero(w.t, w.Status().Halted)
			w.requireEmpty()
			require.Equal(w.t, len(w.Hosts), w.System.Calls["remove"], "what Enroll has made must be removed")
		})
	}
}

func TestJobsThatWaitBesideUnlistedAgentsGetMachines(t *testing.T) {
	withAndWithoutProbe(t, agents.Config{Max: 9}, func(w *world) {
		w.submit(2, time.Hour)
		w.run(5 * time.Minute)
		w.submit(2, time.Hour)
		w.run(2 * time.Minute)
		require.Empty(w.t, w.System.Queue)
		require.Len(w.t, w.Hosts, 4)
	})
}

func TestOnlyAProbeKeepsSIGTERMFromALongJob(t *testing.T) {
	for _, probed := range []bool{false, true} {
		withoutList(t, agents.Config{Max: 1}, func(w *world) {
			if probed {
				w.useProbe()
			}
			w.submit(1, time.Hour)
			w.run(30 * time.Minute)
			require.Equal(w.t, !probed, w.Hosts[0].Signaled)
			w.run(time.Hour)
			require.Equal(w.t, 1, w.Done)
			w.requireEmpty()
		})
	}
}

// Until its shim has reported, the next process knows nothing about an agent.
func TestARestartRentsNothingForUnlistedAgents(t *testing.T) {
	withAndWithoutProbe(t, agents.Config{Max: 9, Warm: 2}, func(w *world) {
		for range 5 {
			w.run(7 * time.Minute)
			w.Start()
		}
		require.Len(w.t, w.Hosts, 2)
		require.Equal(w.t, w.Hosts, w.live())
	})
}

// All agents are offline at once, but no machine says otherwise. A doubt would rent a machine to test the list.
func TestAListFromTheShimsIsNeverInDoubt(t *testing.T) {
	withAndWithoutProbe(t, agents.Config{Max: 9, Warm: 2}, func(w *world) {
		w.run(10 * time.Minute)
		old, rented := w.live(), w.Rented() // a round may have come before the probe was added, and rented two more
		require.Len(w.t, old, 2)
		w.cut(old, true)
		w.run(4 * time.Minute)
		require.NoError(w.t, w.stats().Err)
		require.Len(w.t, w.Hosts, rented+2, "the silent machines are no supply")
		w.cut(old, false)
		w.run(20 * time.Minute)
		require.Equal(w.t, 2, w.stats().Idle)
		require.Len(w.t, w.live(), 2)
	})
}

func TestUnlistedAgentsThatExitTripTheBreaker(t *testing.T) {
	verify.Slow(t)
	withAndWithoutProbe(t, agents.Config{Max: 9}, func(w *world) {
		w.run(time.Minute)
		w.ConnectTime = time.Hour
		w.submit(6, time.Minute)
		w.runWith(30*time.Minute, "v1", func(h *jobworld.Host, _ int) {
			if h.Started && h.Status == "" {
				h.Exit("1")
			}
		})
		require.ErrorContains(w.t, w.stats().Err, "one at a time")
		require.LessOrEqual(w.t, len(w.live()), 1)
		w.ConnectTime = time.Second
		w.run(2 * time.Hour)
		require.Equal(w.t, 6, w.Done)
		require.NoError(w.t, w.stats().Err)
	})
}

func TestAProbeShowsAnUnlistedAgentThatTakesNoJob(t *testing.T) {
	withoutList(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		w.useProbe()
		w.run(10 * time.Minute)
		deaf := w.live()[0]
		w.change(func() { deaf.Unfit = true })
		w.submit(1, time.Minute)
		w.run(10 * time.Minute)
		require.True(w.t, deaf.Signaled)
		require.Equal(w.t, 1, w.Done)
	})
}

// Without a probe, an agent that cannot get the job looks busy. That is a limit which the manual names.
func TestOnlyAProbeBrakesForAJobThatNoUnlistedAgentGets(t *testing.T) {
	verify.Slow(t)
	withoutList(t, agents.Config{Max: 6}, func(w *world) {
		w.block(1)
		w.run(3 * time.Hour)
		require.Len(w.t, w.live(), 6)
		require.Len(w.t, w.Hosts, 6, "the group stays at Max, and exchanges no machine")
	})
	withoutList(t, agents.Config{Max: 6}, func(w *world) {
		w.useProbe()
		unblock := w.block(1)
		require.Less(w.t, w.bill(3*time.Hour), 180)
		require.ErrorContains(w.t, w.stats().Err, "only for a try")
		unblock()
		w.run(90 * time.Minute)
		require.Equal(w.t, 1, w.Done)
	})
}

func TestAnImageWhoseUnlistedAgentsExitIsHalted(t *testing.T) {
	withAndWithoutProbe(t, agents.Config{Max: 2}, func(w *world) {
		w.submit(1, time.Minute)
		w.run(time.Hour)
		w.setImage("exits 1")
		w.submit(1, time.Minute)
		w.run(time.Hour)
		require.Equal(w.t, 2, w.Done)
		w.requireFallback("v1")
	})
}

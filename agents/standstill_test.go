// This file tests what the status says about a queue and its workers.

package agents_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/supervise/needs"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/status"
)

const green, amber = 0, 1

func (w *world) shown(path string) string { return fetch(status.Handler(w.Controller()), path) }

func (w *world) urgency() int {
	var view struct{ Badge struct{ Urgency int } }
	require.NoError(w.t, json.Unmarshal([]byte(w.shown("/status.json")), &view))
	return view.Badge.Urgency
}

func (w *world) staysGreenFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		w.run(20 * time.Second)
		require.Equal(w.t, green, w.urgency(), w.stats().Detail)
	}
}

// The workers may have lost their broker, or the length may include a job that runs. Long jobs look the same, so the
// badge never turns red, which would fail a monitor.
func TestAQueueThatStandsStillBesideWorkersNeedsAttention(t *testing.T) {
	withoutList(t, agents.Config{Max: 3}, func(w *world) {
		unblock := w.block(1)
		w.staysGreenFor(5 * time.Minute)
		w.run(10 * time.Minute)
		require.Len(w.t, w.live(), 3)
		require.Equal(w.t, amber, w.urgency())
		require.Contains(w.t, w.stats().Detail, "nothing shows whether the workers have jobs")
		require.Contains(w.t, w.shown("/status.json"), `"needsProbe":true`)
		require.NoError(w.t, w.stats().Err)

		w.run(time.Hour)
		require.ErrorContains(w.t, w.stats().Err, "the queue does not get shorter")
		require.Equal(w.t, amber, w.urgency())

		unblock()
		w.run(2 * time.Minute)
		require.NoError(w.t, w.stats().Err)
		require.Equal(w.t, green, w.urgency())
	})
}

// The program has always worked like this, so nothing but the page may say that it does not.
func TestAQueueThatMayWorkIsNoError(t *testing.T) {
	verify.Slow(t)
	t.Run("long jobs", func(t *testing.T) {
		withoutList(t, agents.Config{Max: 3}, func(w *world) {
			w.submit(4, 2*time.Hour)
			w.run(90 * time.Minute)
			require.Equal(w.t, amber, w.urgency())
			require.NoError(w.t, w.stats().Err)
		})
	})
	t.Run("jobs come faster than they are done", func(t *testing.T) {
		withoutList(t, agents.Config{Max: 2}, func(w *world) {
			for range 70 * 6 {
				w.submit(3, time.Minute)
				w.run(10 * time.Second)
			}
			require.Greater(w.t, w.Done, 100)
			require.Equal(w.t, amber, w.urgency(), "no survey has seen a shorter queue")
			require.NoError(w.t, w.stats().Err)
		})
	})
}

func TestFailingSurveysDoNotHideAQueueThatStandsStill(t *testing.T) {
	withoutList(t, agents.Config{Max: 1}, func(w *world) {
		failFor := func(d time.Duration) {
			w.fail(errDown, "survey")
			w.run(d)
			require.ErrorIs(w.t, w.stats().Err, errDown)
			w.fail(nil)
		}
		w.block(1)
		w.run(3 * time.Minute)
		failFor(10 * time.Minute)
		w.run(20 * time.Second)
		require.Equal(w.t, green, w.urgency(), "nobody has seen the queue meanwhile")
		for range 3 {
			failFor(20 * time.Second)
			w.run(2 * time.Minute)
		}
		require.Equal(w.t, amber, w.urgency())
	})
}

func TestARestartDoesNotHideAQueueThatStandsStill(t *testing.T) {
	const alarmKey = "agents-still/w/"
	restart := func(w *world) {
		w.Start() // which kills the last process
		w.run(20 * time.Second)
	}
	t.Run("it stays", func(t *testing.T) {
		withoutList(t, agents.Config{Max: 3}, func(w *world) {
			unblock := w.block(1)
			w.run(15 * time.Minute)
			restart(w)
			require.Equal(w.t, amber, w.urgency())
			require.NoError(w.t, w.stats().Err)
			unblock()
			w.run(time.Minute)
			require.Equal(w.t, green, w.urgency())
			require.Empty(w.t, w.Controller().Memos(alarmKey))
		})
	})
	t.Run("it is a fault, and the run ends", func(t *testing.T) {
		withoutList(t, agents.Config{Max: 3}, func(w *world) {
			w.block(1)
			w.run(65 * time.Minute)
			w.fail(errDown, "survey")
			restart(w)
			w.fail(nil)
			w.run(20 * time.Second)
			require.ErrorContains(w.t, w.stats().Err, "more workers have started than jobs wait")
			require.NoError(w.t, w.Controller().Teardown(w.t.Context()))
			w.run(time.Minute)
			require.Empty(w.t, w.Controller().Memos(alarmKey))
		})
	})
	t.Run("the queue has moved meanwhile", func(t *testing.T) {
		withoutList(t, agents.Config{Max: 1}, func(w *world) {
			w.submit(3, 20*time.Minute)
			w.run(15 * time.Minute)
			require.Equal(w.t, amber, w.urgency())
			w.Stop()
			w.run(10 * time.Minute)
			restart(w)
			require.Equal(w.t, 1, w.stats().Waiting)
			require.Equal(w.t, green, w.urgency())
		})
	})
}

func TestNewWorkersDoNotHideAQueueThatStandsStill(t *testing.T) {
	withoutList(t, agents.Config{Max: 100}, func(w *world) {
		w.block(1)
		w.run(35 * time.Minute)
		require.Less(w.t, len(w.live()), 100)
		require.Equal(w.t, amber, w.urgency())
	})
}

func TestAQueueThatMovesNeedsNoAttention(t *testing.T) {
	verify.Slow(t)
	withAndWithoutProbe(t, agents.Config{Max: 2}, func(w *world) {
		w.submit(40, 3*time.Minute)
		w.staysGreenFor(45 * time.Minute)
		require.NotZero(w.t, w.stats().Waiting)
	})
}

func TestJobsThatAreKnownToRunExplainAQueue(t *testing.T) {
	verify.Slow(t)
	story := func(w *world) {
		w.submit(3, 3*time.Hour)
		w.staysGreenFor(25 * time.Minute)
		w.run(2 * time.Hour)
		require.NoError(w.t, w.stats().Err)
		require.Contains(w.t, w.stats().Detail, "all machines are in use")
	}
	inWorld(t, agents.Config{Max: 2}, story)
	withoutList(t, agents.Config{Max: 2}, func(w *world) { w.useProbe(); story(w) })
}

func TestWorkersThatStillStartAreNotCalledIdle(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		w.ConnectTime = time.Hour
		w.submit(9, time.Minute)
		for range 6 {
			w.run(30 * time.Second)
			require.Equal(w.t, "machines are still starting, and the group's maximum is 2", w.stats().Detail)
		}
	})
}

func TestAnOfflineAgentIsNotIdle(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.run(time.Hour)
		require.Equal(w.t, green, w.urgency())
		hung := w.live()[0]
		w.change(func() { hung.Hung = true })
		w.run(2 * time.Minute)
		require.Equal(w.t, 1, w.stats().Idle)
		require.Contains(w.t, w.shown("/slots.json"), `"activity":"offline"`)
		require.Regexp(w.t, `The agent of w-\d is offline`, w.shown("/status.json"))
		require.Equal(w.t, amber, w.urgency())
	})
}

func TestAWorkerThatLeavesForANewHeadSaysSo(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		var h head
		h.moveTo("10.0.0.1")
		require.True(w.t, w.Controller().Tenant("w").(needs.User).UseNeeds(&h))
		w.submit(1, time.Hour)
		w.run(5 * time.Minute)
		page := status.Handler(w.Controller())
		h.moveTo("10.0.0.2")
		w.run(2 * time.Minute)
		require.Regexp(w.t, `Deleting w-0[^"]*a group that it needs has other addresses now`, fetch(page, "/status.json"))
		require.Contains(w.t, w.shown("/slot.json?id=w-0"), "a group that it needs has other addresses now")
		require.NotContains(w.t, w.shown("/slot.json?id=w-0"), "released")
	})
}

// The successor of a failed machine is ready long before it fails too, so no slot looks amiss meanwhile.
func TestABadDeployIsNotGreenBetweenItsFailures(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 1}, func(w *world) {
		w.run(time.Hour)
		w.setImage("mute")
		for i := 0; w.Status().HaltReason == ""; i++ {
			require.Less(w.t, i, 100, "no machine fails")
			w.run(30 * time.Second)
		}
		require.Contains(w.t, w.shown("/status.json"), "New machines of w have failed")
		for i := 0; w.Status().Halted == 0; i++ {
			require.Less(w.t, i, 200, "the rollout does not halt")
			require.NotEqual(w.t, green, w.urgency())
			w.run(30 * time.Second)
		}
	})
}

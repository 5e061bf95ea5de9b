// This file tests leases whose end is announced.

package leaving_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// The clock of a running service jumps a year ahead and back again. Then a spot notice comes. No
// healthy node may go.
func TestClockJumps(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	w.watch()
	w.skew = 365 * day
	w.run(10 * time.Minute)
	w.skew = 0
	w.run(10 * time.Minute)
	m := w.job("w-1", 2*time.Hour)
	w.notice(m, 5*time.Hour)
	w.run(6 * time.Hour)
	w.expectNoJobKilled()
	assert.True(t, w.fewest == 3 && w.Cloud.LiveTotal() == 3, "fewest %d, machines %d", w.fewest, w.Cloud.LiveTotal())
}

// Jobs may take a week. A node that finishes its work gets a spot notice and vanishes. DrainNode
// talks to the agent, so it only times out from then on. The rollout has to go on.
//
// After https://github.com/aws/karpenter-provider-aws/issues/9226
func TestSpotMachineTakenWhileItDrains(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended))
	w.Config.Retry.DrainTimeout = 7 * day
	w.up()
	m := w.job("w-0", 2*day)
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.DrainNode && w.Cloud.LiveKey(c.Key) == 0 {
			return fakebackend.Error()
		}
		return c.Outcome
	}
	w.setImage("v2")
	w.run(10 * time.Minute)
	require.True(t, m.Drained, "w-0 finishes its work")
	w.notice(m, 2*time.Minute)
	w.run(day)
	why, _ := w.c.Explain("w-0")
	assert.True(t, w.c.Status().Converged, "a day after the announced end: %v", why)
}

// A node has two minutes left. It has to be told to take no more work.
//
// After https://github.com/aws/karpenter-provider-aws/issues/3005
func TestSpotNoticeDrainsNothing(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	m := w.in("w-1")
	w.notice(m, 2*time.Minute)
	w.run(110 * time.Second)
	assert.True(t, m.Drained, "ten seconds before its end the node still takes new work")
}

// Every machine gets a notice when it is ready. It has to work for a fair part of its lease.
func TestShortLeases(t *testing.T) {
	verify.Slow(t)
	w := newWorld(t, group("w", 4, recommended))
	w.onReady = func(m *machine) { w.notice(m, time.Hour) }
	w.start()
	w.run(day)
	t.Log(w.rented("v1"))
	assert.True(t, w.rented("v1") <= 320, "%d machines were rented", w.rented("v1"))
}

// A boot takes 120 s, the notice 90 s, and the node drains after half of it. So a node is
// missing for 75 s.
func TestStandInOutlivesTheNotice(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	w.notice(w.in("w-0"), 90*time.Second)
	missing := 0
	for range 600 {
		if w.run(time.Second); w.serving("") < 2 {
			missing++
		}
	}
	assert.InDelta(t, 75, missing, 2)
}

// A backend polls its provider, and repeats the notice each time.
func TestLastCall(t *testing.T) {
	for notice, lastCall := range map[time.Duration]time.Duration{30 * time.Minute: 15 * time.Minute, 3 * time.Hour: 2 * time.Hour} {
		w := newWorld(t, group("w", 1, provisioning.Rollout{})).up()
		m, end := w.in("w-0"), w.Now().Add(notice)
		took := w.until(notice, func() bool {
			w.sink(m).LeaseEnds(end.Sub(w.Now()))
			return m.Drained
		})
		assert.InDelta(t, lastCall, took, float64(10*time.Second))
	}
}

func TestLeaseThatIsRenewedNeverEnds(t *testing.T) {
	for _, every := range []time.Duration{time.Minute, 10 * time.Minute} {
		w := newWorld(t, group("w", 1, provisioning.Rollout{})).up()
		m := w.in("w-0")
		for range 60 {
			require.True(t, w.c.LeaseEnds(m.Key.Token(), 30*time.Minute))
			w.run(every)
		}
		assert.False(t, m.Drained)
		assert.False(t, w.c.LeaseEnds("no such token", time.Minute))
	}
}

func TestNoticedNodesGoInTheBudget(t *testing.T) {
	w := newWorld(t, group("w", 4, recommended)).up()
	w.watch()
	for i := range 4 {
		w.notice(w.in(slot(i)), 30*time.Minute)
	}
	w.run(time.Minute)
	assert.Contains(t, w.explain("w-3"), "waits for its turn to leave: 4 are up, and 4 of 4 have to stay up")
	w.run(time.Hour)
	assert.Equal(t, 4, w.fewest)
	assert.Equal(t, 4+4+1, w.rented("v1"))
}

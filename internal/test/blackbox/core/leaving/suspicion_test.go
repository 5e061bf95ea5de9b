// This file tests nodes that seem lost.

package leaving_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// The provider's list lacks a machine that runs. It must be neither destroyed nor forgotten.
//
// After https://github.com/cloudbase/garm/issues/96
func TestListLacksARunningMachine(t *testing.T) {
	w := newWorld(t, group("w", 4, recommended)).up()
	m := w.job("w-3", 5*time.Hour)
	w.unlisted = func(listed provisioning.Machine) bool { return listed.Key == m.Key }
	w.run(6 * time.Hour)
	w.expectNoJobKilled()
	w.setCount("w", 3)
	w.run(time.Minute)
	assert.True(t, w.Cloud.LiveTotal() == 3, "%d machines are left", w.Cloud.LiveTotal())
}

// For half an hour the service hears none of 80 busy nodes. The provider says that they all run.
// None may be destroyed.
//
// After https://github.com/gardener/machine-controller-manager/pull/482
func TestNetworkCutSeenAtOnce(t *testing.T) { networkCut(t, 0) }

// Each node is checked every five minutes, so the reports come one after another.
func TestNetworkCutSeenOverFiveMinutes(t *testing.T) { networkCut(t, 5*time.Minute) }

func networkCut(t *testing.T, spread time.Duration) {
	w := newWorld(t, group("w", 80, recommended)).up()
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap || c.Kind == provisioning.DrainNode {
			return fakebackend.Ambiguous()
		}
		return c.Outcome
	}
	for i := range 80 {
		m := w.job(slot(i), 45*time.Minute)
		for at := spread * time.Duration(i) / 80; at < 30*time.Minute; at += 5 * time.Minute {
			w.after(at, func() { w.suspect(m) })
		}
	}
	w.run(30 * time.Minute)
	w.OnCall = nil
	w.run(time.Hour)
	w.expectNoJobKilled()
}

// After a restart the first Follow of a busy node says that it is lost. The second one, a second
// later, finds it. The provider lists it all the time. It has to stay.
//
// After https://github.com/dstackai/dstack/issues/2626
func TestShortLossOfContact(t *testing.T) {
	w := newWorld(t, group("w", 4, recommended)).up()
	m := w.job("w-1", 5*time.Hour)
	w.stop()
	calls := 0
	w.onFollow = func(req provisioning.FollowRequest) error {
		if req.Key == m.Key {
			if calls++; calls == 1 {
				return provisioning.LeaseLost(errors.New("not found"))
			}
		}
		return nil
	}
	w.start()
	w.run(10 * time.Second)
	require.True(t, calls == 2, "Follow was repeated")
	w.run(2 * time.Hour)
	w.expectNoJobKilled()
}

// Twelve GPU slots are sold out and never had a machine. In another group one of ten nodes hangs,
// which is reported every minute. That is no outage, so it has to be replaced.
//
// After https://github.com/kubernetes/autoscaler/issues/10161
func TestSoldOutGroupStopsRepairs(t *testing.T) {
	verify.Slow(t)
	w := newWorld(t, group("w", 10, recommended), group("gpu", 0, recommended)).up()
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.CreateLease && c.Spec.GroupID == "gpu" {
			return fakebackend.OutOfCapacity()
		}
		return c.Outcome
	}
	w.setCount("gpu", 12)
	hung := w.in("w-3")
	for range 6 * 60 {
		w.suspect(hung)
		w.run(time.Minute)
	}
	assert.True(t, !w.exists(hung), "the node that hangs is still there after six hours")
}

// The provider takes 60 of 100 spot machines without a report, and confirms that each is gone.
// Their replacements work. The group has to be complete within an hour.
//
// After https://github.com/dstackai/dstack/issues/2732
func TestSpotPoolTakenSilently(t *testing.T) {
	w := newWorld(t, group("w", 100, recommended)).up()
	for i := range 60 {
		w.Cloud.Remove(slot(i))
	}
	took := w.until(day, func() bool { return w.serving("") == 100 })
	assert.True(t, took <= time.Hour, "the group is complete after %v; a machine boots in %v", took, bootTime)
}

// reportAll reports each node for which silent returns true, every minute.
func (w *world) reportAll(d time.Duration, silent func(*machine) bool) {
	for range d / time.Minute {
		for _, live := range w.Cloud.Machines() {
			if m := w.Host(live.Key); w.serves(m) && silent(m) {
				w.suspect(m)
			}
		}
		w.run(time.Minute)
	}
}

// A wrong check, or a network cut of a day, costs one node.
func TestEveryNodeSeemsSilentForADay(t *testing.T) {
	verify.Slow(t)
	for _, cut := range []bool{false, true} {
		w := newWorld(t, group("w", 12, recommended)).up()
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if cut && (c.Kind == provisioning.StartBootstrap || c.Kind == provisioning.DrainNode) {
				return fakebackend.Ambiguous()
			}
			return c.Outcome
		}
		w.reportAll(day, func(*machine) bool { return true })
		w.OnCall = nil
		w.run(3 * time.Hour)
		gone := 0
		for i := range 12 {
			gone += min(1, w.Cloud.Destroyed(slot(i)))
		}
		assert.True(t, gone <= 1 && w.c.Status().Converged, "cut %v: %d nodes were replaced; %v", cut, gone, w.c.ExplainCluster())
	}
}

// Agents are dead for good and answer no DrainNode. Each gets its DrainTimeout, and a stand-in works meanwhile.
func TestDeadAgentsAreReplacedInTime(t *testing.T) {
	verify.Slow(t)
	for dead, limit := range map[int]time.Duration{1: 75 * time.Minute, 10: 2 * time.Hour, 40: 9 * time.Hour} {
		w := newWorld(t, group("w", 40, recommended)).up()
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.DrainNode && int(c.Key.Attempt) <= dead {
				return fakebackend.Error()
			}
			return c.Outcome
		}
		began := w.Now()
		for first := true; first || !w.c.Status().Converged && w.Now().Sub(began) < day; first = false {
			w.reportAll(time.Minute, func(m *machine) bool { return int(m.Key.Attempt) <= dead })
			if dead == 1 && w.Now().Sub(began) == 15*time.Minute {
				assert.True(t, w.c.Status().Groups[0].Up == 40, "no stand-in: %v", w.c.ExplainCluster())
			}
		}
		took := w.Now().Sub(began)
		t.Log(dead, took)
		standIns := w.rented("v1") - 40 - dead
		assert.True(t, took <= limit && standIns == min(dead, 16), "%d dead agents take %v and %d stand-ins", dead, took, standIns)
	}
}

// Downtime does not count, so a new process has time to withdraw the suspicion, too.
func TestSuspicionThatIsWithdrawn(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	var events []string
	w.onEvent = func(e provisioning.Event) {
		if e.Kind == provisioning.EventSuspected || e.Kind == provisioning.EventSuspicionEnded {
			events = append(events, e.String())
		}
	}
	m := w.in("w-1")
	w.suspect(m)
	w.run(10 * time.Second)
	w.restart(time.Hour)
	w.run(40 * time.Second)
	w.sink(m).Alive()
	w.run(time.Hour)
	assert.False(t, m.Drained)
	assert.Equal(t, 3, w.rented("v1"))
	assert.Equal(t, []string{"Suspected w-1#2: no heartbeat", "SuspicionEnded w-1#2"}, events)
}

func TestBrakeDoublesItsPlaces(t *testing.T) {
	for share, want := range map[float64][]int{0: {1, 3, 7}, 1: {7, 7, 7}} {
		w := newWorld(t, group("w", 20, provisioning.Rollout{}))
		w.Config.MaxLossShare = share
		w.Config.Shape.Groups[0].Health = provisioning.Health{ToleranceSeconds: 60, MaxUnreplaced: provisioning.Percent(100)}
		w.up()
		for range 2 { // it starts anew
			before := w.rented("v1")
			for i := range 7 {
				w.suspect(w.in(slot(i)))
			}
			for _, replaced := range want {
				w.run(bootTime)
				require.Equal(t, replaced, w.rented("v1")-before)
				if replaced < 7 {
					assert.Contains(t, w.explain("w-6"), "suspected, and is replaced after the replacement of another node")
				}
			}
			w.run(time.Hour)
		}
	}
}

// The machines live, and their agents are dead for good. That looks like an outage.
func TestBothAgentsOfAGroupAreDead(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	dead := func(m *machine) bool { return m.Key.Attempt <= 2 }
	for i, wait := range []time.Duration{59, 12, 10} {
		w.reportAll(wait*time.Minute, dead)
		require.Equal(t, 2+i, w.rented("v1"))
	}
	assert.True(t, w.c.Status().Converged)
}

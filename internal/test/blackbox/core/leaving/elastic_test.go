package leaving_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// These tests resize a group as a pool or a scaler does.

// emptied returns a group without nodes whose fallback is v1. A failed slot waits for at least
// half a minute, so a test can give it up after exactly one failure.
func emptied(t *testing.T) *world {
	w := newWorld(t, group("w", 1, recommended))
	w.Config.Retry.InitialDelay = time.Minute
	w.up().setCount("w", 0)
	w.run(time.Minute)
	return w
}

// borrow keeps one slot for some time.
func (w *world) borrow(d time.Duration) {
	w.setCount("w", 1)
	w.run(d)
	w.setCount("w", 0)
	w.run(time.Minute)
}

// bootsOnly lets an image boot on the chosen machines, which it counts from 1.
func bootsOnly(image string, works func(nth int) bool) func(fakebackend.Call) fakebackend.Outcome {
	nth := 0
	return func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == image {
			if nth++; !works(nth) {
				return fakebackend.Rejected()
			}
		}
		return c.Outcome
	}
}

func (w *world) count(kind provisioning.EventKind) *int {
	n, next := new(int), w.onEvent
	w.onEvent = func(e provisioning.Event) {
		if e.Kind == kind {
			*n++
		}
		if next != nil {
			next(e)
		}
	}
	return n
}

func (w *world) fallback() string {
	spec, _ := w.c.Fallback("w")
	return spec.Shape.Image
}

func TestFailuresOutlastTheirSlotsAndRestarts(t *testing.T) {
	w := emptied(t)
	w.OnCall = failing(provisioning.StartBootstrap, "bad", fakebackend.Rejected())
	w.setImage("bad")
	for range 3 {
		require.False(t, w.halted())
		w.borrow(10 * time.Second)
		w.restart(time.Minute)
		w.run(time.Minute)
	}
	require.Equal(t, 3, w.rented("bad"))
	status := w.c.Driver().StatusOf("w")
	require.Equal(t, 3, status.Halted, "an empty group shows its halt")
	require.Contains(t, status.HaltReason, "could not start the boot")

	w.setCount("w", 1)
	w.run(5 * time.Minute)
	require.Equal(t, 1, w.serving("v1"))
}

func TestTheFailuresOfSlotsThatAreGoneAreInTheState(t *testing.T) {
	w := emptied(t)
	w.OnCall = failing(provisioning.StartBootstrap, "bad", fakebackend.Rejected())
	w.setImage("bad")
	w.borrow(10 * time.Second)
	w.borrow(10 * time.Second)
	text, err := json.Marshal(w.c.Snapshot())
	require.NoError(t, err)
	require.Contains(t, string(text), `"failed":2`)
	var state provisioning.ClusterState
	require.NoError(t, json.Unmarshal(text, &state))
	again, err := json.Marshal(&state)
	require.NoError(t, err)
	require.JSONEq(t, string(text), string(again))
}

func TestRetryForgetsTheFailuresOfSlotsThatAreGone(t *testing.T) {
	w := emptied(t)
	w.OnCall = failing(provisioning.StartBootstrap, "bad", fakebackend.Rejected())
	w.setImage("bad")
	for range 2 {
		for range 3 {
			require.False(t, w.halted())
			w.borrow(10 * time.Second)
		}
		require.True(t, w.halted())
		require.NoError(t, w.c.Retry("w"))
		w.run(time.Minute)
	}
}

func TestRareFailedBootsHaltNothing(t *testing.T) {
	w := emptied(t)
	failed := w.count(provisioning.EventAttemptFailed)
	w.OnCall = bootsOnly("v2", func(nth int) bool { return nth%5 != 0 })
	w.setImage("v2")
	for i := 1; i <= 40; i++ {
		if i%5 == 0 {
			w.borrow(10 * time.Second)
		} else {
			w.borrow(5 * time.Minute)
		}
	}
	require.Equal(t, 8, *failed)
	require.False(t, w.halted())
}

func TestOneLuckyBootEndsNoTrial(t *testing.T) {
	w := emptied(t)
	done := w.count(provisioning.EventRolloutDone)
	w.OnCall = bootsOnly("bad", func(nth int) bool { return nth == 1 })
	w.setImage("bad")
	w.borrow(10 * time.Minute)
	require.Equal(t, 1, *done)

	w.restart(time.Hour)
	w.setCount("w", 3)
	w.run(10 * time.Minute)
	require.True(t, w.halted())
	require.Equal(t, 3, w.serving("v1"))
}

// haltedWithOneMachine returns a group that has shrunk to the only machine on which its new
// image has worked.
func haltedWithOneMachine(t *testing.T) *world {
	w := emptied(t)
	w.OnCall = bootsOnly("flaky", func(nth int) bool { return nth == 1 })
	w.setImage("flaky")
	w.setCount("w", 4)
	w.run(10 * time.Minute)
	require.True(t, w.halted())
	w.setCount("w", 1)
	w.run(2 * time.Hour)
	require.Equal(t, 1, w.serving("flaky"))
	return w
}

func TestAGroupThatShrinksEndsNoHalt(t *testing.T) {
	w := haltedWithOneMachine(t)
	require.True(t, w.halted())
	require.True(t, w.c.Status().Converged)
	w.setCount("w", 4)
	w.run(5 * time.Minute)
	require.Equal(t, 3, w.serving("v1"))
}

func TestAHaltedSpecIsNoFallback(t *testing.T) {
	w := haltedWithOneMachine(t)
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image != "v1" {
			return fakebackend.Rejected()
		}
		return c.Outcome
	}
	for _, image := range []string{"bad", "worse", "worst"} {
		w.setImage(image)
		w.run(time.Second)
		require.Equal(t, "v1", w.fallback(), image)
		w.restart(time.Minute) // the second list chooses the fallback again
		w.run(time.Hour)
		require.Equal(t, "v1", w.fallback(), image)
		require.Equal(t, 1, w.serving("flaky"))
	}

	w.setImage("flaky") // now somebody has accepted it
	w.run(time.Hour)
	w.setImage("bad")
	w.run(time.Second)
	require.Equal(t, "flaky", w.fallback())
}

func TestABootEndsTheLongDelaysOfAnOutage(t *testing.T) {
	for offset := time.Duration(0); offset < time.Hour; offset += 12 * time.Minute {
		w := newWorld(t, group("w", 10, recommended))
		w.OnCall = failing(provisioning.StartBootstrap, "", fakebackend.Rejected())
		w.start()
		w.run(4*time.Hour + offset)
		w.restart(time.Second)
		w.OnCall = nil
		w.setCount("w", 11)
		w.run(2*bootTime + 2*time.Minute)
		require.Equal(t, 11, w.serving(""), offset)
	}
}

// The last boot of the outage is still under way when the first machine gets ready.
func TestABootThatFailsAfterAnOutageDoesNotSleep(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended))
	w.OnCall = failing(provisioning.StartBootstrap, "", fakebackend.Rejected())
	w.start()
	w.run(4 * time.Hour)
	w.OnCall = failing(provisioning.StartBootstrap, "", fakebackend.Refuse())
	w.until(2*time.Hour, func() bool { return w.Cloud.LiveTotal() == 1 })
	stuck := w.in(slot(0))
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap && c.Key == stuck.Key {
			return fakebackend.Refuse()
		}
		return c.Outcome
	}
	w.setCount("w", 2)
	w.run(2 * bootTime)
	w.restart(time.Second)
	w.until(time.Hour, func() bool { return !w.exists(stuck) })
	require.Equal(t, 1, w.serving(""))
	w.run(time.Minute + bootTime)
	require.Equal(t, 2, w.serving(""))
}

func TestMachinesThatDieYoungKeepTheirDelay(t *testing.T) {
	verify.Slow(t)
	w := newWorld(t, group("w", 10, recommended))
	w.onReady = func(m *machine) { w.after(time.Minute, func() { w.sink(m).Exited("1") }) }
	w.start()
	w.run(day)
	require.Less(t, w.rented("v1"), 500)
}

// useOnce gives each machine one job of four minutes, after which its agent exits.
func (w *world) useOnce(announce bool, status string) {
	w.onReady = func(m *machine) {
		if announce {
			w.tell(provisioning.EndExpected, m)
		}
		w.after(4*time.Minute, func() { w.sink(m).Exited(status) })
	}
}

func TestAnAgentThatExitsAfterItsLastJobHasNotFailed(t *testing.T) {
	w := emptied(t)
	failed, proven := w.count(provisioning.EventAttemptFailed), w.count(provisioning.EventFallbackChanged)
	var last provisioning.Event
	record := w.onEvent
	w.onEvent = func(e provisioning.Event) {
		if record(e); e.Kind == provisioning.EventDeleting {
			last = e
		}
	}
	w.useOnce(true, "0")
	w.setImage("v2")
	w.setCount("w", 5)
	w.run(19 * time.Minute)
	require.Equal(t, "v1", w.fallback())
	w.restart(time.Second) // in the middle of the jobs
	w.run(100 * time.Minute)

	require.Zero(t, *failed)
	require.GreaterOrEqual(t, w.rented("v2"), 85, "each takes six minutes and the InitialDelay")
	require.Equal(t, 1, *proven, "although no machine was up for half an hour")
	require.Empty(t, w.fallback())
	require.EqualValues(t, "finished", last.Leaving)
	require.Equal(t, "its agent has exited after its last job", last.Reason)
	require.Equal(t, 1, w.Cloud.Calls(slot(0), provisioning.DrainNode), "only the machine with v1 was drained")
}

func TestOtherExitsCountForHaltAfter(t *testing.T) {
	for name, exit := range map[string]struct {
		announced bool
		status    string
	}{"not announced": {false, "0"}, "status 1": {true, "1"}, "unknown status": {true, ""}} {
		t.Run(name, func(t *testing.T) {
			w := emptied(t)
			w.useOnce(exit.announced, exit.status)
			w.setImage("v2")
			w.setCount("w", 1)
			w.run(time.Hour)
			require.True(t, w.halted())
			require.Equal(t, 3, w.rented("v2"))
			require.Contains(t, w.c.Driver().StatusOf("w").HaltReason, "the agent has exited")
		})
	}
}

// silentV2 is a world whose machines with the image v2 fail their checks if silent is set.
type silentV2 struct {
	*world
	silent bool
}

func (w silentV2) CheckNode(_ context.Context, req provisioning.CheckNodeRequest) error {
	if w.silent && req.Spec.Shape.Image == "v2" {
		return errors.New("no answer")
	}
	return nil
}

// The agent of such a machine does not exit. It is given back after its job.
func TestUsedMachinesProveTheSpecOnlyIfTheirHealthIsGood(t *testing.T) {
	for name, c := range map[string]struct {
		tolerance      int
		silent, proves bool
	}{"healthy": {600, false, true}, "suspected": {600, true, false}, "not watched": {0, false, false}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 1, recommended))
			if w.Config.Backend = (silentV2{w, c.silent}); c.tolerance == 0 {
				w.Config.CheckInterval = -1
			}
			w.up().setCount("w", 0)
			w.run(time.Minute)
			w.onReady = func(m *machine) {
				if w.tell(provisioning.EndExpected, m); c.silent {
					w.suspect(m)
				}
			}
			w.update(func(s *provisioning.ClusterShape) { s.Group("w").Health.ToleranceSeconds = c.tolerance })
			w.setImage("v2")
			for range 10 {
				w.borrow(5 * time.Minute)
			}
			require.Equal(t, c.proves, w.fallback() == "")
		})
	}
}

// underQuota lets the provider refuse a create while it has that many machines.
func (w *world) underQuota(machines int) {
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.CreateLease && w.Cloud.LiveKey(c.Key) == 0 && w.Cloud.LiveTotal() >= machines {
			return fakebackend.Quota()
		}
		return c.Outcome
	}
}

func TestARolloutUnderAQuotaSaysWhatToSet(t *testing.T) {
	type spec = provisioning.NodeGroupSpec
	for name, c := range map[string]struct {
		count   int
		rollout provisioning.Rollout
		advice  string
		follow  func(*spec)
	}{
		"a larger budget":  {8, provisioning.Rollout{MaxUnavailable: 1}, "set rollout.maxUnavailable to 4,", func(g *spec) { g.Rollout.MaxUnavailable = 4 }},
		"a lower count":    {8, provisioning.Rollout{MaxUnavailable: 1}, "lower the group's count or maximum to 5", func(g *spec) { g.Count = 5 }},
		"no surge":         {5, recommended, "set rollout.maxUnavailable to 1,", func(g *spec) { g.Rollout.MaxUnavailable = 1 }},
		"room for a surge": {8, recommended, "lower the group's count or maximum to 4", func(g *spec) { g.Count = 4 }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 5, c.rollout)).up()
			w.underQuota(5)
			w.setCount("w", c.count)
			w.run(time.Hour)
			require.Empty(t, w.c.Driver().StatusOf("w").Stalled, "there is no rollout")

			w.setImage("v2")
			w.run(time.Hour)
			require.Zero(t, w.serving("v2"))
			stalled := w.c.Driver().StatusOf("w").Stalled
			require.Contains(t, stalled, c.advice)
			require.Contains(t, stalled, "quota")
			require.Contains(t, w.c.ExplainCluster().String(), stalled)

			w.update(func(s *provisioning.ClusterShape) { c.follow(s.Group("w")) })
			w.run(2 * time.Hour)
			require.Zero(t, w.serving("v1"))
			require.GreaterOrEqual(t, w.serving("v2"), 4)
			require.Empty(t, w.c.Driver().StatusOf("w").Stalled)
		})
	}
}

func TestARolloutThatOnlyWaitsForBootsIsNotStalled(t *testing.T) {
	w := newWorld(t, group("w", 5, provisioning.Rollout{MaxUnavailable: 2})).up()
	w.underQuota(5)
	w.setCount("w", 6)
	w.setImage("v2")
	w.until(time.Hour, func() bool {
		require.Empty(t, w.c.Driver().StatusOf("w").Stalled)
		return false
	})
	require.Equal(t, 5, w.serving("v2"))
}

func TestAwaitsCanary(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	d := w.c.Driver()
	require.False(t, d.AwaitsCanary("w") || d.AwaitsCanary("unknown"))
	w.setImage("v2")
	w.run(time.Minute)
	require.True(t, d.AwaitsCanary("w"))
	w.setCount("w", 1)
	w.run(bootTime)
	require.False(t, d.AwaitsCanary("w"))
}

func TestOneGroupIsReadLikeAPartOfTheCluster(t *testing.T) {
	w := newWorld(t, group("a", 2, recommended), group("w", 3, recommended)).up()
	w.update(func(s *provisioning.ClusterShape) { s.Group("w").Except = []int{1} })
	w.run(time.Minute)
	d, shape := w.c.Driver(), w.c.Shape()
	var nodes []provisioning.ManagedNode
	for n := range d.Snapshot().All() {
		if n.Record.Group == "w" {
			nodes = append(nodes, n)
		}
	}
	require.Len(t, nodes, 2)
	require.Equal(t, nodes, d.NodesOf("w"))
	require.Equal(t, w.c.Status().Groups[1], d.StatusOf("w"))
	shape.Groups = shape.Groups[1:]
	require.Equal(t, shape, d.ShapeOf("w"))

	require.Empty(t, d.NodesOf("unknown"))
	require.Zero(t, d.StatusOf("unknown"))
	require.Empty(t, d.ShapeOf("unknown").Groups)
}

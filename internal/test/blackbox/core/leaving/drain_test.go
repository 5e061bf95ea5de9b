// This file tests nodes that leave with work.

package leaving_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The provider refuses all calls for 70 minutes because they are too many. So a node never hears
// that it is to finish, and begins another job. It has to be asked before it is destroyed.
//
// After https://github.com/gardener/machine-controller-manager/pull/373
func TestDrainThatNeverArrived(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	w.OnCall = func(fakebackend.Call) fakebackend.Outcome { return fakebackend.Throttled() }
	w.setCount("w", 2)
	w.run(70 * time.Minute)
	w.job("w-2", 40*time.Minute)
	w.OnCall = nil
	w.run(3 * time.Hour)
	w.expectNoJobKilled()
	assert.True(t, w.Cloud.LiveTotal() == 2, "%d machines are left", w.Cloud.LiveTotal())
}

// The count goes down and, ten minutes later, up again. Eight nodes finish long jobs and take no
// new ones. The new demand must not wait for those jobs.
//
// After https://github.com/gardener/machine-controller-manager/pull/1086
func TestDrainingNodesBlockGrowth(t *testing.T) {
	w := newWorld(t, group("w", 10, recommended))
	w.Config.Retry.DrainTimeout = 6 * time.Hour // as in examples/runners
	w.up()
	for i := range 10 {
		w.job(slot(i), 5*time.Hour)
	}
	w.setCount("w", 2)
	w.run(10 * time.Minute)
	w.setCount("w", 10)
	took := w.until(day, func() bool { return w.serving("") > 2 })
	assert.True(t, took < 10*time.Minute, "the first additional node takes work after %v", took)
	w.expectNoJobKilled()
}

// Eight nodes boot when the service is stopped for a deploy. They join and take jobs. The next
// process has a new image. They work, although the store does not say so yet.
//
// After https://github.com/github-aws-runners/terraform-aws-github-runner/issues/4391
func TestJoinedWhileTheServiceWasDown(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	w.setCount("w", 10)
	w.run(time.Minute)
	w.stop()
	w.run(3 * time.Minute)
	for i := range 10 {
		w.job(slot(i), 20*time.Minute)
	}
	next := group("w", 10, recommended)
	next.Shape.Image = "v2"
	w.Config.Shape.Groups = []provisioning.NodeGroupSpec{next}
	w.start()
	w.run(3 * time.Hour)
	w.expectNoJobKilled()
	assert.True(t, w.serving("v2") == 10, "%d of 10 nodes have the new image", w.serving("v2"))
}

// A wrong count begins to drain five nodes with long jobs. A minute later the operator stops
// everything and corrects the count. No busy machine may be destroyed during the pause.
//
// After https://github.com/aws/karpenter-provider-aws/issues/7708
func TestPauseAllAndABusyNode(t *testing.T) {
	w := newWorld(t, group("w", 5, recommended)).up()
	for i := range 5 {
		w.job(slot(i), 3*time.Hour)
	}
	w.setCount("w", 0)
	w.run(time.Minute)
	require.NoError(t, w.c.PauseAll(t.Context()))
	w.setCount("w", 5)
	w.run(4 * time.Hour)
	w.expectNoJobKilled()
	require.NoError(t, w.c.Resume(t.Context()))
	w.run(10 * time.Minute)
	assert.True(t, w.serving("") == 5, "%d of 5 nodes work after Resume", w.serving(""))
}

// No DrainNode ever leaves. The machine goes all the same.
func TestDrainThatNeverLeavesEnds(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended)).up()
	w.OnCall = failing(provisioning.DrainNode, "", fakebackend.Refuse())
	w.setCount("w", 0)
	w.run(2*time.Hour + time.Minute)
	assert.True(t, w.Cloud.LiveTotal() == 0, "%v", w.c.ExplainCluster())
}

// A node is given back during a network cut of 20 minutes, and takes a job of 50 minutes just
// before the cut ends. Once it has heard of the drain, it gets the whole DrainTimeout.
func TestDrainThatArrivesLate(t *testing.T) {
	for name, outcome := range failures {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 1, recommended)).up()
			w.OnCall = failing(provisioning.DrainNode, "", outcome)
			w.setCount("w", 0)
			w.run(20 * time.Minute)
			w.job("w-0", 50*time.Minute)
			w.OnCall = nil
			w.tearDown(time.Hour)
			w.expectNoJobKilled()
		})
	}
}

// A job never ends. Its node drains for half an hour, and then something happens for two hours.
func TestTimeOfADrain(t *testing.T) {
	for name, row := range map[string]struct {
		happen func(*world)
		left   time.Duration
	}{
		"downtime":      {func(w *world) { w.restart(2 * time.Hour) }, 30 * time.Minute},
		"shorter limit": {func(w *world) { w.Config.Retry.DrainTimeout = time.Minute; w.restart(2 * time.Hour) }, 30 * time.Minute},
		"longer limit":  {func(w *world) { w.Config.Retry.DrainTimeout = 2 * time.Hour; w.restart(2 * time.Hour) }, 90 * time.Minute},
		"Pause":         {func(w *world) { require.NoError(w.t, w.c.Pause(w.t.Context())); w.run(2 * time.Hour) }, 0},
		"PauseAll": {func(w *world) {
			require.NoError(w.t, w.c.PauseAll(w.t.Context()))
			w.run(2 * time.Hour)
			assert.Contains(w.t, w.explain("w-0"), "at most 30m0s more, but that time stands still")
			require.NoError(w.t, w.c.Resume(w.t.Context()))
		}, 30 * time.Minute},
		"store fails": {func(w *world) {
			w.Store.Fail(errors.New("the disk is full"))
			w.run(2 * time.Hour)
			w.Store.Fail(nil)
		}, 30 * time.Minute},
		"crash loop": {func(w *world) {
			for range 60 {
				w.restart(2 * time.Minute)
				w.run(time.Second)
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 1, recommended))
			w.Config.Retry.DrainTimeout = time.Hour
			w.up().MayKill = true
			m := w.job("w-0", day)
			w.setCount("w", 0)
			w.run(30 * time.Minute)
			row.happen(w)
			assert.InDelta(t, row.left, w.until(day, func() bool { return !w.exists(m) }), float64(90*time.Second))
		})
	}
}

// A node is given back while it boots, and its cancel does not get through in time.
func TestJoinAfterTheNodeHasLeft(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		w := newWorld(t, group("w", 1, recommended))
		w.OnCall = failing(provisioning.CancelBootstrap, "", fakebackend.Refuse())
		w.start()
		w.run(time.Minute)
		w.setCount("w", 0)
		w.run(time.Second)
		w.in("w-0").BusyUntil = w.Now().Add(30 * time.Minute)
		if restarts {
			w.restart(bootTime)
		}
		w.run(bootTime)
		w.OnCall = nil
		w.tearDown(time.Hour)
		w.expectNoJobKilled()
	}
}

// DrainNode talks to the agent, so it cannot tell that the machine is gone.
func TestDrainingNodeStaysWatched(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended)).up()
	m, follows := w.job("w-0", day), 0
	w.onFollow = func(provisioning.FollowRequest) error { follows++; return nil }
	w.OnCall = failing(provisioning.DrainNode, "", fakebackend.Error())
	w.setCount("w", 0)
	w.run(time.Minute)
	w.restart(0)
	w.unlisted = func(provisioning.Machine) bool { return true }
	lookUps := w.Cloud.Calls("w-0", provisioning.LookupEndpoint)
	w.run(14 * time.Minute)
	assert.Equal(t, 1, follows)
	assert.Equal(t, lookUps+len(w.lists), w.Cloud.Calls("w-0", provisioning.LookupEndpoint), "one for each list")
	require.True(t, w.exists(m))
	w.Cloud.Remove("w-0")
	w.untilAListIsDue()
	w.run(2 * time.Minute)
	assert.True(t, w.c.Status().Converged, w.explain("w-0"))
}

// Grow takes the lowest slot. Its node still works, so a stand-in covers it.
func TestGrowWhileAReleasedNodeWorks(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	w.job("w-0", day)
	w.update(func(s *provisioning.ClusterShape) { require.NoError(t, s.Release("w-0")) })
	w.run(time.Minute)
	w.update(func(s *provisioning.ClusterShape) { require.NoError(t, s.Grow("w", 1)) })
	w.run(5 * time.Minute)
	assert.Equal(t, 3, w.serving(""))
}

// tableOfJobs is a backend whose DrainNode does not ask the machine.
type tableOfJobs struct{ *world }

func (tableOfJobs) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	return provisioning.ErrStillWorking
}

func TestDrainingNodeDies(t *testing.T) {
	for name, end := range map[string]func(*fakebackend.Backend, provisioning.LogicalNodeID) int{"dead": (*fakebackend.Backend).Kill, "gone": (*fakebackend.Backend).Remove} {
		w := newWorld(t, group("w", 4, provisioning.Rollout{}))
		w.Config.Backend = tableOfJobs{w}
		w.up().setCount("w", 3)
		w.run(time.Minute)
		require.Equal(t, 1, end(w.Cloud, "w-3"), name)
		w.run(21 * time.Minute)
		assert.Equal(t, 3, w.c.Status().Billed, name)
	}
}

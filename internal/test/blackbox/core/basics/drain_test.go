package basics_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
)

// A controller drains nodes exactly if its backend is a Drainer, also behind
// the wrappers. Its journal can be replayed.
func TestControllerDrains(t *testing.T) {
	pass := opLimiter(func(context.Context) error { return nil })
	for name, c := range map[string]struct {
		wrap   func(*fakebackend.Backend) provisioning.EffectBackend
		drains int
	}{
		"a Drainer":     {func(b *fakebackend.Backend) provisioning.EffectBackend { return fakebackend.Drainer{Backend: b} }, 3},
		"none":          {func(b *fakebackend.Backend) provisioning.EffectBackend { return b }, 0},
		"a limited one": {func(b *fakebackend.Backend) provisioning.EffectBackend { return provisioning.RateLimited(b, pass) }, 0},
		"by provider": {func(b *fakebackend.Backend) provisioning.EffectBackend {
			return provisioning.ByProvider{"fake": b, "other": b}
		}, 0},
		"of a provider": {func(b *fakebackend.Backend) provisioning.EffectBackend {
			return provisioning.ByProvider{"fake": provisioning.RateLimited(fakebackend.Drainer{Backend: b}, pass), "other": b}
		}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			fake := fakebackend.New(fakebackend.Config{})
			fake.Script("w-0", provisioning.DrainNode, fakebackend.Repeat(2, fakebackend.Busy())...)
			work := fake.NewWork()
			var journal bytes.Buffer
			dispatched := 0
			controller, err := provisioning.NewController(provisioning.ControllerConfig{
				Shape: trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"}), Backend: c.wrap(fake), Journal: &journal,
				Clock: work.Clock(nil), Go: work.Go, InventoryInterval: -1,
				OnEvent: func(e provisioning.Event) {
					if e.Kind == provisioning.EventDispatch && e.Operation == provisioning.DrainNode {
						dispatched++
					}
				},
			})
			require.NoError(t, err)
			ctx, stop := context.WithCancel(t.Context())
			fake.At(fake.Now().Add(time.Minute), stop)
			require.NoError(t, controller.Run(ctx))
			require.Equal(t, 1, fake.LiveTotal())
			require.NoError(t, controller.Teardown(t.Context()))
			require.Equal(t, c.drains, dispatched)
			require.Equal(t, c.drains, fake.Calls("w-0", provisioning.DrainNode))
			require.Equal(t, 1, fake.Destroyed("w-0"))
			report, err := provisioning.Replay(&journal)
			require.NoError(t, err)
			require.NoError(t, report.Difference)
		})
	}
}

// A count goes down. Then the store fails for longer than DrainTimeout, or the service ends
// before its first DrainNode was answered. The node may finish its work all the same.
func TestDrainTimeBeginsWithTheFirstCall(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	fake.Script("w-0", provisioning.DrainNode, fakebackend.Hang(), fakebackend.Busy(), fakebackend.Busy())
	store := &fakebackend.Store{}
	config := provisioning.ControllerConfig{Store: store, Backend: fakebackend.Drainer{Backend: fake}}
	p := ltStart(t, fake, config, 1)
	require.NoError(t, p.run(time.Hour))
	require.NoError(t, p.UpdateDesired(t.Context(), ltShape(2, 0)))
	store.Fail(errors.New("disk full"))
	require.NoError(t, p.run(2*time.Hour))
	require.Equal(t, 1, fake.LiveTotal())
	store.Fail(nil)
	require.NoError(t, p.run(time.Minute))
	require.Equal(t, 1, fake.Calls("w-0", provisioning.DrainNode))

	fake.AdvanceTo(fake.Now().Add(2 * time.Hour))
	p = ltStart(t, fake, config, 0)
	require.NoError(t, p.run(time.Second))
	require.Equal(t, 2, fake.Calls("w-0", provisioning.DrainNode))
	require.Equal(t, 1, fake.LiveTotal())
	require.NoError(t, p.run(time.Minute))
	require.Equal(t, 4, fake.Calls("w-0", provisioning.DrainNode))
	require.Zero(t, fake.LiveTotal())
}

// The count is 0 by mistake. PauseAll comes while the machines are still there, because
// something holds their destroys back. They stay until Resume.
func TestPauseAllKeepsWhatWaitsForItsDestroy(t *testing.T) {
	for _, why := range []string{"the limit", "the provider", "the store"} {
		t.Run(why, func(t *testing.T) {
			throttled, store, left := why == "the provider", &fakebackend.Store{}, 4
			fake := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
				if throttled && c.Kind == provisioning.DestroyLease {
					return fakebackend.Throttled()
				}
				return c.Outcome
			}})
			config := provisioning.ControllerConfig{Store: store}
			if why == "the limit" {
				config.MaxInFlight, left = 1, 3 // the destroy of w-0 was sent
				fake.Script("w-0", provisioning.DestroyLease, fakebackend.Slow(time.Minute))
			}
			p := ltStart(t, fake, config, 4)
			require.NoError(t, p.run(time.Hour))
			require.NoError(t, p.UpdateDesired(t.Context(), ltShape(2, 0)))
			if why == "the store" {
				store.Fail(errors.New("disk full"))
			}
			require.NoError(t, p.run(10*time.Second))
			_ = p.PauseAll(t.Context()) // it takes effect even if it cannot be stored
			throttled = false
			store.Fail(nil)
			require.NoError(t, p.run(2*time.Hour))
			require.Equal(t, left, fake.LiveTotal())
			e, _ := p.Explain("w-2")
			require.Contains(t, e.String(), "w-2: paused before the call to destroy the machine; ")
			require.Equal(t, "the controller to run, then the end of the pause", e.WaitingFor())

			machine, _ := p.Driver().Node("w-3")
			p.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "w-3", Attempt: machine.Attempt})
			require.NoError(t, p.run(time.Minute))
			require.Equal(t, left-1, fake.LiveTotal(), "a machine that is lost does not work")
			require.NoError(t, p.Resume(t.Context()))
			require.NoError(t, p.run(time.Minute))
			require.Zero(t, fake.LiveTotal())
		})
	}
}

// The count falls, and then a rollout begins. It does not need the slot of w-3, which still
// finishes its work.
func TestRolloutWaitsForANodeAboveTheCount(t *testing.T) {
	for surge, ready := range map[provisioning.Share]int{1: 3, 2: 3} {
		fake := fakebackend.New(fakebackend.Config{})
		fake.Script("w-3", provisioning.DrainNode, fakebackend.Repeat(1000, fakebackend.Busy())...)
		p := ltStart(t, fake, provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: fake}}, 4)
		for _, change := range []func(g *provisioning.NodeGroupSpec){
			func(g *provisioning.NodeGroupSpec) { g.Rollout.Surge = surge },
			func(g *provisioning.NodeGroupSpec) { g.Count = 3 },
			func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "b" },
		} {
			require.NoError(t, p.Update(t.Context(), func(s *provisioning.ClusterShape) { change(s.Group("w")) }))
			require.NoError(t, p.run(15*time.Minute))
		}
		require.Equal(t, ready, p.Status().Ready)
		e, _ := p.Explain("w-3")
		require.Equal(t, "the count of its group is 3", e.DeleteReason)
		require.NoError(t, p.run(time.Hour))
		require.Equal(t, 3, p.Status().Ready)
	}
}

// PauseAll comes while the store fails. Nobody has asked the nodes to finish their work, so
// they stay. One of them dies, and a list says so.
func TestPauseAllKeepsNodesThatWereNotAsked(t *testing.T) {
	fake, store := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}
	p := ltStart(t, fake, provisioning.ControllerConfig{Store: store, Backend: fakebackend.Drainer{Backend: fake}}, 4)
	require.NoError(t, p.run(time.Hour))
	require.NoError(t, p.UpdateDesired(t.Context(), ltShape(2, 0)))
	store.Fail(errors.New("disk full"))
	require.NoError(t, p.run(10*time.Second))
	require.Error(t, p.PauseAll(t.Context())) // it takes effect all the same
	store.Fail(nil)
	require.NoError(t, p.run(2*time.Hour))
	require.Equal(t, 4, fake.LiveTotal())
	fake.Kill("w-1")
	require.NoError(t, p.run(time.Hour))
	require.Equal(t, 3, p.Status().Billed)
	require.NoError(t, p.Resume(t.Context()))
	require.NoError(t, p.run(time.Minute))
	require.Zero(t, p.Status().Billed)
}

// DrainNode hangs, and the service crashes every minute. The machine goes all the same.
func TestDrainTimeoutWhileTheServiceCrashes(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	fake.Script("w-0", provisioning.DrainNode, fakebackend.Repeat(1000, fakebackend.Hang())...)
	config := provisioning.ControllerConfig{Store: &fakebackend.Store{}, Backend: fakebackend.Drainer{Backend: fake}}
	p := ltStart(t, fake, config, 1)
	require.NoError(t, p.run(time.Hour))
	require.NoError(t, p.UpdateDesired(t.Context(), ltShape(2, 0)))
	crashes := 0
	for ; crashes < 100 && fake.LiveTotal() > 0; crashes++ {
		require.NoError(t, p.run(time.Minute))
		p = ltStart(t, fake, config, 0)
	}
	require.InDelta(t, 62, crashes, 2, "DrainTimeout is an hour")
}

// ErrStillWorking is no failure, unless the backend names a class.
func TestStillWorkingIsNoFailure(t *testing.T) {
	drain, destroy := provisioning.Effect{Kind: provisioning.DrainNode}, provisioning.Effect{Kind: provisioning.DestroyLease}
	wrapped := fmt.Errorf("3 jobs: %w", provisioning.ErrStillWorking)
	require.Equal(t, provisioning.Completion{Kind: provisioning.DrainNode, Working: true, Message: "3 jobs"}, drain.Failed(wrapped))
	require.Equal(t, provisioning.Completion{Kind: provisioning.DrainNode, Working: true, Message: "3 jobs", RetryAfter: time.Minute},
		drain.Failed(provisioning.RetryAfter(wrapped, time.Minute)))
	lost := drain.Failed(errors.Join(wrapped, provisioning.ErrLeaseLost))
	require.Equal(t, provisioning.ClassLeaseLost, lost.Class)
	require.False(t, lost.Working)
	require.Equal(t, provisioning.ClassRejected, destroy.Failed(wrapped).Class)
}

package pool_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

// A full pool of single-use machines gets a good new image. A boot and a job take 30 s each, so
// eight machines do about 200 jobs in 25 minutes, before and after the update.
func TestAGoodImageDoesNotSlowASingleUsePool(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) { requireUsualPace(t, "v2", 0) })
}

// Two hours after a bad image, the rollout has long been halted, and all jobs run on the fallback.
// Its machines are not on trial.
func TestAHaltDoesNotSlowASingleUsePool(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) { requireUsualPace(t, "bad", 2*time.Hour) })
}

// requireUsualPace counts the jobs of 25 minutes before an update, and from some time after it.
func requireUsualPace(t *testing.T, image string, after time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	defer func() { cancel(); time.Sleep(time.Minute) }()
	cloud := fakebackend.New(fakebackend.Config{JoinAfter: 30 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
			return fakebackend.NoJoin()
		}
		return c.Outcome
	}})
	go cloud.Run(ctx)
	machines, err := pool.New(pool.Config{Group: "w", Max: 8, MaxUses: 1, MaxJobTime: time.Hour})
	require.NoError(t, err)
	c, err := provisioning.NewController(machines.Configure(provisioning.ControllerConfig{
		Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: cloud}},
		Retry:   provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Minute}}))
	require.NoError(t, err)
	go c.Run(ctx)
	var ids, done atomic.Int64
	pace := func(image string, after time.Duration) int64 {
		require.NoError(t, machines.SetGroup(ctx, c.Update, provisioning.NodeGroupSpec{GroupID: "w", Shape: provisioning.NodeShape{Image: image},
			Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}, Health: provisioning.Health{ToleranceSeconds: 600}}))
		time.Sleep(after)
		before := done.Load()
		time.Sleep(25 * time.Minute)
		return done.Load() - before
	}
	for range 40 {
		go func() {
			for ctx.Err() == nil {
				if claim, err := machines.Acquire(ctx, fmt.Sprint(ids.Add(1))); err == nil {
					time.Sleep(30 * time.Second)
					done.Add(1)
					claim.Done(ctx)
				}
			}
		}()
	}
	usual := pace("v1", 40*time.Minute)
	require.Greater(t, usual, int64(180))
	require.GreaterOrEqual(t, pace(image, after), usual*9/10)
	require.Equal(t, image == "bad", c.Status().Groups[0].Halted > 0)
}

// The empty pool begins with its fallback, which is the very image that the deploy is to repair.
func TestAFixIsNotHeldUpByAFallbackThatNoLongerBoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer func() { cancel(); time.Sleep(time.Hour) }()
		var broken atomic.Bool
		var hung atomic.Int64
		cloud := fakebackend.New(fakebackend.Config{JoinAfter: 90 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if broken.Load() && c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "v1" {
				hung.Add(1)
				return fakebackend.NoJoin()
			}
			return c.Outcome
		}})
		go cloud.Run(ctx)
		machines, err := pool.New(pool.Config{Group: "w", Max: 10, MaxJobTime: time.Hour})
		require.NoError(t, err)
		group := provisioning.NodeGroupSpec{GroupID: "w", Shape: provisioning.NodeShape{Image: "v1"}, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}
		c, err := provisioning.NewController(machines.Configure(provisioning.ControllerConfig{Backend: cloud,
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group}}}))
		require.NoError(t, err)
		go c.Run(ctx)
		submit(ctx, machines, 1)
		time.Sleep(time.Hour)

		broken.Store(true)
		group.Shape.Image = "v2"
		require.NoError(t, machines.SetGroup(ctx, c.Update, group))
		done := submit(ctx, machines, 10)
		time.Sleep(19 * time.Minute)
		require.Positive(t, hung.Load())
		require.EqualValues(t, 10, done.Load())
	})
}

// The zone that is sold out never says whether it would take the image.
func TestAMistypedImageIsHaltedAlthoughAnotherZoneIsSoldOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer func() { cancel(); time.Sleep(time.Hour) }()
		cloud := fakebackend.New(fakebackend.Config{JoinAfter: 90 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			switch {
			case c.Kind != provisioning.CreateLease:
			case c.Spec.Shape.Region == "y":
				return fakebackend.OutOfCapacity()
			case c.Spec.Shape.Image == "typo":
				return fakebackend.InvalidSpec()
			}
			return c.Outcome
		}})
		go cloud.Run(ctx)
		machines, err := pool.New(pool.Config{Group: "w", Max: 10, MaxJobTime: time.Hour})
		require.NoError(t, err)
		group := provisioning.NodeGroupSpec{GroupID: "w", Shape: provisioning.NodeShape{Image: "v1"}, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}
		for _, zone := range []string{"x", "y"} {
			group.Capacity.Alternatives = append(group.Capacity.Alternatives, provisioning.Alternative{Name: zone, Shape: provisioning.NodeShape{Region: zone}})
		}
		c, err := provisioning.NewController(machines.Configure(provisioning.ControllerConfig{Backend: cloud,
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group}}}))
		require.NoError(t, err)
		go c.Run(ctx)
		submit(ctx, machines, 1)
		time.Sleep(time.Hour)

		group.Shape.Image = "typo"
		require.NoError(t, machines.SetGroup(ctx, c.Update, group))
		done := submit(ctx, machines, 1)
		time.Sleep(30 * time.Minute)
		require.Positive(t, c.Status().Groups[0].Halted)
		require.EqualValues(t, 1, done.Load())
	})
}

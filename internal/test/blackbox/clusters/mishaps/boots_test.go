package mishaps_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
)

func TestAnImageWhosePullTakes15MinutesComesUp(t *testing.T) {
	play(t, func(w *world) {
		w.answer = func(c fakebackend.Call) fakebackend.Outcome {
			switch {
			case c.Kind == provisioning.CreateLease:
				return fakebackend.OKNoEndpoint()
			case c.Kind == provisioning.LookupEndpoint && time.Since(w.hosts[c.Key].rentedAt) < 15*minute:
				return fakebackend.NotReady()
			}
			return c.Outcome
		}
		w.run(plain, group("w", 2, "v1"))
		assert.Less(w.t, w.untilWorking(24*hour, 2), 60)
		w.do(func() { assert.LessOrEqual(w.t, len(w.hosts), 4, "machines rented") })
		time.Sleep(hour)
		w.cloud.Kill("w-0")
		assert.Less(w.t, w.untilWorking(3*hour, 2), 60, "a repair needs as long")
	})
}

// A tag with a typing error is never pulled, so its container never gets an address.
func TestATagThatDoesNotExistIsRolledBackSoon(t *testing.T) {
	play(t, func(w *world) {
		w.answer = func(c fakebackend.Call) fakebackend.Outcome {
			switch {
			case c.Kind == provisioning.CreateLease:
				return fakebackend.OKNoEndpoint()
			case c.Kind == provisioning.LookupEndpoint && w.hosts[c.Key].spec.Shape.Image == "typo":
				return fakebackend.NotReady()
			}
			return c.Outcome
		}
		w.run(plain, group("w", 1, "v1"))
		time.Sleep(hour)
		w.deploy(group("w", 1, "typo"))
		time.Sleep(minute)
		assert.LessOrEqual(w.t, w.untilWorking(10*hour, 1, "v1"), 95)
	})
}

// A pool scales to zero. A build comes every four hours, and waits for a machine for so long. The new image hangs in its boot.
func TestAnImageThatHangsIsHaltedAlthoughEachJobGivesUp(t *testing.T) {
	for _, patience := range []time.Duration{40 * time.Minute, 90 * time.Minute} {
		t.Run(patience.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var images sync.Map
				cloud := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
					if c.Kind == provisioning.CreateLease {
						images.Store(c.Key, c.Spec.Shape.Image)
					} else if image, _ := images.Load(c.Key); c.Kind == provisioning.StartBootstrap && image == "hangs" {
						return fakebackend.NoJoin()
					}
					return c.Outcome
				}})
				go cloud.Run(t.Context())
				builds, err := pool.New(pool.Config{Group: "build", Max: 2, MaxJobTime: time.Hour})
				require.NoError(t, err)
				var failures, halts atomic.Int32
				c, err := provisioning.NewController(builds.Configure(provisioning.ControllerConfig{
					Backend: fakebackend.Drainer{Backend: cloud}, Store: new(fakebackend.Store), Defaults: service.SafeGroup,
					OnEvent: func(e provisioning.Event) {
						switch e.Kind {
						case provisioning.EventAttemptFailed:
							failures.Add(1)
						case provisioning.EventRolloutHalted:
							halts.Add(1)
						}
					}}))
				require.NoError(t, err)
				go c.Run(t.Context())
				defer c.Close(context.Background())

				deploy := func(image string) {
					require.NoError(t, builds.SetGroup(t.Context(), c.Update, provisioning.NodeGroupSpec{GroupID: "build", Shape: provisioning.NodeShape{Image: image}}))
				}
				build := func() (isServed bool) {
					next := time.After(4 * time.Hour)
					defer func() { <-next }()
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					defer cancel()
					claim, err := builds.Acquire(ctx, time.Now().String())
					if err == nil {
						time.Sleep(30 * time.Minute)
						require.NoError(t, claim.Done(t.Context()))
					}
					return err == nil
				}
				deploy("good")
				require.True(t, build())
				require.Zero(t, cloud.LiveTotal())

				deploy("hangs")
				lost := 0
				for range 18 {
					if !build() {
						lost++
					}
				}
				t.Logf("in three days, %d of 18 builds got no machine, %d attempts failed, and there were %d halts", lost, failures.Load(), halts.Load())
				require.NotZero(t, halts.Load(), "the rollout has not halted")
				require.LessOrEqual(t, lost, 4)
			})
		})
	}
}

// Both images take 50 minutes. After the deploy, three builds are cancelled when they have waited for 35.
func TestCancelledBuildsDoNotHaltASlowImage(t *testing.T) {
	play(t, func(w *world) {
		w.cloud = fakebackend.New(fakebackend.Config{JoinAfter: 50 * minute, OnCall: w.onCall})
		go w.cloud.Run(w.t.Context())
		jobs, err := pool.New(pool.Config{Group: "w", Max: 4, MaxJobTime: hour})
		require.NoError(w.t, err)
		w.run(jobs.Configure, group("w", 0, "v1"))
		build := func(name string, patience time.Duration) (image string) {
			claim, err := jobs.Acquire(within(w.t, patience), name)
			if err != nil {
				return ""
			}
			time.Sleep(35 * minute)
			assert.NoError(w.t, claim.Done(w.t.Context()))
			w.do(func() { image = w.hosts[claim.Key].spec.Shape.Image })
			return image
		}
		require.Equal(w.t, "v1", build("first", 3*hour))
		time.Sleep(hour)
		require.NoError(w.t, jobs.SetGroup(w.t.Context(), w.controller.Update, group("w", 0, "v2")))
		for i := range 3 {
			build(fmt.Sprint("cancelled", i), 35*minute)
			time.Sleep(hour)
		}
		assert.Equal(w.t, "v2", build("last", 3*hour))
	})
}

// This file tests what becomes of checks, drains and a program's own calls while RateLimited has more calls than turns.
//
// A throttled call is repeated after a minute, and the scheduler decides which calls are throttled. So times under overload vary by
// whole minutes from run to run, and their bounds allow for that.

package fleet

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// slowCloud gives a machine its address after 40 seconds, and lets it join a minute later.
func slowCloud(t *testing.T) *fakebackend.Backend {
	var createdAt sync.Map
	cloud := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		at, _ := createdAt.LoadOrStore(c.Key, time.Now())
		switch {
		case c.Kind == provisioning.CreateLease:
			return fakebackend.OKNoEndpoint()
		case c.Kind == provisioning.LookupEndpoint && time.Since(at.(time.Time)) < 40*time.Second:
			return fakebackend.NotReady()
		}
		return c.Outcome
	}})
	go cloud.Run(t.Context())
	return cloud
}

// runOldAndNew returns a controller whose group "old" has so many ready machines, and whose group "new" has none.
func runOldAndNew(t *testing.T, backend provisioning.EffectBackend, every time.Duration, count int) *provisioning.Controller {
	health := provisioning.Health{ToleranceSeconds: 600}
	c := runController(t, provisioning.ControllerConfig{
		Backend: provisioning.RateLimited(backend, &clusterworld.Limiter{Every: every}),
		Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{
			{GroupID: "old", Count: count, Health: health},
			{GroupID: "new", Health: health},
		}},
	})
	within(t, time.Hour, "the start", func() bool { return c.Status().Ready == count })
	return c
}

// Checks keep only a small share while creates wait, because a larger one makes a scale-up slower. Growing in steps is the
// remedy of the changelog: the checks catch up while the machines of a step boot.
func TestDeadAgentsAreSuspectedDuringAScaleUp(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		step              int
		suspicions, total time.Duration
	}{
		"at once":  {step: 300, suspicions: 11 * time.Minute, total: 12 * time.Minute},
		"in steps": {step: 50, suspicions: 3 * time.Minute, total: 20 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud := slowCloud(t)
				controller := runOldAndNew(t, checkerOf(cloud), time.Second/2, 20)
				began := time.Now()
				count := 0
				grow := func() (isDone bool) {
					ready := controller.Driver().StatusOf("new").Ready
					if ready == count && count < 300 {
						count += c.step
						require.NoError(t, controller.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("new").Count = count }))
					}
					return ready == 300
				}
				grow()
				time.Sleep(30 * time.Second)
				for i := range 5 {
					require.Equal(t, 1, cloud.KillAgent(provisioning.NewLogicalNodeID("old", 3*i)))
				}
				noticed := within(t, time.Hour, "the suspicions", func() bool {
					grow()
					return controller.Driver().StatusOf("old").Suspected == 5
				})
				within(t, 3*time.Hour, "the scale-up", grow)
				t.Logf("all five are suspected after %v, and the scale-up takes %v", noticed, time.Since(began))
				assert.Less(t, noticed, c.suspicions)
				assert.Less(t, time.Since(began), c.total)
			})
		})
	}
}

// The old machines are billed until their drains have had a turn, and drains keep only a small share beside a scale-up. Removing
// the old group first is the remedy of the changelog.
func TestOneGroupReplacesAnother(t *testing.T) {
	verify.Slow(t)
	for name, want := range map[string]struct {
		oldGoesFirst bool
		gone, ready  time.Duration
	}{
		"at once":   {gone: 6 * time.Minute, ready: 10 * time.Minute},
		"old first": {oldGoesFirst: true, gone: 3 * time.Minute, ready: 8 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := runOldAndNew(t, fakebackend.Drainer{Backend: slowCloud(t)}, time.Second, 50)
				time.Sleep(time.Minute)
				began := time.Now()
				isOldGone := func() bool { return c.Driver().StatusOf("old").Billed == 0 }
				require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
					s.Group("old").Count = 0
					if !want.oldGoesFirst {
						s.Group("new").Count = 50
					}
				}))
				var gone, ready time.Duration
				within(t, time.Hour, "the change", func() bool {
					if gone == 0 && isOldGone() {
						gone = time.Since(began)
						require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("new").Count = 50 }))
					}
					if ready == 0 && c.Driver().StatusOf("new").Ready == 50 {
						ready = time.Since(began)
					}
					return gone > 0 && ready > 0
				})
				t.Logf("the old group is gone after %v, and the new one is ready after %v", gone, ready)
				assert.Less(t, gone, want.gone)
				assert.Less(t, ready, want.ready)
			})
		})
	}
}

// If the first calls of all drains went before the bootstraps of the new machines, these would be ready after five minutes.
func TestALargeDrainDoesNotHoldUpASmallScaleUp(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := runOldAndNew(t, fakebackend.Drainer{Backend: slowCloud(t)}, time.Second, 150)
		time.Sleep(time.Minute)
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
			s.Group("old").Count = 0
			s.Group("new").Count = 3
		}))
		took := within(t, time.Hour, "the scale-up", func() bool { return c.Driver().StatusOf("new").Ready == 3 })
		assert.Less(t, took, 4*time.Minute+30*time.Second)
	})
}

func destroy(ctx context.Context, backend provisioning.EffectBackend, index int) error {
	key := provisioning.ExternalKey{Run: "own", Node: provisioning.NewLogicalNodeID("w", index), Attempt: provisioning.NodeAttemptID(index + 1)}
	return backend.DestroyLease(ctx, provisioning.DestroyLeaseRequest{Key: key})
}

// All 55 calls fit into the minute, and nobody repeats them.
func TestOwnCallsMayUseTheirWholeDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := provisioning.RateLimited(fakebackend.New(fakebackend.Config{}), &clusterworld.Limiter{Every: time.Second})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var calls sync.WaitGroup
		var failures atomic.Int64
		for i := range 55 {
			calls.Go(func() {
				if destroy(ctx, backend, i) != nil {
					failures.Add(1)
				}
			})
		}
		calls.Wait()
		assert.Zero(t, failures.Load())
	})
}

// The calls need five minutes, and each try has one. The program gives a call up at any other error than Throttled.
func TestOwnCallsThatAreRepeatedWhileThrottledAllSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := provisioning.RateLimited(fakebackend.New(fakebackend.Config{}), &clusterworld.Limiter{Every: time.Second})
		began := time.Now()
		var calls sync.WaitGroup
		for i := range 300 {
			calls.Go(func() {
				err := provisioning.ErrThrottled
				for errors.Is(err, provisioning.ErrThrottled) {
					// A call whose turn came at the very instant of its deadline might be cut off at the provider instead.
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute-time.Millisecond)
					err = destroy(ctx, backend, i)
					cancel()
				}
				assert.NoError(t, err)
			})
		}
		calls.Wait()
		assert.Less(t, time.Since(began), 310*time.Second)
	})
}

// The program makes a call a second, and each waits for 20 of its 60 seconds. If the one call that gives up after two seconds
// were taken for a sign of overload, the newest calls would go first from then on, and the oldest would never get a turn.
func TestAnImpatientCallDoesNotMakeOthersFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := provisioning.RateLimited(fakebackend.New(fakebackend.Config{}), &clusterworld.Limiter{Every: time.Second})
		destroyWithin := func(limit time.Duration, index int) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			return destroy(ctx, backend, index)
		}
		var calls sync.WaitGroup
		for i := range 120 {
			calls.Go(func() { assert.NoError(t, destroyWithin(time.Minute, i)) })
			if i == 20 {
				synctest.Wait()
				assert.ErrorIs(t, destroyWithin(2*time.Second, 999), provisioning.ErrThrottled)
			} else if i > 20 {
				time.Sleep(time.Second)
			}
		}
		calls.Wait()
	})
}

// slowDestroyer is a backend that needs ten seconds for a destroy.
type slowDestroyer struct{ *fakebackend.Backend }

func (b slowDestroyer) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	select {
	case <-time.After(10 * time.Second):
		return b.Backend.DestroyLease(ctx, req)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A call that gets its turn in its last ten seconds is cut off at the provider. Repeating it is the remedy of the changelog.
func TestOwnCallsThatAreAlsoRepeatedAfterTheirDeadlineAllSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := provisioning.RateLimited(slowDestroyer{fakebackend.New(fakebackend.Config{})}, &clusterworld.Limiter{Every: time.Second})
		began := time.Now()
		var calls sync.WaitGroup
		for i := range 300 {
			calls.Go(func() {
				err := provisioning.ErrThrottled
				for errors.Is(err, provisioning.ErrThrottled) || errors.Is(err, context.DeadlineExceeded) {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					err = destroy(ctx, backend, i)
					cancel()
				}
				assert.NoError(t, err)
			})
		}
		calls.Wait()
		assert.Less(t, time.Since(began), 7*time.Minute)
	})
}

// neverIdle is a backend whose machines never finish their work.
type neverIdle struct{ *fakebackend.Backend }

func (neverIdle) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	return provisioning.ErrStillWorking
}

// Busy machines are asked again and again. With one turn in four for the first calls of their drains, the scale-up would take
// 13 minutes. In about one run of 50, the scheduler has one machine's call throttled for as long, so the test takes a median.
func TestMachinesThatKeepDrainingHardlySlowAScaleUpDown(t *testing.T) {
	verify.Slow(t)
	took := make([]time.Duration, 7)
	for run := range took {
		synctest.Test(t, func(t *testing.T) {
			c := runOldAndNew(t, neverIdle{slowCloud(t)}, time.Second, 150)
			require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
				s.Group("old").Count = 0
				s.Group("new").Count = 50
			}))
			took[run] = within(t, time.Hour, "the scale-up", func() bool { return c.Driver().StatusOf("new").Ready == 50 })
			require.Equal(t, 150, c.Driver().StatusOf("old").Billed)
		})
	}
	slices.Sort(took)
	t.Logf("the new group is ready after %v", took)
	assert.Less(t, took[len(took)/2], 9*time.Minute)
}

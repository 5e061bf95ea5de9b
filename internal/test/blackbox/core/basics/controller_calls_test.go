package basics_test

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

type stepped struct {
	*provisioning.Controller
	t    *testing.T
	fake *fakebackend.Backend
}

func shapeOfCount(count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: count}}}
}

func startStepped(t *testing.T, fake *fakebackend.Backend, config provisioning.ControllerConfig) stepped {
	work := fake.NewWork()
	config.Clock, config.Go = work.Clock(nil), work.Go
	if config.Backend == nil {
		config.Backend = fake
	}
	c, err := provisioning.NewController(config)
	require.NoError(t, err)
	return stepped{c, t, fake}
}

// run lets d of virtual time pass.
func (c stepped) run(d time.Duration) stepped {
	ctx, stop := context.WithCancel(c.t.Context())
	defer stop()
	c.fake.At(c.fake.Now().Add(d), stop)
	require.NoError(c.t, c.Run(ctx))
	return c
}

func (c stepped) close() {
	_, err := c.Close(c.t.Context())
	require.NoError(c.t, err)
}

// A closed controller must not write its old shape over that of its successor.
func TestPauseAfterCloseWritesNothing(t *testing.T) {
	fake, store := fakebackend.New(fakebackend.Config{}), new(fakebackend.Store)
	config := provisioning.ControllerConfig{Store: store, Shape: shapeOfCount(2)}
	old := startStepped(t, fake, config).run(time.Hour)
	old.close()
	next := startStepped(t, fake, config)
	require.NoError(t, next.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = 10 }))
	next.run(time.Hour).close()
	require.Equal(t, 10, fake.LiveTotal())

	err := old.Pause(t.Context())
	startStepped(t, fake, config).run(time.Hour)
	require.Equal(t, 10, fake.LiveTotal(), "Pause returned %v", err)
	require.ErrorIs(t, err, provisioning.ErrControllerClosed)
}

// Reclaim must not report success if it could not look at one of the providers.
func TestReclaimNamesAProviderWithoutALister(t *testing.T) {
	a, b := fakebackend.New(fakebackend.Config{}), fakebackend.New(fakebackend.Config{})
	b.Add(provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1})
	err := provisioning.Reclaim(t.Context(), provisioning.ByProvider{"a": fakebackend.Lister{Backend: a}, "b": b}, "r")
	require.ErrorIs(t, err, provisioning.ErrNoLister, "%d machine is still billed", b.LiveTotal())
}

// A wrapper that embeds ByProvider keeps Follow and DrainNode. It must keep the lists too.
func TestWrapperOfByProviderStillLists(t *testing.T) {
	type logged struct{ provisioning.ByProvider }
	for name, wrap := range map[string]func(provisioning.ByProvider) provisioning.EffectBackend{
		"bare":    func(b provisioning.ByProvider) provisioning.EffectBackend { return b },
		"wrapped": func(b provisioning.ByProvider) provisioning.EffectBackend { return logged{b} },
	} {
		t.Run(name, func(t *testing.T) {
			fake := fakebackend.New(fakebackend.Config{})
			c := startStepped(t, fake, provisioning.ControllerConfig{Backend: wrap(provisioning.ByProvider{"": fakebackend.Lister{Backend: fake}}), Shape: shapeOfCount(3)}).run(time.Hour)
			before, _ := c.Explain("w-1")
			require.Equal(t, 1, fake.Kill("w-1"))
			after, _ := c.run(24 * time.Hour).Explain("w-1")
			require.NotEqual(t, before.Attempt, after.Attempt, "a day after its machine died: %v", after)
		})
	}
}

type funcFollower struct {
	provisioning.EffectBackend
	follow func() error
}

func (f funcFollower) Follow(context.Context, provisioning.FollowRequest) error { return f.follow() }

// restartStepped makes count nodes ready and starts a second process on them.
func restartStepped(t *testing.T, fake *fakebackend.Backend, count int, config provisioning.ControllerConfig) stepped {
	config.Store, config.Shape = new(fakebackend.Store), shapeOfCount(count)
	startStepped(t, fake, provisioning.ControllerConfig{Store: config.Store, Shape: config.Shape}).run(time.Hour).close()
	return startStepped(t, fake, config)
}

// While Follow fails, nothing watches the node. The operator must be able to see that.
func TestFailingFollowIsVisible(t *testing.T) {
	for name, fail := range map[string]func() error{
		"error": func() error { return errors.New("wrong host key") },
		"panic": func() error { panic("wrong host key") },
	} {
		t.Run(name, func(t *testing.T) {
			fake := fakebackend.New(fakebackend.Config{})
			var calls atomic.Int64
			seen := ""
			c := restartStepped(t, fake, 3, provisioning.ControllerConfig{OnEvent: func(e provisioning.Event) { seen += e.String() },
				Backend: funcFollower{fake, func() error { calls.Add(1); return fail() }}}).run(time.Hour)
			require.Positive(t, calls.Load())
			all, err := json.Marshal([]any{seen, c.Status(), c.Slots(), c.ExplainCluster().String()})
			require.NoError(t, err)
			require.True(t, strings.Contains(string(all), "wrong host key"), "%d calls failed: %v", calls.Load(), c.ExplainCluster())
		})
	}
}

type funcLister struct {
	provisioning.EffectBackend
	list func() error
}

func (l funcLister) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, l.list()) }
}

// RetryAfter holds for every call of a backend.
func TestListAndFollowObeyRetryAfter(t *testing.T) {
	for _, name := range []string{"ListMachines", "Follow"} {
		t.Run(name, func(t *testing.T) {
			fake := fakebackend.New(fakebackend.Config{})
			var calls atomic.Int64
			refuse := func() error {
				calls.Add(1)
				return provisioning.RetryAfter(provisioning.Throttled(errors.New("429")), 10*time.Minute)
			}
			backend := map[string]provisioning.EffectBackend{"ListMachines": funcLister{fake, refuse}, "Follow": funcFollower{fake, refuse}}[name]
			restartStepped(t, fake, 1, provisioning.ControllerConfig{Backend: backend}).run(9 * time.Minute)
			require.EqualValues(t, 1, calls.Load())
		})
	}
}

type tokenCounter struct{ tokens atomic.Int64 }

func (l *tokenCounter) Wait(context.Context) error { l.tokens.Add(1); return nil }

// A restart takes no tokens for a method that the backend does not have.
func TestRateLimitedTakesNoTokensWithoutAFollower(t *testing.T) {
	fake, l := fakebackend.New(fakebackend.Config{}), new(tokenCounter)
	restartStepped(t, fake, 200, provisioning.ControllerConfig{Backend: provisioning.RateLimited(struct{ provisioning.EffectBackend }{fake}, l)}).run(time.Minute)
	require.Zero(t, l.tokens.Load())
}

// A hook that panics does not hide the event from the hooks after it.
func TestHooksAreIndependent(t *testing.T) {
	c := startStepped(t, fakebackend.New(fakebackend.Config{}), provisioning.ControllerConfig{Shape: shapeOfCount(3), OnEvent: func(e provisioning.Event) {
		if e.Kind == provisioning.EventReady {
			panic("a bug in the service")
		}
	}})
	ready := 0
	c.OnEvent(func(e provisioning.Event) {
		if e.Kind == provisioning.EventReady {
			ready++
		}
	})
	c.run(time.Hour)
	require.Equal(t, 3, ready)
}

func TestThrottledFollowHoldsBackTheOtherNodes(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	var calls atomic.Int64
	c := restartStepped(t, fake, 200, provisioning.ControllerConfig{Backend: funcFollower{fake, func() error {
		if calls.Add(1) <= 64 {
			return provisioning.RetryAfter(provisioning.ErrThrottled, 10*time.Minute)
		}
		return nil
	}}}).run(9 * time.Minute)
	require.EqualValues(t, 64, calls.Load())
	require.Contains(t, c.ExplainCluster().String(), "the backend cannot follow 64 of the nodes")
	c.run(time.Hour)
	require.EqualValues(t, 264, calls.Load())
	require.NotContains(t, c.ExplainCluster().String(), "cannot follow")
}

// moodyDestroyer hangs, panics and asks for a wait before it destroys a machine.
type moodyDestroyer struct {
	fakebackend.Lister
	calls []time.Time
}

func (b *moodyDestroyer) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	switch b.calls = append(b.calls, time.Now()); len(b.calls) {
	case 1:
		<-ctx.Done()
		return ctx.Err()
	case 2:
		panic("a bug")
	case 3:
		return provisioning.RetryAfter(provisioning.ErrThrottled, 10*time.Minute)
	}
	return b.Lister.DestroyLease(ctx, req)
}

func TestReclaimTimesOutAndObeysRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &moodyDestroyer{Lister: fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}}
		b.Add(provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1})
		require.NoError(t, provisioning.Reclaim(t.Context(), b, "r"))
		require.Zero(t, b.LiveTotal())
		require.Len(t, b.calls, 4)
		require.GreaterOrEqual(t, b.calls[3].Sub(b.calls[2]), 10*time.Minute)
	})
}

func TestLostKnowsOnlyCurrentAttempts(t *testing.T) {
	c := startStepped(t, fakebackend.New(fakebackend.Config{}), provisioning.ControllerConfig{Shape: shapeOfCount(2)}).run(time.Hour)
	for range 10 { // enough to rebuild the index
		token := c.Billed()[1].Key.Token()
		require.True(t, c.Lost(token, "taken back"))
		require.False(t, c.run(time.Hour).Lost(token, "again"))
	}
	require.False(t, c.Lost("unknown", ""))
	require.True(t, c.Lost(c.Billed()[0].Key.Token(), "taken back"))
}

package basics_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// TestProp_G7ControlledHost: an operator pauses, resumes, replaces, updates and
// waits at any time, while the provider fails at random. During a pause nothing
// grows. Every replaced attempt is gone in the end. The waits return only what
// is true. Once the provider works again, the cluster converges to the last
// shape, and a teardown leaves nothing.
func TestProp_G7ControlledHost(t *testing.T) {
	outcomes := map[provisioning.OperationKind][]fakebackend.Outcome{
		provisioning.CreateLease: {fakebackend.OK(), fakebackend.OKNoEndpoint(), fakebackend.Rejected(), fakebackend.DoneAmbiguous(), fakebackend.Late(20 * time.Second),
			fakebackend.Slow(40 * time.Second), fakebackend.Slow(5 * time.Minute), fakebackend.Dead(), fakebackend.SpotLoss(2 * time.Minute), fakebackend.DonePanic()},
		provisioning.LookupEndpoint: {fakebackend.NotReady(), fakebackend.Ambiguous(), fakebackend.Lost()},
		provisioning.StartBootstrap: {fakebackend.Rejected(), fakebackend.DoneAmbiguous(), fakebackend.Slow(50 * time.Second)},
		provisioning.DestroyLease:   {fakebackend.Ambiguous(), fakebackend.DoneError(), fakebackend.Slow(30 * time.Second)},
	}
	kinds := []provisioning.OperationKind{provisioning.CreateLease, provisioning.LookupEndpoint, provisioning.StartBootstrap, provisioning.DestroyLease}
	rapid.Check(t, func(t *rapid.T) {
		seconds := func(label string, most int) time.Duration {
			return time.Duration(rapid.IntRange(0, most).Draw(t, label)) * time.Second
		}
		fake := fakebackend.New(fakebackend.Config{JoinAfter: seconds("join after", 90)})
		work := fake.NewWork()
		for i := range 4 {
			node := provisioning.NewLogicalNodeID("w", i)
			for _, kind := range kinds {
				fake.Script(node, kind, rapid.SliceOfN(rapid.SampledFrom(outcomes[kind]), 0, 3).Draw(t, fmt.Sprintf("%v of %s", kind, node))...)
			}
		}

		// The variables below are used only by the goroutine that runs the
		// passes, in the hooks of the provider and of the driver.
		paused := false
		replaced := make(map[provisioning.NodeAttemptID]bool)
		var grown []string // reported later, because a panic in the hook would be recovered
		watch := func(e provisioning.Event) {
			climbs := e.Kind == provisioning.EventDispatch && e.Rule.Number >= 12 && e.Rule.Number <= 16 // create-lease to start-bootstrap
			if paused && (climbs || e.Kind == provisioning.EventAttemptStarted) {
				grown = append(grown, e.String())
			}
		}
		shapeOf := func(generation uint64, count int, image string) provisioning.ClusterShape {
			return provisioning.ClusterShape{RunID: "r", Generation: generation, Groups: []provisioning.NodeGroupSpec{
				{GroupID: "w", Count: count, Shape: provisioning.NodeShape{Image: image}}}}
		}
		desired := shapeOf(1, rapid.IntRange(0, 4).Draw(t, "count"), "a")
		controller, err := provisioning.NewController(provisioning.ControllerConfig{Shape: desired, Backend: fake, Clock: work.Clock(nil), Go: work.Go, OnEvent: watch,
			MaxInFlight: rapid.IntRange(0, 2).Draw(t, "max in flight")})
		require.NoError(t, err)

		ctx, stop := context.WithCancel(context.Background())
		defer stop()
		var waits sync.WaitGroup
		defer waits.Wait() // runs after stop, because the last defer runs first
		defer stop()
		var mu sync.Mutex
		var untrue []string
		wait := func(what string, do func(context.Context) error, lawful ...error) {
			waits.Go(func() {
				err := do(ctx)
				for _, law := range append(lawful, nil, context.Canceled) {
					if errors.Is(err, law) || err == law {
						return
					}
				}
				mu.Lock()
				defer mu.Unlock()
				untrue = append(untrue, fmt.Sprintf("%s: %v", what, err))
			})
		}
		at := fake.Now()
		for range rapid.IntRange(0, 12).Draw(t, "steps") {
			at = at.Add(seconds("pause between", 200))
			step := rapid.SampledFrom([]string{"pause", "resume", "replace", "replace", "update", "wait ready", "wait converged"}).Draw(t, "step")
			slot := provisioning.NewLogicalNodeID("w", rapid.IntRange(0, 3).Draw(t, "slot"))
			count, image := rapid.IntRange(0, 4).Draw(t, "count"), rapid.SampledFrom([]string{"a", "b"}).Draw(t, "image")
			fake.At(at, func() {
				switch step {
				case "pause":
					controller.Pause(context.Background())
					paused = true
				case "resume":
					paused = false
					controller.Resume(context.Background())
				case "replace":
					attempt, err := controller.Replace(slot, "by hand")
					if err == nil {
						replaced[attempt] = true
					} else if !errors.Is(err, provisioning.ErrUnknownSlot) {
						t.Fatal(err)
					}
				case "update":
					desired = shapeOf(desired.Generation+1, count, image)
					if err := controller.UpdateDesired(context.Background(), desired); err != nil {
						t.Fatal(err)
					}
				case "wait ready":
					wait("WaitReady", func(ctx context.Context) error { return controller.WaitReady(ctx, slot) }, provisioning.ErrNotDesired)
				case "wait converged":
					generation := desired.Generation
					wait("WaitConverged", func(ctx context.Context) error { return controller.WaitConverged(ctx, generation) }, provisioning.ErrSuperseded)
				}
				if controller.Status().Paused != paused {
					t.Fatalf("paused: %v", controller.Status().Paused)
				}
			})
		}

		// The provider works again. One hour is far more than the rest needs.
		at = at.Add(time.Minute)
		fake.At(at, func() {
			fake.ClearScripts()
			paused = false
			controller.Resume(context.Background())
			desired = shapeOf(desired.Generation+1, 3, "c")
			if err := controller.UpdateDesired(context.Background(), desired); err != nil {
				t.Fatal(err)
			}
			for i := range 3 {
				wait("WaitReady in the end", func(ctx context.Context) error {
					return controller.WaitReady(ctx, provisioning.NewLogicalNodeID("w", i))
				})
			}
		})
		fake.At(at.Add(time.Hour), func() {
			e := controller.Driver().ExplainCluster(fake.Now())
			ready, wanted := e.Ready, e.Desired
			s := controller.Status()
			if ready != 3 || wanted != 3 || s.Ready != 3 || s.Desired != 3 || !s.Converged || !controller.Driver().Converged(desired.Generation) {
				t.Fatalf("%d of %d ready, %+v", ready, wanted, s)
			}
			// Time stands still, so these return at once if the cluster has
			// converged.
			if err := controller.WaitConverged(context.Background(), desired.Generation); err != nil {
				t.Fatal(err)
			}
			if err := controller.WaitReady(context.Background(), "w-2"); err != nil {
				t.Fatal(err)
			}
			for node := range controller.Driver().Snapshot().All() {
				if replaced[node.Attempt] {
					t.Fatalf("attempt %d of %s was to be replaced and is there", node.Attempt, node.Record.Node)
				}
			}
			stop()
		})
		require.NoError(t, controller.Run(ctx))
		require.Len(t, controller.Billed(), 3)
		waits.Wait()
		require.Empty(t, untrue)
		require.Empty(t, grown, "while paused")

		if rapid.Bool().Draw(t, "paused before the drain") {
			controller.Pause(context.Background()) // a pause does not stop a teardown
			paused = true
		}
		require.NoError(t, controller.Teardown(context.Background()))
		require.Zero(t, fake.LiveTotal())
		require.Zero(t, controller.Status().Desired)
		require.ErrorIs(t, controller.UpdateDesired(context.Background(), shapeOf(desired.Generation+9, 1, "a")), provisioning.ErrTeardown)
		_, err = controller.Replace("w-0", "too late")
		require.ErrorIs(t, err, provisioning.ErrUnknownSlot)
		fake.Close()
		work.RunAll()
		left, err := controller.Close(context.Background())
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

// No concurrent update is lost, and each one has a generation of its own. The guard
// sees only what an update changes.
func TestUpdateLosesNothing(t *testing.T) {
	const callers, rounds = 8, 25
	for name, config := range map[string]provisioning.ControllerConfig{
		"alone":           {},
		"with a store":    {Store: &fakebackend.Store{}},
		"with a guard":    {Guard: func(plan provisioning.UpdatePlan) error { return atMostOne(plan) }},
		"with both, slow": {Store: &fakebackend.Store{}, Guard: func(plan provisioning.UpdatePlan) error { runtime.Gosched(); return atMostOne(plan) }},
	} {
		config.Backend, config.Shape = fakebackend.New(fakebackend.Config{}), stShape(1, 0, "a")
		c, err := provisioning.NewController(config)
		require.NoError(t, err, name)
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				for range rounds {
					if err := c.Update(t.Context(), func(s *provisioning.ClusterShape) {
						runtime.Gosched() // lets the others change the same shape
						s.Group("w").Count++
					}); err != nil {
						t.Error(name, err)
					}
				}
			})
		}
		all.Wait()
		require.Equal(t, callers*rounds, c.Shape().Group("w").Count, name)
		require.EqualValues(t, 1+callers*rounds, c.Shape().Generation, name)
	}
}

// If another update comes first, Update changes the new shape. The guard is not asked
// about the old one.
func TestUpdateStartsAgain(t *testing.T) {
	var plans []string
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Shape: stShape(1, 1, "a"),
		Guard: func(plan provisioning.UpdatePlan) error { plans = append(plans, plan.String()); return nil }})
	require.NoError(t, err)
	calls := 0
	require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
		if calls++; calls == 1 {
			require.NoError(t, c.UpdateDesired(t.Context(), stShape(5, 1, "b")))
		}
		s.Group("w").Count++
	}))
	require.Equal(t, 2, calls)
	require.Equal(t, stShape(6, 2, "b").Groups[0].Shape, c.Shape().Group("w").Shape)
	require.Equal(t, 2, c.Shape().Group("w").Count)
	require.Equal(t, []string{"generation 5: 0 to insert, 1 to replace, 0 to delete; differs: shape.image",
		"generation 6: 1 to insert, 0 to replace, 0 to delete"}, plans)
}

func atMostOne(plan provisioning.UpdatePlan) error {
	if len(plan.Inserts) != 1 || plan.Deletes != nil {
		return fmt.Errorf("%v", plan)
	}
	return nil
}

// A caller that keeps a shape cannot change what is accepted or stored.
func TestUpdateCopies(t *testing.T) {
	store := &fakebackend.Store{}
	config := provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: store, Shape: stShape(1, 2, "a")}
	c, err := provisioning.NewController(config)
	require.NoError(t, err)
	kept := []provisioning.ClusterShape{config.Shape, stShape(2, 3, "b")}
	require.NoError(t, c.UpdateDesired(t.Context(), kept[1]))
	require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
		s.Group("w").Boot.Env = map[string]string{"MODE": "calm"}
		kept = append(kept, *s)
	}))
	want := c.Shape()
	kept = append(kept, c.Shape())
	for _, shape := range kept {
		shape.Groups[0].Count = 99
		if env := shape.Groups[0].Boot.Env; env != nil {
			env["MODE"] = "wild"
		}
	}
	require.Equal(t, want, c.Shape())
	require.NoError(t, c.Pause(t.Context())) // stores the shape again
	config.Shape = provisioning.ClusterShape{Groups: stShape(1, 2, "a").Groups}
	next, err := provisioning.NewController(config)
	require.NoError(t, err)
	require.Equal(t, want, next.Shape())
	require.Equal(t, "calm", want.Group("w").Boot.Env["MODE"])
}

// Update returns the same errors as UpdateDesired and changes nothing then.
func TestUpdateIsRefused(t *testing.T) {
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Shape: stShape(1, 2, "a")})
	require.NoError(t, err)
	nothing := func(*provisioning.ClusterShape) {}
	require.NoError(t, c.Update(t.Context(), nothing))
	require.ErrorIs(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = -1 }), provisioning.ErrInvalidShape)
	require.ErrorIs(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.RunID = "another" }), provisioning.ErrRunChanged)
	require.Equal(t, stShape(1, 2, "a").Groups[0].Count, c.Shape().Group("w").Count)
	require.EqualValues(t, 1, c.Shape().Generation)
	require.Nil(t, c.Shape().Group("v"))
	require.NoError(t, c.Teardown(t.Context()))
	require.ErrorIs(t, c.Update(t.Context(), nothing), provisioning.ErrTeardown)
	_, err = c.Close(t.Context())
	require.NoError(t, err)
	require.ErrorIs(t, c.Update(t.Context(), nothing), provisioning.ErrControllerClosed)
}

// All methods of a controller may be called from any goroutine at any time. For
// the race detector. In the end the cluster has converged.
func TestControlFromAnyGoroutine(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape:   provisioning.ClusterShape{RunID: "r", Generation: 1, Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 3}}},
		Backend: fake, Retry: provisioning.RetryPolicy{InitialDelay: time.Millisecond, MaxDelay: time.Millisecond},
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	ran := make(chan error, 1)
	go func() { ran <- controller.Run(ctx) }()

	const callers, rounds = 8, 25
	var generation struct {
		sync.Mutex
		latest uint64
	}
	generation.latest = 1
	shape := func(number uint64, count int) provisioning.ClusterShape {
		return provisioning.ClusterShape{RunID: "r", Generation: number, Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: count}}}
	}
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			brief, cancel := context.WithCancel(ctx)
			var waits sync.WaitGroup
			for round := range rounds {
				slot := provisioning.NewLogicalNodeID("w", (caller+round)%3)
				waits.Go(func() {
					if err := controller.WaitReady(brief, slot); err != nil && !errors.Is(err, provisioning.ErrNotDesired) && !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
				})
				waits.Go(func() {
					if err := controller.WaitConverged(brief, uint64(round)); err != nil && !errors.Is(err, provisioning.ErrSuperseded) && !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
				})
				switch (caller + round) % 4 {
				case 0:
					controller.Pause(context.Background())
					controller.Resume(context.Background())
				case 1:
					if _, err := controller.Replace(slot, "by hand"); err != nil && !errors.Is(err, provisioning.ErrUnknownSlot) {
						t.Error(err)
					}
				case 2:
					generation.Lock()
					generation.latest++
					err := controller.UpdateDesired(context.Background(), shape(generation.latest, 1+round%3))
					generation.Unlock()
					if err != nil {
						t.Error(err)
					}
				case 3:
					if _, err := controller.PlanUpdate(shape(1<<40, 2)); err != nil {
						t.Error(err)
					}
					if _, err := controller.Simulate(shape(1<<40, 2), provisioning.Assumptions{}); err != nil {
						t.Error(err)
					}
				}
				controller.Driver().Plan(time.Now())
				controller.Explain(slot)
				controller.Driver().ExplainCluster(time.Now())
				controller.Status()
				controller.Billed()
			}
			cancel()
			waits.Wait()
		})
	}
	all.Wait()
	controller.Resume(context.Background())
	last := generation.latest + 1
	require.NoError(t, controller.UpdateDesired(context.Background(), shape(last, 3)))
	require.NoError(t, controller.WaitConverged(ctx, last))
	require.NoError(t, controller.WaitReady(ctx, "w-2"))
	require.Equal(t, 3, fake.LiveTotal())

	// Several teardowns at once beside Run.
	for range callers {
		all.Go(func() {
			if err := controller.Teardown(context.Background()); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	require.Zero(t, fake.LiveTotal())
	stop()
	require.NoError(t, <-ran)
}

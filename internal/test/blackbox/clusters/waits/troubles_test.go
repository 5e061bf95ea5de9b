package waits

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/action"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/internal/test/reached"
)

// scene is a controller with three machines that are up. It is also the rate limiter and the tenant of those troubles that have one.
type scene struct {
	*provisioning.Controller
	t        *testing.T
	cloud    *cloud
	config   provisioning.ControllerConfig
	stop     func()
	observer assess.Observer
	isStuck  atomic.Bool
	refusal  error          // why the owner of the cluster cannot put its spec in force
	verdict  assess.Verdict // of the last look
}

func (s *scene) start() {
	c, err := provisioning.NewController(s.config)
	require.NoError(s.t, err)
	s.Controller = c
	s.run()
}

func (s *scene) run() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { require.NoError(s.t, s.Run(ctx)) })
	s.stop = func() { cancel(); wg.Wait() }
}

func (s *scene) close() {
	s.isStuck.Store(false)
	s.stop()
	_, err := s.Close(context.Background())
	require.NoError(s.t, err)
}

func (s *scene) restartOn(store provisioning.Store) {
	s.close()
	s.config.Store = store
	s.start()
}

func (s *scene) store() *fakebackend.Store { return s.config.Store.(*fakebackend.Store) }

func (s *scene) update(change func(*provisioning.ClusterShape)) {
	require.NoError(s.t, s.Update(s.t.Context(), change))
	s.config.Shape = s.Shape()
}

func (s *scene) grow() {
	s.update(func(shape *provisioning.ClusterShape) { shape.Groups[0].Count++ })
}

func (s *scene) deploy() {
	s.update(func(shape *provisioning.ClusterShape) { shape.Groups[0].Shape.Image = "v2" })
}

func (s *scene) retire() {
	require.NoError(s.t, s.Retire(s.t.Context(), s.cloud.keyOf("work-1"), "it is slow"))
}

func (s *scene) heal() {
	s.cloud.set(rules{})
	s.isStuck.Store(false)
}

func (s *scene) hang() {
	for s.isStuck.Load() {
		time.Sleep(time.Second)
	}
}

func (s *scene) Wait(ctx context.Context) error {
	for s.isStuck.Load() && ctx.Err() == nil {
		time.Sleep(time.Second)
	}
	return ctx.Err()
}

func (s *scene) Serve(ctx context.Context, _ *provisioning.Controller) { <-ctx.Done() }

func (s *scene) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	if s.isStuck.Load() {
		return fmt.Errorf("%w: shard 7 has no other copy", provisioning.ErrDrainHeld)
	}
	return nil
}

// watch looks at the conditions for some time, as a service does, and returns the last one of the group "work".
func (s *scene) watch(d time.Duration) condition.Condition {
	for range d/(time.Minute+time.Millisecond) + 1 {
		time.Sleep(time.Minute + time.Millisecond)
		intent := assess.IntentOf(s.Controller)
		intent.Err = s.refusal
		s.verdict = s.observer.Look(s.Controller, intent).Groups["work"]
	}
	return s.verdict.Condition
}

// waits returns those of the slots, and that of a spec which is not in force, because no slot has it.
func (s *scene) waits() (all []string) {
	if s.verdict.Cause() == wait.NotInForce {
		all = append(all, wait.NotInForce.Name)
	}
	for _, e := range s.Slots() {
		for _, w := range e.Waits() {
			all = append(all, w.Reason)
		}
	}
	return all
}

// forImage gives an outcome to the calls of one kind for the image "v2".
func forImage(kind provisioning.OperationKind, outcome fakebackend.Outcome) rules {
	return rules{call: func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == kind && call.Spec.Shape.Image == "v2" {
			return outcome
		}
		return call.Outcome
	}}
}

// A trouble leads to a wait. The condition then has the reason and the words, and its remedy ends the wait.
type trouble struct {
	setUp  func(*scene)
	cause  func(*scene)
	lasts  time.Duration // or a quarter of an hour
	reason condition.Reason
	words  string
	remedy action.Action // empty while the group is progressing
	cure   func(*scene)
}

var troubles = map[*wait.Reason]trouble{
	wait.NotRunning: {
		cause:  func(s *scene) { s.stop(); s.grow() },
		reason: condition.ServiceStuck, words: "waits for the controller to run",
		remedy: action.RepairService, cure: (*scene).run,
	},
	wait.EventHook: {
		setUp:  func(s *scene) { s.config.OnEvent = func(provisioning.Event) { s.hang() } },
		cause:  func(s *scene) { s.isStuck.Store(true); s.grow() },
		reason: condition.ServiceStuck, words: "waits for the return of the event hook",
		remedy: action.RepairService, cure: (*scene).heal,
	},
	wait.StoreFails: {
		cause:  func(s *scene) { s.grow(); s.store().Fail(errors.New("the disk is full")) },
		reason: condition.StoreFails, words: "the disk is full",
		remedy: action.RepairStore, cure: func(s *scene) { s.store().Fail(nil) },
	},
	wait.NotInForce: {
		cause:  func(s *scene) { s.refusal = errors.New("the secret is missing") },
		reason: condition.NotInForce, words: "the secret is missing",
		remedy: action.Correct, cure: func(s *scene) { s.refusal = nil },
	},
	wait.VolatileStore: {
		cause:  func(s *scene) { s.restartOn(provisioning.Volatile(s.store().Snapshot())); s.grow() },
		reason: condition.StoreOutdated, words: "the store is volatile",
	},
	wait.Unheard: {
		cause:  func(s *scene) { s.restartOn(s.store().CopyTo("elsewhere")); s.grow() },
		reason: condition.StoreOutdated, words: "no machine has reported here",
		remedy: action.Claim, cure: func(s *scene) { require.NoError(s.t, s.Claim(s.t.Context())) },
	},
	wait.Listening: {
		cause: func(s *scene) {
			s.cloud.FailLists(errors.New("the token is revoked"))
			s.restartOn(s.store().CopyTo("elsewhere"))
			s.grow()
		},
		reason: condition.ProviderRefuses, words: "the token is revoked",
		remedy: action.CheckAccount, cure: func(s *scene) { s.cloud.FailLists(nil); require.NoError(s.t, s.Claim(s.t.Context())) },
	},
	wait.Throttled: {
		cause: func(s *scene) {
			s.cloud.set(rules{call: answering(provisioning.CreateLease, fakebackend.Throttled())})
			s.grow()
		},
		reason: condition.Throttled, words: "work-3 waits for the provider to stop throttling: .*fakebackend",
		remedy: action.CallLess, cure: (*scene).heal,
	},
	wait.RateLimited: {
		setUp:  func(s *scene) { s.config.Backend = provisioning.RateLimited(s.cloud, s) },
		cause:  func(s *scene) { s.isStuck.Store(true); s.grow() },
		reason: condition.RateLimited, words: "work-3 waits for its turn at the rate limiter",
		remedy: action.RaiseRate, cure: (*scene).heal,
	},
	wait.OverdueCall: {
		cause: func(s *scene) {
			s.cloud.Script("work-3", provisioning.CreateLease, fakebackend.Hang())
			s.grow()
		},
		reason: condition.ProviderRefuses, words: "work-3 waits for the return of a call that has outlived its deadline: the call to create",
		remedy: action.CheckProvider, cure: func(s *scene) {
			require.NoError(s.t, s.cloud.Release("work-3", provisioning.CreateLease, fakebackend.OK()))
		},
	},
	wait.SpendingCap: {
		setUp: func(s *scene) {
			s.config.Shape.MaxSpendPerHour = 3
			s.config.Shape.Groups[0].Capacity.Alternatives = []provisioning.Alternative{{Name: "small", PricePerHour: 1}}
		},
		cause:  (*scene).grow,
		reason: condition.SpendingCap, words: `work-3 waits for room under the spending cap: "small" costs 1 an hour`,
		remedy: action.RaiseCap, cure: func(s *scene) { s.update(func(shape *provisioning.ClusterShape) { shape.MaxSpendPerHour = 4 }) },
	},
	wait.Inspection: {
		setUp: func(s *scene) { s.config.Shape.Groups[0].Health.KeepFailedSeconds = 86400 },
		cause: func(s *scene) {
			s.cloud.Script("work-3", provisioning.StartBootstrap, fakebackend.NoJoin())
			s.grow()
		},
		lasts:  time.Hour,
		reason: condition.KeptForInspection, words: "work-3 waits for the end of an inspection: the machine .* is kept and billed",
		remedy: action.EndInspection, cure: func(s *scene) {
			require.NoError(s.t, s.Retire(s.t.Context(), s.cloud.keyOf("work-3"), "I have looked at it"))
		},
	},
	wait.DrainHeld: {
		setUp:  func(s *scene) { s.config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{"work": s} },
		cause:  func(s *scene) { s.isStuck.Store(true); s.retire() },
		reason: condition.DrainHeld, words: "work-1 waits for the end of a hold on its drain: shard 7 has no other copy",
		remedy: action.ClearHold, cure: (*scene).heal,
	},
	wait.HasData: {
		setUp: func(s *scene) {
			s.config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{"work": s}
			s.config.Stateful = []provisioning.NodeGroupID{"work"}
		},
		cause:  func(s *scene) { s.isStuck.Store(true); s.retire() },
		reason: condition.DrainHeld, words: "work-1 waits for the consent of its group, because it has data: shard 7 has no other copy",
		remedy: action.ClearHold, cure: (*scene).heal,
	},
	wait.NewGroups: {
		cause: func(s *scene) {
			s.cloud.set(rules{call: answering(provisioning.StartBootstrap, fakebackend.NoJoin())})
			s.update(func(shape *provisioning.ClusterShape) { shape.Groups[0].GroupID = "next" })
		},
		reason: condition.Draining, words: "work-0 waits for the groups that came with the removal of its own",
	},
	wait.Halted: {
		cause: func(s *scene) {
			s.cloud.set(forImage(provisioning.StartBootstrap, fakebackend.NoJoin()))
			s.deploy()
		},
		lasts:  5 * time.Hour,
		reason: condition.RolloutHalted, words: "did not finish in time",
		remedy: action.Retry, cure: func(s *scene) { s.heal(); require.NoError(s.t, s.Retry("work")) },
	},
	wait.EarlierRollout: {
		setUp: func(s *scene) {
			head := provisioning.NodeGroupSpec{GroupID: "a-head", Count: 1, Shape: provisioning.NodeShape{Image: "v1"}}
			s.config.Shape.Groups = append(s.config.Shape.Groups, head)
			core.Root.OrderRollouts(&s.config, membership.Order{"a-head": {"work"}})
		},
		cause: func(s *scene) {
			s.cloud.set(forImage(provisioning.StartBootstrap, fakebackend.NoJoin()))
			s.update(func(shape *provisioning.ClusterShape) {
				shape.Group("work").Shape.Image = "v2"
				shape.Group("a-head").Shape.Image = "v2"
			})
		},
		lasts:  5 * time.Hour,
		reason: condition.RolloutHalted, words: "did not finish in time",
		remedy: action.Retry, cure: func(s *scene) { s.heal(); require.NoError(s.t, s.Retry("work")) },
	},
	wait.Shortage: {
		cause: func(s *scene) {
			s.cloud.set(forImage(provisioning.CreateLease, fakebackend.OutOfCapacity()))
			s.deploy()
		},
		lasts:  80 * time.Minute,
		reason: condition.NoCapacity, words: "so the rollout waits until",
		remedy: action.AddCapacity, cure: (*scene).heal,
	},
}

func TestATroubleReachesTheConditionAndItsRemedyEndsIt(t *testing.T) {
	for _, reason := range reached.InTroubles {
		trouble, has := troubles[reason]
		require.True(t, has, reason.Name)
		t.Run(reason.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { trouble.play(t, reason) })
		})
	}
	require.Len(t, reached.InTroubles, len(troubles))
}

func (trouble trouble) play(t *testing.T, reason *wait.Reason) {
	s := &scene{t: t, cloud: newCloud(t)}
	group := provisioning.NodeGroupSpec{GroupID: "work", Count: 3, Shape: provisioning.NodeShape{Image: "v1"}}
	s.config = provisioning.ControllerConfig{Backend: s.cloud, Store: new(fakebackend.Store), Logger: quiet,
		Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{group}}}
	if trouble.setUp != nil {
		trouble.setUp(s)
	}
	s.start()
	defer s.close()
	require.Equal(t, condition.Ready, s.watch(15*time.Minute).State)

	trouble.cause(s)
	c := s.watch(max(trouble.lasts, 15*time.Minute))
	require.Contains(t, s.waits(), reason.Name, "%v", s.ExplainCluster())
	require.Equal(t, trouble.reason, c.Reason, c.Message)
	require.Regexp(t, trouble.words, c.Message)
	if trouble.remedy == "" {
		return
	}
	require.True(t, slices.Contains(actionsOf(c), string(trouble.remedy)), "%v", c)

	trouble.cure(s)
	c = s.watch(2 * time.Hour)
	require.NotContains(t, s.waits(), reason.Name)
	require.Equal(t, condition.Ready, c.State, c.Message)
}

// This file tests the conditions that are the only alarm of a manager. contrib/alerttest evaluates the alerts themselves, and
// package baseline has the healthy fleets that must stay quiet.

package fleet

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/phonehome"
)

// conditionAfter lets time pass, and requires a state and a reason of the cluster "a".
func (w world) conditionAfter(d time.Duration, state condition.State, reason condition.Reason) condition.Condition {
	w.T.Helper()
	time.Sleep(d)
	c := w.get("a").Condition
	require.Equal(w.T, []any{state, reason}, []any{c.State, c.Reason}, c.Message)
	return c
}

func (w world) pause() { require.NoError(w.T, w.get("a").Controller.Pause(w.Process)) }

// withoutPhonehome starts the service with another backend, for groups that have no program.
func (w world) withoutPhonehome(backend provisioning.EffectBackend) {
	w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return backend }
	w.Start()
}

func bareMachines(count int) clusters.Groups {
	return clusters.Groups{"w": {Machines: provisioning.NodeGroupSpec{Count: count}}}
}

// switchable is a fault of the provider that a test turns on and off.
type switchable struct {
	kind    provisioning.OperationKind
	outcome fakebackend.Outcome
	isOn    atomic.Bool
}

func (s *switchable) onCall(c fakebackend.Call) fakebackend.Outcome {
	if s.isOn.Load() && c.Kind == s.kind {
		return s.outcome
	}
	return c.Outcome
}

// Near https://github.com/kubernetes-sigs/cluster-api-provider-aws/issues/1505
func TestAClusterThatCannotBeListedStalls(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
		w.reach(bareMachines(3), "a")
		w.reach(bareMachines(0), "empty")
		w.Cloud.FailLists(errors.New("the account is closed"))
		w.conditionAfter(10*time.Minute, condition.Ready, condition.Available)

		c := w.conditionAfter(6*time.Minute, condition.Stalled, condition.ProviderRefuses)
		assert.Contains(t, c.Message, "the account is closed")
		assert.Equal(t, c.Since, w.conditionAfter(6*time.Hour, condition.Stalled, condition.ProviderRefuses).Since)
		assert.Equal(t, condition.Ready, w.get("empty").Condition.State, "it has no machine to lose")
		assert.Zero(t, w.reach(bareMachines(3), "a"), "Wait returns at once")

		w.pause()
		w.conditionAfter(time.Minute, condition.Stalled, condition.ProviderRefuses)
		w.Cloud.FailLists(nil)
		w.conditionAfter(6*time.Minute, condition.Ready, condition.Available)
	})
}

// deafLister has lists that ignore their deadline.
type deafLister struct {
	fakebackend.Lister
	hangs *atomic.Bool
	ends  <-chan struct{}
}

func (l deafLister) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if l.hangs.Load() {
		<-l.ends
	}
	return l.Lister.ListMachines(ctx, run)
}

func TestAListThatNeverReturnsStalls(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		var hangs atomic.Bool
		w.withoutPhonehome(deafLister{fakebackend.Lister{Backend: w.Cloud}, &hangs, t.Context().Done()})
		w.reach(bareMachines(1), "a")
		hangs.Store(true)
		assert.Contains(t, w.conditionAfter(16*time.Minute, condition.Stalled, condition.ProviderRefuses).Message, "does not return")
	})
}

func TestOnlyTheListsOfItsOwnProviderStallAGroup(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		unused := fakebackend.New(fakebackend.Config{})
		unused.FailLists(errors.New("the customer has no account here"))
		w.withoutPhonehome(provisioning.ByProvider{"used": fakebackend.Lister{Backend: w.Cloud}, "unused": fakebackend.Lister{Backend: unused}})
		w.reach(clusters.Groups{"w": {Machines: provisioning.NodeGroupSpec{Count: 1, Provider: "used"}}}, "a")
		w.conditionAfter(time.Hour, condition.Ready, condition.Available)
		w.Cloud.FailLists(errors.New("the token was revoked"))
		assert.Contains(t, w.conditionAfter(16*time.Minute, condition.Stalled, condition.ProviderRefuses).Message, "revoked")
	})
}

func TestAReadyClusterWhoseCommitsFailStalls(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
		w.reach(bareMachines(1), "a")
		store := w.Disk.Store.(*fakebackend.Store)
		store.Fail(errors.New("the disk is full"))
		require.ErrorIs(t, w.get("a").Controller.Pause(w.Process), provisioning.ErrStore)
		w.conditionAfter(9*time.Minute, condition.Ready, condition.Available)
		assert.Contains(t, w.conditionAfter(4*time.Minute, condition.Stalled, condition.StoreFails).Message, "the disk is full")
		assert.Equal(t, condition.StoreFails, w.get("a").Conditions["w"].Reason)
		_, err := w.Await("a")
		assert.NoError(t, err)
		store.Fail(nil)
		w.conditionAfter(2*time.Minute, condition.Ready, condition.Available)
	})
}

// failureLog collects the messages of the lines that report a failure.
type failureLog struct {
	slog.Handler
	lines *sync.Map
}

func (failureLog) Enabled(context.Context, slog.Level) bool { return true }
func (l failureLog) WithAttrs([]slog.Attr) slog.Handler     { return l }

func (l failureLog) Handle(_ context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn || r.Message == "OperationFailed" {
		l.lines.Store(r.Message, true)
	}
	return nil
}

// countingLimiter counts the calls that it refuses.
type countingLimiter struct {
	clusterworld.Limiter
	refused atomic.Int32
}

func (l *countingLimiter) Wait(ctx context.Context) error {
	err := l.Limiter.Wait(ctx)
	if err != nil {
		l.refused.Add(1)
	}
	return err
}

// The provider never fails. The limiter allows fewer calls than the lists alone would need.
func TestWaitingInTheLimiterIsNoFailure(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		var failures sync.Map
		var counts metrics.Collector
		w.Config.Logger = slog.New(failureLog{slog.DiscardHandler, &failures})
		w.Config.Configure = func(_ string, config *provisioning.ControllerConfig) {
			// These limits keep running while a call waits for the limiter. In about one run of 100, that takes their whole half hour.
			config.Retry.BootstrapTimeout, config.Retry.AmbiguousCreateTimeout = 2*time.Hour, 2*time.Hour
			log := config.OnEvent
			config.OnEvent = func(e provisioning.Event) { log(e); counts.OnEvent(e) }
		}
		backend := fakebackend.Lister{Backend: w.Cloud}
		w.withoutPhonehome(backend)
		w.reach(bareMachines(1), numbered(30)...)

		// With a round interval, a turn could fall exactly on the timeout of its call, which the provider then fails to answer.
		limiter := &countingLimiter{Limiter: clusterworld.Limiter{Every: 40007 * time.Millisecond}}
		w.withoutPhonehome(provisioning.RateLimited(backend, limiter))
		require.NoError(t, w.Put("a", bareMachines(5)))
		for range 60 {
			time.Sleep(time.Minute)
			for name, c := range w.Conditions() {
				require.NotEqual(t, condition.ProviderRefuses, c.Reason, c.Message)
				require.True(t, name == "a" || c.State == condition.Ready, c.Message)
			}
		}
		require.Positive(t, limiter.refused.Load())
		assert.Zero(t, counts.Snapshot().ListsFailed)
		for message := range failures.Range {
			t.Errorf("the log has %q", message)
		}
	})
}

// Near https://github.com/fluxcd/flux2/issues/507
func TestAPausedGroupThatIsDownCallsAPerson(t *testing.T) {
	t.Run("its machines die", func(t *testing.T) {
		play(t, func(t *testing.T, w world) {
			w.Start()
			w.reach(web(3), "a")
			w.pause()
			machines := w.Cloud.Machines()
			w.Machines.PowerOff(machines[0].Key)
			w.conditionAfter(20*time.Minute, condition.Blocked, condition.Paused)
			w.Machines.PowerOff(machines[1].Key)
			c := w.conditionAfter(7*time.Minute, condition.Blocked, condition.DownInPause)
			assert.Contains(t, c.Message, "1 of 3")
			assert.Equal(t, "EndPause", c.Remedies[0].Action)
			_, err := w.Await("a")
			assert.ErrorIs(t, err, clusters.ErrNeedsPerson)

			time.Sleep(20 * time.Minute)
			w.Start()
			w.conditionAfter(7*time.Minute, condition.Blocked, condition.DownInPause)
			require.NoError(t, w.get("a").Controller.Resume(w.Process))
			w.reach(web(3), "a")
		})
	})
	t.Run("its fix is held back", func(t *testing.T) {
		play(t, func(t *testing.T, w world) {
			running := func(command string) clusters.Groups {
				return clusters.Groups{"web": clusterworld.Group(1, command, clusterworld.Plain)}
			}
			w.Start()
			w.reach(running("web"), "a")
			require.NoError(t, w.Put("a", running("crash")))
			time.Sleep(5 * time.Minute)
			w.pause()
			w.conditionAfter(time.Minute, condition.Blocked, condition.ProgramFails)
			require.NoError(t, w.Put("a", running("fixed")))
			for range 30 {
				w.conditionAfter(time.Minute, condition.Blocked, condition.DownInPause)
			}
			require.Empty(t, w.Started("fixed"))
		})
	})
	t.Run("its only machine fails to boot", func(t *testing.T) {
		play(t, func(t *testing.T, w world) {
			w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
			w.Cloud.Script("w-0", provisioning.StartBootstrap, fakebackend.NoJoin())
			require.NoError(t, w.Put("a", bareMachines(1)))
			time.Sleep(time.Minute)
			w.pause()
			w.conditionAfter(10*time.Minute, condition.Blocked, condition.Paused)
			w.conditionAfter(30*time.Minute, condition.Blocked, condition.DownInPause)
		})
	})
	t.Run("the pause begins while the provider refuses the successor", func(t *testing.T) {
		soldOut := &switchable{kind: provisioning.CreateLease, outcome: fakebackend.OutOfCapacity()}
		playAt(t, soldOut.onCall, func(t *testing.T, w world) {
			w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
			w.reach(bareMachines(1), "a")
			soldOut.isOn.Store(true)
			w.Cloud.Kill("w-0")
			within(t, 10*time.Minute, "the creates", func() bool { return w.Cloud.Calls("w-0", provisioning.CreateLease) > 2 })
			w.pause()
			w.conditionAfter(6*time.Minute, condition.Blocked, condition.DownInPause)
		})
	})
}

func TestARebootInAPauseCallsNobody(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(1), "a")
		w.pause()
		key := w.Cloud.Machines()[0].Key
		w.Machines.SetSilent(key, true)
		w.conditionAfter(4*time.Minute, condition.Blocked, condition.Paused)
		w.Machines.SetSilent(key, false)
		w.conditionAfter(5*time.Minute, condition.Ready, condition.Available)
	})
}

func TestAPauseHidesNoOtherReason(t *testing.T) {
	t.Run("a stall from before the pause", func(t *testing.T) {
		refusal := &switchable{kind: provisioning.CreateLease, outcome: fakebackend.Rejected()}
		playAt(t, refusal.onCall, func(t *testing.T, w world) {
			w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
			refusal.isOn.Store(true)
			require.NoError(t, w.Put("a", bareMachines(2)))
			before := w.conditionAfter(11*time.Minute, condition.Stalled, condition.ProviderRefuses)
			w.pause()
			c := w.conditionAfter(time.Hour, condition.Stalled, condition.ProviderRefuses)
			assert.Equal(t, before.Since, c.Since)
			assert.Equal(t, "EndPause", c.Remedies[len(c.Remedies)-1].Action)
			_, err := w.Await("a")
			assert.ErrorIs(t, err, clusters.ErrNeedsPerson, "the pause still ends a wait")
		})
	})
	t.Run("a failure just before the pause is no stall", func(t *testing.T) {
		refusal := &switchable{kind: provisioning.CreateLease, outcome: fakebackend.Rejected()}
		playAt(t, refusal.onCall, func(t *testing.T, w world) {
			w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
			refusal.isOn.Store(true)
			require.NoError(t, w.Put("a", bareMachines(2)))
			time.Sleep(time.Minute)
			w.pause()
			w.conditionAfter(time.Hour, condition.Blocked, condition.Paused)
		})
	})
	t.Run("destroys that fail in the pause", func(t *testing.T) {
		refusal := &switchable{kind: provisioning.DestroyLease, outcome: fakebackend.Rejected()}
		playAt(t, refusal.onCall, func(t *testing.T, w world) {
			w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
			w.reach(bareMachines(2), "a")
			w.pause()
			smaller := bareMachines(1)
			smaller["held"] = smaller["w"]
			refusal.isOn.Store(true)
			require.NoError(t, w.Put("a", smaller))
			w.conditionAfter(9*time.Minute, condition.Blocked, condition.Paused)
			assert.EqualValues(t, "w", w.conditionAfter(2*time.Minute, condition.Stalled, condition.ProviderRefuses).Group)
			assert.Equal(t, condition.Paused, w.get("a").Conditions["held"].Reason)
			refusal.isOn.Store(false)
			w.conditionAfter(10*time.Minute, condition.Blocked, condition.Paused)
		})
	})
	t.Run("a halted rollout", func(t *testing.T) {
		badImage := func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
				return fakebackend.NoJoin()
			}
			return c.Outcome
		}
		playAt(t, badImage, func(t *testing.T, w world) {
			w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
			w.reach(bareMachines(3), "a")
			time.Sleep(time.Hour)
			require.NoError(t, w.Put("a", clusters.Groups{"w": {Machines: provisioning.NodeGroupSpec{Count: 3, Shape: provisioning.NodeShape{Image: "bad"}}}}))
			w.conditionAfter(4*time.Hour, condition.Blocked, condition.RolloutHalted)
			w.pause()
			w.Cloud.Kill("w-0") // the pause now holds a repair back
			w.conditionAfter(20*time.Minute, condition.Blocked, condition.RolloutHalted)
		})
	})
}

func TestTheToleranceOfARepairIsNoStall(t *testing.T) {
	verify.Slow(t)
	for _, seconds := range []int{0, 1800} {
		play(t, func(t *testing.T, w world) {
			db := database(3)["db"]
			db.Machines.Health.ToleranceSeconds = seconds
			w.Start()
			w.reach(clusters.Groups{"db": db}, "a")
			time.Sleep(35 * time.Minute)
			dead := w.Cloud.Machines()[0].Key
			w.Machines.PowerOff(dead)
			within(t, 45*time.Minute, "the repair", func() bool {
				c := w.get("a").Condition
				require.Contains(t, []condition.State{condition.Ready, condition.Progressing}, c.State, c.Message)
				return c.State == condition.Ready && w.Cloud.DestroyedKey(dead) > 0
			})
		})
	}
}

func TestAToleranceDoesNotHideASlotThatGetsNoMachine(t *testing.T) {
	soldOut := &switchable{kind: provisioning.CreateLease, outcome: fakebackend.OutOfCapacity()}
	playAt(t, soldOut.onCall, func(t *testing.T, w world) {
		g := web(3)["web"]
		g.Machines.Health.ToleranceSeconds = 3600
		w.Start()
		w.reach(clusters.Groups{"web": g}, "a")
		w.Machines.SetSilent(w.Cloud.Machines()[0].Key, true)
		soldOut.isOn.Store(true)
		g.Machines.Count = 4
		require.NoError(t, w.Put("a", clusters.Groups{"web": g}))
		w.conditionAfter(12*time.Minute, condition.Stalled, condition.NoCapacity)
	})
}

// Near https://github.com/argoproj/argo-rollouts/pull/4769
func TestAGroupThatUsesUpMachinesStaysReadyAndCountsThem(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Exec = func(ctx context.Context, _ *memberstest.Process) int {
			select {
			case <-time.After(5 * time.Minute):
			case <-ctx.Done():
			}
			return 137
		}
		w.Config.Configure = func(_ string, config *provisioning.ControllerConfig) { config.OnEvent = nil }
		w.Start()
		w.reach(web(1), "a")
		time.Sleep(200 * time.Minute) // a test whose machine fares no better is repeated only after an hour
		_, err := w.Await("a")
		require.NoError(t, err)
		destroyed := w.Cloud.Destroyed("web-0") + w.Cloud.Destroyed("web-1")
		require.GreaterOrEqual(t, destroyed, 3)
		assert.Equal(t, []condition.Losses{{Group: "web", Lost: uint64(destroyed), Desired: 1}}, w.Conditions()["a"].Losses)
	})
}

func TestOnlyUnexpectedLossesAreCounted(t *testing.T) {
	type cause func(world, *provisioning.Controller, provisioning.ExternalKey)
	kill := func(w world, _ *provisioning.Controller, key provisioning.ExternalKey) { w.Cloud.Kill(key.Node) }
	for name, c := range map[string]struct {
		isSpot bool
		end    cause
		lost   uint64
	}{
		"it dies":             {end: kill, lost: 1},
		"it vanishes":         {end: func(w world, _ *provisioning.Controller, key provisioning.ExternalKey) { w.Cloud.Remove(key.Node) }, lost: 1},
		"a spot machine dies": {isSpot: true, end: kill},
		"its end is announced": {end: func(w world, c *provisioning.Controller, key provisioning.ExternalKey) {
			c.Deliver(provisioning.Observation{Kind: provisioning.EndExpected, Node: key.Node, Attempt: key.Attempt})
			kill(w, c, key)
		}},
		"it is replaced, and its first successor does not boot": {end: func(w world, c *provisioning.Controller, key provisioning.ExternalKey) {
			w.Cloud.Script(key.Node, provisioning.StartBootstrap, fakebackend.Rejected())
			_, err := c.Replace(key.Node, "routine")
			require.NoError(w.T, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.withoutPhonehome(fakebackend.Lister{Backend: w.Cloud})
				w.reach(clusters.Groups{"w": {Machines: provisioning.NodeGroupSpec{Count: 1, Shape: provisioning.NodeShape{Interruptible: c.isSpot}}}}, "a")
				key := w.Cloud.Machines()[0].Key
				c.end(w, w.get("a").Controller, key)
				var lost uint64
				for _, losses := range w.conditionAfter(30*time.Minute, condition.Ready, condition.Available).Losses {
					lost += losses.Lost
				}
				require.NotContains(t, w.billed("a"), key)
				assert.Equal(t, c.lost, lost)
			})
		})
	}
}

// This file tests which failures of a new machine count against its image.

package rollouts_test

import (
	"context"
	"log/slog"
	"sync"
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

// A trial is a service with a store and one group of three machines, which boot for two minutes. Its
// rollouts rent one machine at a time, and halt after three failures.
type trial struct {
	*provisioning.Controller
	t      *testing.T
	cloud  *fakebackend.Backend
	config provisioning.ControllerConfig
	stop   func()

	// answerNew answers the calls for machines with the new image, if it is set.
	answerNew atomic.Pointer[func(fakebackend.Call) fakebackend.Outcome]
	rentedNew sync.Map // the keys of those machines
}

func playTrial(t *testing.T, name string, story func(*testing.T, *trial)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := &trial{t: t, stop: func() {}}
			w.cloud = fakebackend.New(fakebackend.Config{JoinAfter: 2 * time.Minute, OnCall: w.answer})
			go w.cloud.Run(t.Context())
			w.config = provisioning.ControllerConfig{
				Backend: w.cloud, Store: new(fakebackend.Store), Logger: slog.New(slog.DiscardHandler),
				Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{{
					GroupID: "w", Count: 3, Shape: provisioning.NodeShape{Image: "old"},
					Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3},
				}}},
			}
			defer func() { w.stop() }()
			story(t, w)
		})
	})
}

func (w *trial) answer(c fakebackend.Call) fakebackend.Outcome {
	if c.Spec.Shape.Image != "new" {
		return c.Outcome
	}
	w.rentedNew.Store(c.Key, true)
	outcome := c.Outcome
	if answer := w.answerNew.Load(); answer != nil {
		outcome = (*answer)(c)
	}
	if c.Kind == provisioning.CreateLease && outcome == fakebackend.OK() {
		return fakebackend.OKNoEndpoint() // so that the machine is looked up
	}
	return outcome
}

func (w *trial) spec() *provisioning.NodeGroupSpec { return &w.config.Shape.Groups[0] }

// restart ends the service if it is running, and starts a new process on the same store.
func (w *trial) restart() {
	w.stop()
	c, err := provisioning.NewController(w.config)
	require.NoError(w.t, err)
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(w.t.Context()) }) // Close ends it.
	w.Controller, w.stop = c, func() {
		_, err := c.Close(context.Background())
		require.NoError(w.t, err)
		running.Wait()
	}
}

// deploy runs the service until the old image has proven itself, and then deploys the new one.
func (w *trial) deploy() {
	w.restart()
	time.Sleep(40 * time.Minute)
	require.True(w.t, w.Status().Converged)
	w.spec().Shape.Image = "new"
	require.NoError(w.t, w.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Shape.Image = "new" }))
}

// failNew lets the calls of one kind for the new image end with outcome whenever applies returns true.
func (w *trial) failNew(kind provisioning.OperationKind, outcome fakebackend.Outcome, applies func() bool) {
	w.answerNew.Store(new(func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == kind && applies() {
			return outcome
		}
		return c.Outcome
	}))
}

func always() bool { return true }

// firstCalls returns a condition for failNew that holds n times.
func firstCalls(n int32) func() bool {
	var calls atomic.Int32
	return func() bool { return calls.Add(1) <= n }
}

// attempts returns the number of attempts with the new image.
func (w *trial) attempts() (n int) {
	for range w.rentedNew.Range {
		n++
	}
	return n
}

// requireFinish demands that the rollout finishes within the given time.
func (w *trial) requireFinish(within time.Duration) {
	w.t.Helper()
	time.Sleep(within)
	require.Empty(w.t, w.Status().Groups[0].HaltReason)
	require.True(w.t, w.Status().Converged, w.ExplainCluster())
}

// requireHaltAfter demands that the rollout has halted after so many attempts, and returns the reason.
func (w *trial) requireHaltAfter(attempts int) (reason string) {
	w.t.Helper()
	group := w.Status().Groups[0]
	require.Positive(w.t, group.Halted, w.ExplainCluster())
	require.Equal(w.t, attempts, w.attempts(), "attempts with the new image")
	return group.HaltReason
}

// lossesDuringBoot are the ways in which the backend can tell that a machine is gone before it is ready.
var lossesDuringBoot = []struct {
	name    string
	kind    provisioning.OperationKind
	outcome fakebackend.Outcome
}{
	{"the create", provisioning.CreateLease, fakebackend.Dead()},
	{"the look-up", provisioning.LookupEndpoint, fakebackend.Lost()},
	{"the start", provisioning.StartBootstrap, fakebackend.Lost()},
	{"the last call", provisioning.BootstrapConvergenceObserved, fakebackend.Lost()},
	{"a report", provisioning.CreateLease, fakebackend.SpotLoss(time.Minute)},
}

func TestSpotMachinesThatAreTakenBackDuringTheirBootDoNotHaltAGoodImage(t *testing.T) {
	for _, loss := range lossesDuringBoot {
		playTrial(t, loss.name, func(t *testing.T, w *trial) {
			w.spec().Shape.Interruptible = true
			w.failNew(loss.kind, loss.outcome, firstCalls(6))
			w.deploy()
			w.requireFinish(2 * time.Hour)
		})
	}
	playTrial(t, "a good boot renews the excuses", func(t *testing.T, w *trial) {
		w.spec().Shape.Interruptible = true
		var calls atomic.Int32
		w.failNew(provisioning.StartBootstrap, fakebackend.Lost(), func() bool { return calls.Add(1)%7 != 0 })
		w.deploy()
		w.requireFinish(6 * time.Hour)
		require.GreaterOrEqual(t, w.attempts(), 3*7)
	})
}

func TestAnImageThatShutsItsMachineDownHalts(t *testing.T) {
	verify.Slow(t)
	for _, loss := range lossesDuringBoot {
		for name, row := range map[string]struct {
			spot     bool
			attempts int
		}{"on demand": {false, 3}, "spot": {true, 6 + 3}} {
			playTrial(t, loss.name+", "+name, func(t *testing.T, w *trial) {
				w.spec().Shape.Interruptible = row.spot
				w.failNew(loss.kind, loss.outcome, always)
				w.deploy()
				time.Sleep(3 * time.Hour)
				w.requireHaltAfter(row.attempts)
			})
		}
	}

	playTrial(t, "the service keeps restarting", func(t *testing.T, w *trial) {
		w.spec().Shape.Interruptible = true
		w.failNew(provisioning.StartBootstrap, fakebackend.Lost(), always)
		w.deploy()
		for range 60 {
			time.Sleep(2 * time.Minute)
			w.restart()
		}
		time.Sleep(time.Minute)
		w.requireHaltAfter(6 + 3)
	})

	playTrial(t, "a pool gives up its slot after each job", func(t *testing.T, w *trial) {
		w.spec().Shape.Interruptible, w.spec().Count = true, 0
		jobs, err := pool.New(pool.Config{Group: "w", Max: 10, MaxUses: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		w.config = jobs.Configure(w.config)
		runJob := func(name string) error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			claim, err := jobs.Acquire(ctx, name)
			if err != nil {
				return err
			}
			return claim.Done(ctx)
		}
		w.restart()
		require.NoError(t, runJob("old"))
		w.failNew(provisioning.CreateLease, fakebackend.SpotLoss(time.Minute), always)
		require.NoError(t, w.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Shape.Image = "new" }))
		for i := range 12 {
			time.Sleep(20 * time.Minute)
			err = runJob(string(rune('a' + i)))
		}
		require.NoError(t, err, "the last job runs on the old image")
		w.requireHaltAfter(6 + 3)
	})
}

// A bad image can cause these errors too, so they count. The operator has to see them to tell.
func TestTheReasonOfAHaltQuotesTheErrorOfTheProvider(t *testing.T) {
	for _, row := range []struct {
		kind    provisioning.OperationKind
		outcome fakebackend.Outcome
	}{
		{provisioning.LookupEndpoint, fakebackend.Error()},
		{provisioning.StartBootstrap, fakebackend.Error()},
		{provisioning.StartBootstrap, fakebackend.Refuse()},
		{provisioning.BootstrapConvergenceObserved, fakebackend.Ambiguous()},
	} {
		playTrial(t, row.kind.String()+" "+row.outcome.String(), func(t *testing.T, w *trial) {
			w.failNew(row.kind, row.outcome, always)
			w.deploy()
			time.Sleep(4 * time.Hour) // Each boot that runs out of time doubles the limit.
			require.Contains(t, w.requireHaltAfter(3), "could not "+row.kind.Words()+": fakebackend")
		})
	}
}

// during returns a condition for failNew that holds for d from its first call.
func during(d time.Duration) func() bool {
	end := sync.OnceValue(func() time.Time { return time.Now().Add(d) })
	return func() bool { return time.Now().Before(end()) }
}

// The classes are those that the README tells a backend to return if its provider is at fault.
func TestABackendThatFollowsTheManualRidesOutAnOutage(t *testing.T) {
	verify.Slow(t)
	for kind, outcome := range map[provisioning.OperationKind]fakebackend.Outcome{
		provisioning.CreateLease:                  fakebackend.Error(),
		provisioning.LookupEndpoint:               fakebackend.Refuse(),
		provisioning.StartBootstrap:               fakebackend.Throttled(),
		provisioning.BootstrapConvergenceObserved: fakebackend.Throttled(),
	} {
		playTrial(t, kind.String(), func(t *testing.T, w *trial) {
			w.failNew(kind, outcome, during(5*time.Hour))
			w.deploy()
			time.Sleep(4 * time.Hour)
			require.False(t, w.Status().Converged)
			require.Zero(t, w.cloud.Destroyed("w-0"), "the old machines stay")
			w.requireFinish(3 * time.Hour)
		})
	}
}

func TestTenSecondsOfErrorsFromTheLastCallCostNoMachine(t *testing.T) {
	playTrial(t, "twenty machines join at once", func(t *testing.T, w *trial) {
		w.spec().Count, w.spec().Shape.Image = 20, "new"
		w.failNew(provisioning.BootstrapConvergenceObserved, fakebackend.Error(), during(10*time.Second))
		w.restart()
		w.requireFinish(3 * time.Minute)
		require.Equal(t, 20, w.attempts())
	})
}

func TestAnImageThatTheLastCallRefusesHalts(t *testing.T) {
	for name, row := range map[string]struct {
		outcome     fakebackend.Outcome
		cancelLimit int
		callsEach   int32
	}{
		"Rejected":                       {outcome: fakebackend.Rejected(), callsEach: 1},
		"a plain error":                  {outcome: fakebackend.Error(), callsEach: 6},
		"a plain error, any CancelLimit": {outcome: fakebackend.Error(), cancelLimit: -1, callsEach: 6},
	} {
		playTrial(t, name, func(t *testing.T, w *trial) {
			w.config.Retry.CancelLimit = row.cancelLimit
			var calls atomic.Int32
			w.failNew(provisioning.BootstrapConvergenceObserved, row.outcome, func() bool { return calls.Add(1) > 0 })
			w.deploy()
			time.Sleep(3 * (2*time.Minute + 40*time.Second))
			require.Contains(t, w.requireHaltAfter(3), "could not confirm the join: fakebackend")
			require.Equal(t, 3*row.callsEach, calls.Load())
		})
	}

	playTrial(t, "the service restarts between two calls", func(t *testing.T, w *trial) {
		w.failNew(provisioning.BootstrapConvergenceObserved, fakebackend.Error(), always)
		w.deploy()
		time.Sleep(2*time.Minute + 5*time.Second)
		w.restart()
		time.Sleep(8 * time.Minute)
		w.requireHaltAfter(3)
	})
}

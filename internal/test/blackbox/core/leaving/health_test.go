package leaving_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

const tolerance = 10 * time.Minute

var (
	errNoAgent = errors.New("no agent runs")
	errQueued  = provisioning.NotStarted(errors.New("still queued"))
)

// checkedWorld is a world whose backend is a Checker.
type checkedWorld struct {
	*world
	answers map[*machine]error
	checks  int
}

func newCheckedWorld(t *testing.T, count int, rollout provisioning.Rollout) *checkedWorld {
	g := group("w", count, rollout)
	g.Health.ToleranceSeconds = int(tolerance.Seconds())
	w := &checkedWorld{world: newWorld(t, g), answers: make(map[*machine]error)}
	w.Config.Backend = w
	return w
}

func (w *checkedWorld) CheckNode(_ context.Context, req provisioning.CheckNodeRequest) error {
	w.checks++
	return w.answers[w.Host(req.Key)]
}

// sicken lets the checks of a slot fail until it is suspected.
func (w *checkedWorld) sicken(slot provisioning.LogicalNodeID) *machine {
	m := w.in(slot)
	w.answers[m] = errNoAgent
	w.run(61 * time.Second)
	require.Contains(w.t, w.explain(slot), "its check failed: no agent runs")
	return m
}

func (w *world) setHealth(health provisioning.Health) {
	w.update(func(s *provisioning.ClusterShape) { s.Group("w").Health = health })
}

func TestASuspicionEndsWithTheChecks(t *testing.T) {
	w := newCheckedWorld(t, 3, recommended)
	w.up()
	w.sicken("w-0")
	w.Config.CheckInterval = -1
	w.restart(time.Second)
	checks := w.checks
	w.run(time.Hour)
	require.Equal(t, checks, w.checks)
	require.Equal(t, 3, w.rented("v1"))
	require.True(t, w.c.Status().Converged)
}

func TestChecksOfHealthyNodesCostNoPassAndNoCommit(t *testing.T) {
	verify.Slow(t)
	const nodes = 10_000
	w := newCheckedWorld(t, nodes, recommended)
	w.Config.InventoryInterval, w.Config.StoreProbeInterval = -1, -1
	w.start()
	w.run(bootTime + time.Minute)
	require.True(t, w.c.Status().Converged)
	passes, commits := w.c.Status().Driver.Passes, w.Store.Commits()
	for range 6 {
		w.checks = 0
		w.run(10 * time.Second)
		require.InEpsilon(t, nodes/6, w.checks, 0.1, "the checks are spread")
	}
	require.Equal(t, passes, w.c.Status().Driver.Passes)
	require.Equal(t, commits, w.Store.Commits())
}

type freeLimiter struct{}

func (freeLimiter) Wait(context.Context) error { return nil }

func TestDeadAgentIsDrainedAndReplaced(t *testing.T) {
	for _, count := range []int{1, 5} {
		w := newCheckedWorld(t, count, recommended)
		w.Config.Backend = provisioning.ByProvider{"": provisioning.RateLimited(w, freeLimiter{})}
		w.up()
		m := w.job("w-0", 40*time.Minute)
		w.answers[m] = errNoAgent
		w.run(tolerance)
		require.False(t, m.Drained)
		require.Equal(t, 1, w.c.Status().Groups[0].Suspected)
		require.Contains(t, w.explain("w-0"), "for it to recover")
		w.run(2 * time.Minute)
		require.True(t, m.Drained)
		w.run(time.Hour)
		w.expectNoJobKilled()
		require.False(t, w.exists(m))
		require.True(t, w.c.Status().Converged)
	}
}

func TestTwoGoodChecksWithdrawASuspicionAfterARestart(t *testing.T) {
	w := newCheckedWorld(t, 3, recommended)
	w.up()
	m := w.sicken("w-0")
	delete(w.answers, m)
	var journal bytes.Buffer
	w.Config.Journal = &journal
	w.restart(time.Hour)
	w.run(time.Minute)
	require.False(t, w.c.Status().Converged)
	w.run(time.Minute)
	require.True(t, w.c.Status().Converged)
	require.False(t, m.Drained)
	_, err := provisioning.Replay(&journal)
	require.NoError(t, err)
}

// The service may see a fault that the checks do not.
func TestGoodChecksWithdrawOnlyASuspicionThatIsNotRepeated(t *testing.T) {
	for _, seconds := range []int{180, 600} {
		w := newCheckedWorld(t, 6, recommended)
		w.up().setHealth(provisioning.Health{ToleranceSeconds: seconds})
		once, always := w.in("w-0"), w.in("w-1")
		w.suspect(once)
		for range seconds/10 + 6 {
			w.suspect(always)
			w.run(10 * time.Second)
		}
		require.False(t, once.Drained, seconds)
		require.True(t, always.Drained, seconds)
	}
}

func TestTimeAloneConfirmsNoFailedCheck(t *testing.T) {
	for name, pass := range map[string]func(*checkedWorld, *machine){
		"the clock jumps": func(w *checkedWorld, m *machine) { // while Run runs, or the hour would be a downtime
			w.after(time.Second, func() { w.skew, w.answers[m] = w.skew+time.Hour, errQueued })
			w.run(2 * time.Second)
		},
		"checks wait in a queue": func(w *checkedWorld, m *machine) { w.answers[m] = errQueued; w.run(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newCheckedWorld(t, 3, recommended)
			w.up()
			m := w.sicken("w-0")
			pass(w, m)
			delete(w.answers, m)
			w.run(time.Second)
			require.Contains(t, w.explain("w-0"), "replaced after one more failed check")
			w.run(time.Hour)
			require.False(t, m.Drained)
			require.True(t, w.c.Status().Converged)
		})
	}
}

func TestChecksThatAllFailAreAnOutage(t *testing.T) {
	w := newCheckedWorld(t, 10, recommended)
	w.up()
	for i := range 10 {
		w.answers[w.in(slot(i))] = errNoAgent
	}
	w.run(45 * time.Minute)
	require.Equal(t, 10, w.c.Status().Groups[0].Suspected)
	require.Equal(t, 10, w.rented("v1"))
	w.run(3 * time.Hour) // New nodes work, so the agents are dead.
	require.True(t, w.c.Status().Converged)
	require.Equal(t, 20, w.rented("v1"))
}

// The canary would count as up when the service comes back.
func TestNoTurnBeforeTheFirstChecks(t *testing.T) {
	for _, answer := range []error{errNoAgent, errQueued, nil} {
		w := newCheckedWorld(t, 3, provisioning.Rollout{Surge: 1, HaltAfter: 1, MinReadySeconds: 300})
		w.up()
		w.setImage("v2")
		w.run(bootTime + time.Minute)
		w.answers[w.in("w-3")] = answer
		w.restart(time.Hour)
		w.run(time.Second)
		require.Contains(t, w.explain("w-0"), "waits for the first check of each node")
		w.run(time.Minute)
		require.Equal(t, answer != nil, w.serving("v1") == 3, answer)
		w.run(tolerance)
		require.Equal(t, answer == errNoAgent, w.serving("v1") == 3, answer)
	}
}

func TestProviderWithoutACheckerWithdrawsNothing(t *testing.T) {
	w := newCheckedWorld(t, 3, recommended)
	w.Config.Backend, w.Config.InventoryInterval = provisioning.ByProvider{"": w.world, "other": w}, -1
	w.up()
	m := w.in("w-0")
	w.suspect(m)
	w.run(tolerance + time.Minute)
	require.True(t, m.Drained)
}

// hangingChecks answers no check.
type hangingChecks struct {
	*fakebackend.Backend
	running atomic.Int32
}

func (b *hangingChecks) CheckNode(ctx context.Context, _ provisioning.CheckNodeRequest) error {
	b.running.Add(1)
	defer b.running.Add(-1)
	<-ctx.Done()
	return ctx.Err()
}

func TestHangingChecksAreLimitedAndTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, backend := group("w", 500, recommended), &hangingChecks{Backend: fakebackend.New(fakebackend.Config{})}
		g.Health.ToleranceSeconds = 600
		defer backend.Close()
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: backend, Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{g}}})
		require.NoError(t, err)
		ended := make(chan error, 1)
		go func() { ended <- c.Run(t.Context()) }()
		time.Sleep(55 * time.Second)
		synctest.Wait()
		require.EqualValues(t, 64, backend.running.Load())
		require.Equal(t, 64, c.Status().Groups[0].Suspected, "a check in the queue is no silence")
		_, err = c.Close(t.Context())
		require.NoError(t, errors.Join(err, <-ended))
		require.Zero(t, backend.running.Load())
	})
}

// Trouble that ends within the tolerance costs nothing. Trouble that began young counts
// for the spec.
func TestToleranceForHeartbeats(t *testing.T) {
	g := group("w", 3, provisioning.Rollout{Surge: 1, HaltAfter: 1, MinReadySeconds: 300})
	g.Health.ToleranceSeconds = 900
	w := newWorld(t, g).up()
	m := w.in("w-0")
	w.suspect(m)
	w.run(14 * time.Minute)
	w.tell(provisioning.NodeAlive, m)
	w.run(time.Hour)
	require.Equal(t, 3, w.rented("v1"))
	require.False(t, m.Drained)

	w.onReady = func(m *machine) { w.after(time.Minute, func() { w.suspect(m) }) }
	w.setImage("v2")
	w.run(time.Hour)
	require.True(t, w.halted())
	require.Equal(t, 3, w.serving("v1"))
}

func TestInvalidHealthIsRefused(t *testing.T) {
	for problem, g := range map[string]provisioning.NodeGroupSpec{
		"three times the check interval": {Health: provisioning.Health{ToleranceSeconds: 179}},
		"is -1":                          {Health: provisioning.Health{ToleranceSeconds: -1}},
		"must be 0 to 86400":             {Health: provisioning.Health{KeepFailedSeconds: 86401}},
		"at least twice":                 {Health: provisioning.Health{MaxAgeSeconds: 599}, Rollout: provisioning.Rollout{Surge: 1, MinReadySeconds: 300}},
	} {
		w := newCheckedWorld(t, 1, g.Rollout)
		w.Config.Shape.Groups[0].Health, w.Config.Store = g.Health, provisioning.NoStore
		_, err := provisioning.NewController(w.Config)
		require.ErrorIs(t, err, provisioning.ErrInvalidShape)
		require.ErrorContains(t, err, problem)
	}
	w := newCheckedWorld(t, 1, recommended)
	w.Config.CheckInterval = time.Hour
	_, err := provisioning.NewController(w.Config)
	require.ErrorContains(t, err, "CheckInterval is 1h")
}

// If thousands of machines hang, a round of checks takes longer than a suspicion needs to lapse.
func TestRareChecksStillRepairAnOutage(t *testing.T) {
	w := newCheckedWorld(t, 3, recommended)
	w.up()
	dead := []*machine{w.in("w-0"), w.in("w-1"), w.in("w-2")}
	answer := func(err error, d time.Duration) {
		for _, m := range dead {
			w.answers[m] = err
		}
		w.run(d)
	}
	for range 10 {
		answer(errNoAgent, time.Minute)
		answer(errQueued, 17*time.Minute)
	}
	for _, m := range dead {
		require.False(t, w.exists(m), w.explain(m.Key.Node))
	}
}

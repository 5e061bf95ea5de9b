package embedding_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

const bootLimit = 10 * time.Minute

// operator calls a reconcile function for one worker. Each call opens the store, drives until it is blocked and returns.
type operator struct {
	*testing.T
	fake    *fakebackend.Backend
	backend p.EffectBackend
	config  p.Config
	count   int
}

func newOperator(t *testing.T, provider fakebackend.Config) *operator {
	provider.Inline = true
	fake := fakebackend.New(provider)
	return &operator{T: t, fake: fake, backend: fake, count: 1,
		config: p.Config{Store: &fakebackend.Store{}, Retry: p.RetryPolicy{BootstrapTimeout: bootLimit, EndpointTimeout: bootLimit}}}
}

func (o *operator) open() (*p.ClusterDriver, *p.Executor) {
	driver := newDriver(o, workers("r", o.count, "v1"), o.config)
	return driver, inline(o, o.backend, driver.Deliver)
}

func (o *operator) reconcileAfter(gap time.Duration) *p.ClusterDriver {
	o.fake.AdvanceTo(o.fake.Now().Add(gap))
	driver, executor := o.open()
	drive(o, driver, executor, o.fake.Now())
	return driver
}

// timeUntil calls the function at intervals, and returns how long it took until done.
func (o *operator) timeUntil(every time.Duration, done func() bool) time.Duration {
	began := o.fake.Now()
	for o.reconcileAfter(0); !done(); o.reconcileAfter(every) {
		require.Less(o, o.fake.Now().Sub(began), 24*time.Hour, "the timer never ends")
	}
	return o.fake.Now().Sub(began)
}

func (o *operator) hasDestroyed() bool { return o.fake.Destroyed("w-0") > 0 }

func TestABootEndsUnderAReconcileFunction(t *testing.T) {
	for stage, outcomes := range map[string]map[p.OperationKind]fakebackend.Outcome{
		"no join":    {},
		"no session": {p.StartBootstrap: fakebackend.Ambiguous()},
		"no address": {p.CreateLease: fakebackend.OKNoEndpoint(), p.LookupEndpoint: fakebackend.NotReady()},
	} {
		for _, every := range []time.Duration{5 * time.Second, 30 * time.Second, time.Minute, 10 * time.Minute} {
			t.Run(fmt.Sprint(stage, " every ", every), func(t *testing.T) {
				o := newOperator(t, fakebackend.Config{ManualBootstrap: true, OnCall: func(c fakebackend.Call) fakebackend.Outcome { return outcomes[c.Kind] }})
				failed := false
				o.config.OnEvent = func(e p.Event) { failed = failed || e.Kind == p.EventAttemptFailed }
				took := o.timeUntil(every, func() bool { return failed })
				minute := max(every, time.Minute) // only so much of each gap counts
				require.GreaterOrEqual(t, took, bootLimit)
				require.LessOrEqual(t, took, 12*minute)
				o.timeUntil(every, o.hasDestroyed)
			})
		}
	}
}

// settling is the backend of a provider that may show a machine only three minutes after its create (B3).
type settling struct{ *fakebackend.Backend }

func (b settling) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	if req.AdoptOnly && req.Now.Sub(req.LastCreateAt) < 3*time.Minute {
		return p.CreateLeaseResult{}, p.Ambiguous(errors.New("a machine may still appear"))
	}
	return b.Backend.CreateLease(ctx, req)
}

// A create may reach the provider until its process has ended, but not until each later process has.
func TestAnUnknownCreateEndsUnderAReconcileFunction(t *testing.T) {
	o := newOperator(t, fakebackend.Config{})
	o.backend = settling{o.fake}
	o.fake.Script("w-0", p.CreateLease, fakebackend.Ambiguous())
	require.True(t, o.reconcileAfter(0).Billed()[0].Unresolved)
	o.count = 0
	o.fake.AdvanceTo(start.Add(time.Hour))
	took := o.timeUntil(30*time.Second, func() bool { return len(o.reconcileAfter(0).Billed()) == 0 })
	require.GreaterOrEqual(t, took, 3*time.Minute)
	require.Less(t, took, 10*time.Minute)
}

func TestAPauseCostsNoTimeUnderAReconcileFunction(t *testing.T) {
	o := newOperator(t, fakebackend.Config{ManualBootstrap: true})
	require.NoError(t, o.reconcileAfter(0).Pause(t.Context()))
	o.reconcileAfter(0)
	for range 120 {
		o.reconcileAfter(time.Minute)
	}
	require.NoError(t, o.reconcileAfter(0).Resume(t.Context()))
	require.GreaterOrEqual(t, o.timeUntil(time.Minute, o.hasDestroyed), bootLimit)
}

// The service restarts shortly before the deadline of a boot, and the agent joins in time while it is down.
func TestARestartLeavesTimeToReportAJoin(t *testing.T) {
	for _, left := range []time.Duration{5 * time.Second, 30 * time.Second, 61 * time.Second} {
		t.Run(left.String(), func(t *testing.T) {
			o := newOperator(t, fakebackend.Config{JoinAfter: bootLimit - time.Second})
			driver, executor := o.open()
			for now := start; !now.After(start.Add(bootLimit - left)); now = now.Add(time.Second) {
				o.fake.AdvanceTo(now)
				drive(t, driver, executor, now)
			}
			require.True(t, o.reconcileAfter(5*time.Minute).Converged(1))
			require.Equal(t, 1, o.fake.Created("w-0"))
		})
	}
}

// agreeing is a tenant that lets each machine go.
type agreeing struct{}

func (agreeing) Serve(context.Context, *p.Controller)                {}
func (agreeing) DrainNode(context.Context, p.DrainNodeRequest) error { return nil }

// runFor runs the loop of a controller for some time.
func runFor(t *testing.T, controller *p.Controller, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	require.NoError(t, controller.Run(ctx))
}

// The service is down for a minute after each second.
func TestRestartsCostAMachineWithDataNoTime(t *testing.T) {
	for _, stateful := range [][]p.NodeGroupID{nil, {"w"}} {
		synctest.Test(t, func(t *testing.T) {
			failed := false
			config := p.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{ManualBootstrap: true}), Store: &fakebackend.Store{},
				Shape: workers("r", 1, "v1"), Retry: p.RetryPolicy{BootstrapTimeout: bootLimit},
				Tenants: map[p.NodeGroupID]p.Tenant{"w": agreeing{}}, Stateful: stateful,
				OnEvent: func(e p.Event) { failed = failed || e.Kind == p.EventAttemptFailed }}
			for range 60 {
				controller, err := p.NewController(config)
				require.NoError(t, err)
				runFor(t, controller, time.Second)
				_, err = controller.Close(t.Context())
				require.NoError(t, err)
				time.Sleep(time.Minute)
			}
			require.Equal(t, stateful == nil, failed)
		})
	}
}

// The caller keeps its controller, and runs it for a second every two minutes.
func TestAMissingMachineIsReplacedBetweenShortRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{})
		controller, err := p.NewController(p.ControllerConfig{
			Backend: fakebackend.Lister{Backend: fake}, Store: &fakebackend.Store{}, Shape: workers("r", 3, "v1"),
		})
		require.NoError(t, err)
		for turn := range 30 {
			runFor(t, controller, time.Second)
			if turn == 0 {
				require.Equal(t, 1, fake.Remove("w-0"))
			}
			time.Sleep(2 * time.Minute)
		}
		require.Equal(t, 3, fake.LiveTotal(), "after an hour: %v", controller.ExplainCluster())
	})
}

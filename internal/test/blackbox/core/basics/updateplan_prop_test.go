package basics_test

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// upBackend is a provider whose calls take time. The agents of the image "bad" do
// not join.
type upBackend struct {
	*fakebackend.Backend
	took map[provisioning.OperationKind]time.Duration
}

func (b upBackend) slow(key provisioning.ExternalKey, kind provisioning.OperationKind) {
	b.Script(key.Node, kind, fakebackend.Slow(b.took[kind]))
}

func (b upBackend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	b.slow(req.Key, provisioning.CreateLease)
	result, err := b.Backend.CreateLease(ctx, req)
	return provisioning.CreateLeaseResult{Lease: result.Lease}, err // without an address
}

func (b upBackend) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	b.slow(req.Key, provisioning.LookupEndpoint)
	return b.Backend.LookupEndpoint(ctx, req)
}

func (b upBackend) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	b.slow(req.Key, provisioning.StartBootstrap)
	if deliver := req.Sink.Deliver; req.Spec.Shape.Image == "bad" {
		req.Sink.Deliver = func(o provisioning.Observation) {
			if o.Kind == provisioning.SwactorJoined {
				o.Kind = provisioning.BootstrapFailed
			}
			deliver(o)
		}
	}
	return b.Backend.StartBootstrap(ctx, req)
}

func (b upBackend) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	b.slow(req.Key, provisioning.BootstrapConvergenceObserved)
	return b.Backend.BootstrapConvergenceObserved(ctx, req)
}

func (b upBackend) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	b.slow(req.Key, provisioning.CancelBootstrap)
	return b.Backend.CancelBootstrap(ctx, req)
}

func (b upBackend) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	b.slow(req.Key, provisioning.DestroyLease)
	return b.Backend.DestroyLease(ctx, req)
}

func upDraw(t *rapid.T, generation uint64, images ...string) provisioning.ClusterShape {
	shape := provisioning.ClusterShape{RunID: "r", Generation: generation}
	for _, id := range []provisioning.NodeGroupID{"a", "b"}[:rapid.IntRange(1, 2).Draw(t, "groups")] {
		g := provisioning.NodeGroupSpec{GroupID: id, Count: rapid.SampledFrom([]int{0, 1, 2, 3, 5}).Draw(t, "count")}
		g.Shape.Image = rapid.SampledFrom(images).Draw(t, "image")
		if g.Count > 1 && rapid.Bool().Draw(t, "except") {
			g.Except = []int{1}
		}
		r := &g.Rollout
		r.MaxUnavailable = provisioning.Share(rapid.IntRange(0, 2).Draw(t, "unavailable"))
		r.Surge = provisioning.Share(rapid.IntRange(0, 2).Draw(t, "surge"))
		if r.MaxUnavailable+r.Surge > 0 {
			r.MinReadySeconds = rapid.SampledFrom([]int{0, 100}).Draw(t, "min ready")
			r.HaltAfter = rapid.SampledFrom([]int{0, 1, 2, 3}).Draw(t, "halt after")
		}
		shape.Groups = append(shape.Groups, g)
	}
	return shape
}

// upReality measures what a Forecast predicts.
type upReality struct {
	provisioning.Forecast
	fake        *fakebackend.Backend
	controller  *provisioning.Controller
	began, last time.Time // last is that of the last pass
	billed      int       // after the last pass
	ready       map[provisioning.NodeAttemptID]bool
	worked      map[provisioning.ExternalKey]bool // all attempts, and whether they have been ready
}

// observe follows the events after the update.
func (r *upReality) observe(e provisioning.Event) {
	switch {
	case r.Converged:
	case e.Kind == provisioning.EventAttemptStarted:
		r.Attempts++
	case e.Kind == provisioning.EventReady: // the same pass may delete the node
		r.ready[e.Attempt] = true
		r.worked[provisioning.ExternalKey{Run: "r", Node: e.Node, Attempt: e.Attempt}] = true
	case e.Kind == provisioning.EventDeleting && r.ready[e.Attempt]:
		r.Order = append(r.Order, e.Node)
	case e.Kind == provisioning.EventPass:
		r.pass(e.At)
		r.Converged = r.controller.Driver().Converged(2)
	}
}

func (r *upReality) pass(at time.Time) {
	r.spend(at)
	r.billed, r.last, r.ready = r.controller.Status().Billed, at, make(map[provisioning.NodeAttemptID]bool)
	for node := range r.controller.Driver().Snapshot().All() {
		key := provisioning.ExternalKey{Run: "r", Node: node.Record.Node, Attempt: node.Attempt}
		r.worked[key] = r.worked[key] || node.Record.Ready
		if node.Record.Ready {
			r.ready[node.Attempt] = true
		}
	}
	r.Wasted = 0
	for key, worked := range r.worked {
		if !worked {
			r.Wasted += r.fake.DestroyedKey(key)
		}
	}
	r.PeakMachines, r.FewestReady, r.Takes = max(r.PeakMachines, r.billed), min(r.FewestReady, len(r.ready)), at.Sub(r.began)
}

func (r *upReality) spend(until time.Time) {
	r.MachineHours += float64(r.billed) * until.Sub(r.last).Hours()
}

// A forecast agrees with what happens afterwards, and Simulate has no effect.
func TestProp_SimulateAgreesWithReality(t *testing.T) {
	verify.Slow(t)
	if testing.Short() { // rapid then runs a fifth
		verify.Checks(t, 500)
	}
	const horizon = 30 * time.Minute
	converged, halted, endless := 0, 0, 0
	rapid.Check(t, func(t *rapid.T) {
		seconds := func(label string) time.Duration {
			return time.Duration(rapid.IntRange(1, 25).Draw(t, label)) * time.Second
		}
		assumed := provisioning.Assumptions{Took: make(map[provisioning.OperationKind]time.Duration), Join: seconds("join"), Horizon: horizon}
		for kind := provisioning.CreateLease; kind <= provisioning.DestroyLease; kind++ {
			assumed.Took[kind] = seconds(kind.String())
		}
		assumed.Fails = func(spec provisioning.LogicalNodeSpec, operation provisioning.OperationKind) bool {
			return spec.Shape.Image == "bad" && operation == provisioning.StartBootstrap
		}
		fake := fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: assumed.Join})
		work := fake.NewWork()
		shape, next := upDraw(t, 1, "v1"), upDraw(t, 2, "v1", "v2", "bad", "bad")
		events := 0
		var reality *upReality
		var controller *provisioning.Controller
		controller, err := provisioning.NewController(provisioning.ControllerConfig{
			Shape: shape, Backend: upBackend{fake, assumed.Took}, Clock: work.Clock(nil), Go: work.Go,
			MaxInFlight: rapid.SampledFrom([]int{0, 0, 1, 3}).Draw(t, "max in flight"),
			Retry:       provisioning.RetryPolicy{MaxRestartDelay: rapid.SampledFrom([]time.Duration{0, time.Hour}).Draw(t, "max restart delay")},
			OnEvent: func(e provisioning.Event) {
				if events++; reality != nil {
					reality.observe(e)
				}
			},
		})
		require.NoError(t, err)
		ctx, stop := context.WithCancel(context.Background())
		defer stop()
		var forecast provisioning.Forecast
		began := noon.Add(time.Hour)
		fake.At(began, func() {
			look := func() []any {
				state, err := json.Marshal(controller.Driver().Snapshot())
				require.NoError(t, err)
				return []any{string(state), controller.Status(), fake.Machines(), events, work.Len()}
			}
			before := look()
			forecast, err = controller.Simulate(next, assumed)
			require.NoError(t, err)
			again, err := controller.Simulate(next, assumed)
			require.NoError(t, err)
			require.Equal(t, forecast, again)
			require.Equal(t, before, look())

			reality = &upReality{fake: fake, controller: controller, began: began, last: began, worked: make(map[provisioning.ExternalKey]bool)}
			reality.FewestReady = controller.Status().Ready
			reality.pass(began)
			require.NoError(t, controller.UpdateDesired(context.Background(), next))
		})
		fake.At(began.Add(horizon), stop)
		_ = controller.Run(ctx)

		switch {
		case forecast.Converged:
			converged++
		case forecast.Takes < horizon:
			halted++
		default:
			endless++
			reality.spend(began.Add(horizon))
			reality.Takes = horizon
		}
		require.InDelta(t, forecast.MachineHours, reality.MachineHours, 1e-6, "%+v\n%+v", forecast, reality.Forecast)
		reality.MachineHours = forecast.MachineHours
		require.Equal(t, forecast, reality.Forecast)
	})
	verify.AtLeast(t, "rollouts that converge", converged, 10)
	verify.AtLeast(t, "rollouts that are halted", halted, 3)
	verify.AtLeast(t, "rollouts that fail for ever", endless, 3)
}

// Simulate calls nothing that belongs to the user, and does not wait for the first
// list of machines.
func TestSimulateCallsNothing(t *testing.T) {
	fake, store, called := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}, 0
	var journal bytes.Buffer
	shape := workers(1, 2, "v1")
	controller, err := provisioning.NewController(provisioning.ControllerConfig{Shape: shape, Backend: fakebackend.Lister{Backend: fake},
		Store: store, Journal: &journal, OnEvent: func(provisioning.Event) { called++ }, Guard: func(provisioning.UpdatePlan) error { called++; return nil }})
	require.NoError(t, err)
	stored, written := store.Commits(), journal.Len()
	forecast, err := controller.Simulate(workers(2, 3, "v1"), provisioning.Assumptions{})
	require.NoError(t, err)
	require.True(t, forecast.Converged)
	require.Equal(t, 3, forecast.Attempts)
	require.Equal(t, []int{0, stored, written, 0}, []int{called, store.Commits(), journal.Len(), fake.LiveTotal()})
}

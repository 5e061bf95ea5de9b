package basics_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// opBackend answers every call and keeps the requests.
type opBackend struct {
	name string
	mu   sync.Mutex
	seen []any
}

func (b *opBackend) saw(req any) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.seen = append(b.seen, req)
	return fmt.Errorf("%s has seen it", b.name)
}

func (b *opBackend) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(b.name)}, b.saw(req)
}

func (b *opBackend) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: b.name}}, b.saw(req)
}

func (b *opBackend) StartBootstrap(_ context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	return provisioning.StartBootstrapResult{Session: provisioning.BootstrapSessionID(b.name)}, b.saw(req)
}

func (b *opBackend) BootstrapConvergenceObserved(_ context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	return b.saw(req)
}

func (b *opBackend) CancelBootstrap(_ context.Context, req provisioning.CancelBootstrapRequest) error {
	return b.saw(req)
}

func (b *opBackend) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	return b.saw(req)
}

func (b *opBackend) DrainNode(_ context.Context, req provisioning.DrainNodeRequest) error {
	return b.saw(req)
}

// opCalls makes each call with its own request. It returns the
// results as one value.
var opCalls = []struct {
	kind    provisioning.OperationKind
	request func(spec provisioning.LogicalNodeSpec) any
	call    func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error)
	result  func(name string) any
}{
	{provisioning.CreateLease,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.CreateLeaseRequest{Spec: spec, AdoptOnly: true, CreatesSent: 3, Now: noon}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			return b.CreateLease(ctx, request.(provisioning.CreateLeaseRequest))
		},
		func(name string) any {
			return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(name)}
		}},
	{provisioning.LookupEndpoint,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.LookupEndpointRequest{Spec: spec, Lease: "lease"}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			result, err := b.LookupEndpoint(ctx, request.(provisioning.LookupEndpointRequest))
			if result.Endpoint == nil {
				return "", err
			}
			return result.Endpoint.Host, err
		},
		func(name string) any { return name }},
	{provisioning.StartBootstrap,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.StartBootstrapRequest{Spec: spec, Lease: "lease"}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			return b.StartBootstrap(ctx, request.(provisioning.StartBootstrapRequest))
		},
		func(name string) any {
			return provisioning.StartBootstrapResult{Session: provisioning.BootstrapSessionID(name)}
		}},
	{provisioning.BootstrapConvergenceObserved,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.BootstrapConvergenceObservedRequest{Spec: spec, Swactor: "agent"}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			return nil, b.BootstrapConvergenceObserved(ctx, request.(provisioning.BootstrapConvergenceObservedRequest))
		},
		func(string) any { return nil }},
	{provisioning.CancelBootstrap,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.CancelBootstrapRequest{Spec: spec, Session: "session"}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			return nil, b.CancelBootstrap(ctx, request.(provisioning.CancelBootstrapRequest))
		},
		func(string) any { return nil }},
	{provisioning.DestroyLease,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.DestroyLeaseRequest{Spec: spec, Lease: "lease", Now: noon}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			return nil, b.DestroyLease(ctx, request.(provisioning.DestroyLeaseRequest))
		},
		func(string) any { return nil }},
	{provisioning.DrainNode,
		func(spec provisioning.LogicalNodeSpec) any {
			return provisioning.DrainNodeRequest{Spec: spec, Lease: "lease", Swactor: "agent"}
		},
		func(ctx context.Context, b provisioning.EffectBackend, request any) (any, error) {
			return nil, b.(provisioning.Drainer).DrainNode(ctx, request.(provisioning.DrainNodeRequest))
		},
		func(string) any { return nil }},
}

func opSpec(kind provisioning.ProviderKind) provisioning.LogicalNodeSpec {
	return provisioning.LogicalNodeSpec{Node: "w-0", Provider: kind}
}

// opLimiter is a limiter by a function.
type opLimiter func(ctx context.Context) error

func (l opLimiter) Wait(ctx context.Context) error { return l(ctx) }

// TestRateLimited: each of the six calls waits for the limiter first. A call
// that gives up while it waits is NotStarted and is never made.
func TestRateLimited(t *testing.T) {
	errBusy := errors.New("busy until noon")
	live := t.Context()
	for _, c := range opCalls {
		inner, waits := &opBackend{name: "inner"}, 0
		var answer error
		end := func() {} // ends the ctx of the call while it waits
		ending := func() (ctx context.Context) {
			ctx, end = context.WithCancel(live)
			return ctx
		}
		limited := provisioning.RateLimited(inner, opLimiter(func(context.Context) error {
			require.Len(t, inner.seen, 0, "before the call")
			waits++
			end()
			return answer
		}))
		answer = errBusy
		_, err := c.call(live, limited, c.request(opSpec("p")))
		require.ErrorIs(t, err, errBusy)
		require.Equal(t, provisioning.ClassNotStarted, c.kind.Classify(err), c.kind)
		require.EqualError(t, err, "provisioning: given up in the queue of the rate limiter: busy until noon")

		answer = context.Canceled // a limiter returns this when ctx is done; unwrapped it would be Ambiguous
		_, err = c.call(ending(), limited, c.request(opSpec("p")))
		require.Equal(t, provisioning.ClassNotStarted, c.kind.Classify(err), c.kind)

		over := ending()
		answer = nil // let through too late
		_, err = c.call(over, limited, c.request(opSpec("p")))
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, provisioning.ClassNotStarted, c.kind.Classify(err), c.kind)
		require.Empty(t, inner.seen, "no call was made")

		_, err = c.call(over, limited, c.request(opSpec("p"))) // the ctx is done before the call, so the limiter is not called
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, provisioning.ClassNotStarted, c.kind.Classify(err), c.kind)
		require.Equal(t, 3, waits)

		result, err := c.call(live, limited, c.request(opSpec("p")))
		require.EqualError(t, err, "inner has seen it")
		require.Equal(t, c.result("inner"), result)
		require.Equal(t, []any{c.request(opSpec("p"))}, inner.seen, "as it came")
		require.Equal(t, 4, waits)
	}
}

// TestRateLimitedWithoutOne: a nil limiter limits nothing, and a nil backend is
// refused.
func TestRateLimitedWithoutOne(t *testing.T) {
	inner := &opBackend{}
	require.Same(t, inner, provisioning.RateLimited(inner, nil))
	none := provisioning.RateLimited(nil, opLimiter(nil))
	_, err := provisioning.NewController(provisioning.ControllerConfig{Shape: workers(1, 0, ""), Backend: none})
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	_, err = provisioning.NewExecutor(none, provisioning.ExecutorConfig{Deliver: func(provisioning.Observation) {}})
	require.ErrorIs(t, err, provisioning.ErrNoBackend)
}

// opLimited is a limiter that fails as a nil pointer.
type opLimited struct{ err error }

func (l *opLimited) Wait(context.Context) error { return l.err }

// TestRateLimitedPanics: if the limiter panics, the call is not made, so its
// outcome is certain. That differs from a panic of the call.
func TestRateLimitedPanics(t *testing.T) {
	for text, limiter := range map[string]interface{ Wait(context.Context) error }{
		"invalid memory address or nil pointer dereference": (*opLimited)(nil),
		"it panicked: boom": opLimiter(func(context.Context) error { panic("boom") }),
	} {
		for _, c := range opCalls {
			inner := &opBackend{name: "inner"}
			_, err := c.call(t.Context(), provisioning.RateLimited(inner, limiter), c.request(opSpec("p")))
			require.Equal(t, provisioning.ClassNotStarted, c.kind.Classify(err), c.kind)
			require.ErrorContains(t, err, "provisioning: given up in the queue of the rate limiter: it panicked: ")
			require.ErrorContains(t, err, text)
			require.Empty(t, inner.seen)
		}
	}
}

// TestRateLimitedUnderAnExecutor: Expire and Close end calls that wait for the
// limiter. They do not reach the provider, and nothing blocks.
func TestRateLimitedUnderAnExecutor(t *testing.T) {
	inner := &opBackend{}
	waiting := make(chan struct{})
	limited := provisioning.RateLimited(inner, opLimiter(func(ctx context.Context) error {
		waiting <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	}))
	delivered := make(chan provisioning.Observation, 2)
	executor, err := provisioning.NewExecutor(limited, provisioning.ExecutorConfig{Deliver: func(o provisioning.Observation) { delivered <- o }})
	require.NoError(t, err)
	for attempt := range provisioning.NodeAttemptID(2) {
		id := provisioning.OperationID{Attempt: attempt + 1, Sequence: 1}
		_, err = executor.Submit(provisioning.Effect{Operation: id, Kind: provisioning.CreateLease,
			Key: provisioning.ExternalKey{Run: "demo", Node: "w-0", Attempt: attempt + 1}})
		require.NoError(t, err)
		<-waiting
	}
	// The driver cannot know how far the call was at its deadline.
	require.Equal(t, provisioning.ClassAmbiguous, executor.Expire(provisioning.OperationID{Attempt: 1, Sequence: 1}).Class)
	require.NoError(t, executor.Close(t.Context()))
	o := <-delivered
	require.Empty(t, delivered)
	require.Equal(t, provisioning.NodeAttemptID(2), o.Attempt)
	require.Equal(t, provisioning.ClassNotStarted, o.Completion.Class)
	require.Empty(t, inner.seen)
}

// TestRateLimitedCluster: the limiter allows one call a minute and the cluster
// needs nine. Calls that are refused back off and are tried again; no call is
// made twice.
func TestRateLimitedCluster(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Start: noon})
	refused := 0
	var passed time.Time // when the last call passed; a second one within the interval is refused
	limited := provisioning.RateLimited(fake, opLimiter(func(context.Context) error {
		if now := fake.Now(); passed.IsZero() || now.Sub(passed) >= time.Minute {
			passed = now
			return nil
		}
		refused++
		return errors.New("over the limit")
	}))
	driver, drive := newCluster(limited, nil)
	check(driver.UpdateDesired(context.Background(), workers(2, 3, "v1")))
	now := noon
	for drive(now); !driver.Converged(2); drive(now) {
		now, _ = driver.RequeueAt()
		require.Less(t, now.Sub(noon), time.Hour)
		fake.AdvanceTo(now)
	}
	require.NotZero(t, refused)
	require.Equal(t, 3, fake.LiveTotal())
	for index := range 3 {
		require.Equal(t, 1, fake.Calls(provisioning.NewLogicalNodeID("worker", index), provisioning.CreateLease))
	}
	require.GreaterOrEqual(t, now.Sub(noon), 8*time.Minute)
}

// TestByProvider: each of the six calls goes unchanged to the provider of the
// attempt's spec.
func TestByProvider(t *testing.T) {
	for _, c := range opCalls {
		a, b := &opBackend{name: "a"}, &opBackend{name: "b"}
		mux := provisioning.ByProvider{"aws": a, "": b, "gone": nil}
		for kind, want := range map[provisioning.ProviderKind]*opBackend{"aws": a, "": b} {
			result, err := c.call(t.Context(), mux, c.request(opSpec(kind)))
			require.EqualError(t, err, want.name+" has seen it")
			require.Equal(t, c.result(want.name), result)
			require.Equal(t, []any{c.request(opSpec(kind))}, want.seen)
		}
		for _, kind := range []provisioning.ProviderKind{"gone", "AWS"} {
			_, err := c.call(t.Context(), mux, c.request(opSpec(kind)))
			require.ErrorIs(t, err, provisioning.ErrUnknownProvider)
			require.Equal(t, provisioning.ClassNotStarted, c.kind.Classify(err))
			require.EqualError(t, err, fmt.Sprintf("provisioning: no backend for the provider %q", kind))
		}
		require.Len(t, a.seen, 1)
		require.Len(t, b.seen, 1)
	}
}

func opGroup(id provisioning.NodeGroupID, kind provisioning.ProviderKind, count int) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Provider: kind, Count: count}
}

func opShape(generation uint64, groups ...provisioning.NodeGroupSpec) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "demo", Generation: generation, Groups: groups}
}

// TestUnknownProviderIsRefused: the constructor and an update refuse it,
// together with all other faults and in the documented order. Nothing changes.
func TestUnknownProviderIsRefused(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	mux := provisioning.ByProvider{"gcp": fake, "aws": fake, "gone": nil}
	_, err := provisioning.NewController(provisioning.ControllerConfig{Backend: mux, Shape: opShape(1, opGroup("a", "aws", 1), opGroup("b", "azure", 1), opGroup("c", "gone", -1))})
	var refused *provisioning.ShapeError
	require.ErrorAs(t, err, &refused)
	require.ErrorIs(t, err, provisioning.ErrInvalidShape)
	require.Equal(t, []provisioning.ShapeFault{
		{Group: "c", Position: 2, Field: "count", Problem: "is -1, must not be negative"},
		{Group: "b", Position: 1, Field: "provider", Problem: `is "azure", for which there is no backend; there are "aws", "gcp"`},
		{Group: "c", Position: 2, Field: "provider", Problem: `is "gone", for which there is no backend; there are "aws", "gcp"`},
	}, refused.Faults)
	_, err = provisioning.NewController(provisioning.ControllerConfig{Backend: provisioning.ByProvider(nil), Shape: opShape(1, opGroup("a", "aws", 1))})
	require.EqualError(t, err, "provisioning: invalid configuration: Backend is nil")

	var events []provisioning.Event
	// The same behind a rate limiter.
	controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: provisioning.RateLimited(mux, opLimiter(func(context.Context) error { return nil })),
		Shape: opShape(2, opGroup("a", "aws", 1)), OnEvent: func(e provisioning.Event) { events = append(events, e) }})
	require.NoError(t, err)
	azure := opGroup("a", "azure", 1)
	elsewhere := opShape(3, azure)
	elsewhere.RunID = "other"
	require.ErrorIs(t, controller.UpdateDesired(context.Background(), elsewhere), provisioning.ErrRunChanged)
	require.ErrorIs(t, controller.UpdateDesired(context.Background(), opShape(1, azure)), provisioning.ErrGenerationRegressed)
	require.ErrorAs(t, controller.UpdateDesired(context.Background(), opShape(2, azure)), &refused, "checked before the generation")
	require.ErrorAs(t, controller.UpdateDesired(context.Background(), opShape(3, azure)), &refused)
	require.EqualValues(t, 2, controller.Driver().Generation())
	_, err = controller.Close(context.Background()) // the last pass calls the hook
	require.NoError(t, err)
	require.Len(t, events, 5)
	require.Equal(t, provisioning.EventUpdateRefused, events[4].Kind)
	require.ErrorIs(t, events[4].Err, provisioning.ErrInvalidShape)
	require.NoError(t, controller.Driver().UpdateDesired(context.Background(), opShape(2, opGroup("a", "aws", 1))), "the same again is welcome")
	require.NoError(t, controller.Driver().UpdateDesired(context.Background(), opShape(3, opGroup("a", "gcp", 1))))
}

// opValidator is a backend that validates groups.
type opValidator struct {
	*opBackend
	validate func(provisioning.NodeGroupSpec) []provisioning.ShapeFault
}

func (v opValidator) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	return v.validate(group)
}

// TestGroupValidator: a backend validates its own groups, through any wrapper,
// and sets only Field and Problem. It is not called for a Teardown, and it may
// call the driver.
func TestGroupValidator(t *testing.T) {
	var controller *provisioning.Controller
	var asked []provisioning.NodeGroupID
	picky := opValidator{&opBackend{}, func(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
		asked = append(asked, group.GroupID)
		if controller != nil {
			controller.Driver().Generation() // would block under a lock
		}
		if group.Shape.Image == "v1" {
			return nil
		}
		return []provisioning.ShapeFault{{Group: "nonsense", Position: 77, Field: "shape.image", Problem: "must be v1"}}
	}}
	mux := provisioning.ByProvider{"picky": provisioning.RateLimited(picky, opLimiter(nil)), "easy": &opBackend{}}
	good := opGroup("b", "picky", 1)
	good.Shape.Image = "v1"
	h, err := provisioning.NewController(provisioning.ControllerConfig{Backend: mux, Store: provisioning.NoStore, Shape: opShape(1, opGroup("a", "easy", 1), good)})
	require.NoError(t, err)
	controller = h
	var refused *provisioning.ShapeError
	require.ErrorAs(t, controller.UpdateDesired(context.Background(), opShape(2, opGroup("a", "easy", 1), opGroup("b", "picky", 1))), &refused)
	require.Equal(t, []provisioning.ShapeFault{{Group: "b", Position: 1, Field: "shape.image", Problem: "must be v1"}}, refused.Faults)
	require.Equal(t, []provisioning.NodeGroupID{"b", "b"}, asked)

	ctx, stop := context.WithCancel(t.Context())
	stop()
	require.ErrorIs(t, controller.Teardown(ctx), context.Canceled)
	require.EqualValues(t, 2, controller.Driver().Generation(), "the empty shape is the desired state")
	require.Len(t, asked, 2)
}

// TestProviderOfAGroupChanges: the old provider destroys its machine and the
// new one rents the next. Neither gets calls for the other's machine.
func TestProviderOfAGroupChanges(t *testing.T) {
	old, next := fakebackend.New(fakebackend.Config{Start: noon}), fakebackend.New(fakebackend.Config{Start: noon})
	old.Script("w-0", provisioning.CancelBootstrap, fakebackend.Rejected())
	work := old.NewWork()
	var order []string
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: provisioning.ByProvider{"old": old, "new": next},
		Shape:   opShape(1, opGroup("w", "old", 2)), Clock: work.Clock(nil), Go: work.Go,
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventReady || e.Kind == provisioning.EventDestroyed {
				order = append(order, fmt.Sprintf("%s %d/%d", e, old.LiveTotal(), next.LiveTotal()))
			}
		},
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	old.At(noon.Add(time.Minute), func() { check(controller.UpdateDesired(context.Background(), opShape(2, opGroup("w", "new", 2)))) })
	old.At(noon.Add(time.Hour), stop)
	require.NoError(t, controller.Run(ctx))
	require.Equal(t, []string{"Ready w-0#1 2/0", "Ready w-1#2 2/0", "Destroyed w-0#1 1/0", "Ready w-0#3 1/1",
		"Destroyed w-1#2 0/1", "Ready w-1#4 0/2"}, order)
	for _, node := range []provisioning.LogicalNodeID{"w-0", "w-1"} {
		require.Equal(t, 1, old.Created(node))
		require.Equal(t, 1, old.Destroyed(node))
		require.Equal(t, 1, next.Created(node))
		require.Zero(t, next.Calls(node, provisioning.DestroyLease))
	}
}

// TestWrappersKeepTheContract: a wrapped backend keeps every rule that the
// backend keeps. Only a Controller finds the Lister of a wrapped backend; see
// TestListersBehindWrappers. So the case node-lost would wait for a report.
func TestWrappersKeepTheContract(t *testing.T) {
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		t.Parallel()
		fake := fakebackend.New(fakebackend.Config{Class: fakebackend.Label, Lag: 10 * time.Second})
		return fakebackend.Subject{
			Backend: provisioning.RateLimited(provisioning.ByProvider{"fake": fakebackend.Drainer{Backend: fake}}, opLimiter(func(ctx context.Context) error { return ctx.Err() })),
			Group:   opGroup("", "fake", 0),
			Live:    func(key provisioning.ExternalKey) (int, error) { return fake.LiveKey(key), nil },
			Kill:    func(key provisioning.ExternalKey) error { fake.Kill(key.Node); return nil },
			Advance: func(d time.Duration) { fake.AdvanceTo(fake.Now().Add(d)) },
			LoseAnswer: func(key provisioning.ExternalKey, kind provisioning.OperationKind) {
				fake.Script(key.Node, kind, fakebackend.DoneError())
			},
		}
	}, "agents", "drain-busy", "node-lost")
}

// rlCloud is a provider whose calls take time and end early when their ctx is
// done. Its machines have no endpoint before they have booted.
type rlCloud struct {
	*fakebackend.Backend
	takes, boots time.Duration
	cut          atomic.Int64
	booted       [1000]atomic.Int64 // by index of the slot, in Unix seconds
}

func (c *rlCloud) call(ctx context.Context) error {
	select {
	case <-time.After(c.takes):
		return nil
	case <-ctx.Done():
		c.cut.Add(1)
		return ctx.Err()
	}
}

func (c *rlCloud) CreateLease(ctx context.Context, r provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if err := c.call(ctx); err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	result, err := c.Backend.CreateLease(ctx, r)
	if c.boots > 0 {
		result.Endpoint = nil
		c.booted[r.Spec.Index].CompareAndSwap(0, time.Now().Add(c.boots).Unix())
	}
	return result, err
}

func (c *rlCloud) LookupEndpoint(ctx context.Context, r provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if err := c.call(ctx); err != nil {
		return provisioning.LookupEndpointResult{}, err
	}
	if time.Now().Unix() < c.booted[r.Spec.Index].Load() {
		return provisioning.LookupEndpointResult{}, nil
	}
	return c.Backend.LookupEndpoint(ctx, r)
}

func (c *rlCloud) StartBootstrap(ctx context.Context, r provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	if err := c.call(ctx); err != nil {
		return provisioning.StartBootstrapResult{}, err
	}
	return c.Backend.StartBootstrap(ctx, r)
}

func (c *rlCloud) BootstrapConvergenceObserved(ctx context.Context, r provisioning.BootstrapConvergenceObservedRequest) error {
	if err := c.call(ctx); err != nil {
		return err
	}
	return c.Backend.BootstrapConvergenceObserved(ctx, r)
}

func (c *rlCloud) CancelBootstrap(ctx context.Context, r provisioning.CancelBootstrapRequest) error {
	if err := c.call(ctx); err != nil {
		return err
	}
	return c.Backend.CancelBootstrap(ctx, r)
}

func (c *rlCloud) DestroyLease(ctx context.Context, r provisioning.DestroyLeaseRequest) error {
	if err := c.call(ctx); err != nil {
		return err
	}
	return c.Backend.DestroyLease(ctx, r)
}

// rlLine lets a call pass after each gap. A caller that gives up leaves an
// empty place in the line, as with golang.org/x/time/rate.
func rlLine(gap time.Duration) opLimiter {
	var mu sync.Mutex
	var next time.Time
	return func(ctx context.Context) error {
		mu.Lock()
		turn := next
		if turn.Before(time.Now()) {
			turn = time.Now()
		}
		next = turn.Add(gap)
		mu.Unlock()
		select {
		case <-time.After(time.Until(turn)):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// TestRateLimitedLargeClusters: large clusters start and are torn down behind a
// limiter in little more time than their calls need. The time is that of a
// synctest bubble.
func TestRateLimitedLargeClusters(t *testing.T) {
	verify.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		name         string
		nodes        int
		gap          time.Duration // between the calls that the limiter allows
		takes, boots time.Duration
		sessions     bool    // the cluster is torn down in the middle of its bootstraps
		up, down     float64 // upper limits, as multiples of the time that the calls need
	}{
		{"more than can be served in time", 600, 600 * time.Millisecond, 12 * time.Second, 0, false, 1.5, 1.5},
		{"cancels have less time", 300, 500 * time.Millisecond, 3 * time.Second, 0, true, 1.5, 1.5},
		{"a call every 12 seconds", 50, 12 * time.Second, time.Second, 0, true, 2.5, 2},
		{"nodes look for their endpoints", 300, 100 * time.Millisecond, time.Second, time.Minute, false, 2.5, 1.5},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud := &rlCloud{Backend: fakebackend.New(fakebackend.Config{ManualBootstrap: c.sessions}), takes: c.takes, boots: c.boots}
				controller, err := provisioning.NewController(provisioning.ControllerConfig{
					Shape:   workers(1, c.nodes, "v1"),
					Backend: provisioning.RateLimited(cloud, rlLine(c.gap)),
					Retry:   provisioning.RetryPolicy{BootstrapTimeout: -1, EndpointTimeout: -1},
				})
				require.NoError(t, err)
				defer func() {
					_, err := controller.Close(context.Background()) // also ends Run and Teardown
					require.NoError(t, err)
				}()
				go func() { _ = controller.Run(t.Context()) }()
				within := func(what string, calls int, most float64, done func() bool) {
					t.Helper()
					least, begun := time.Duration(calls*c.nodes)*c.gap, time.Now()
					for !done() {
						require.Less(t, float64(time.Since(begun)), most*float64(least), "%s takes longer than %v times %v: %d ready, %d machines, %d calls cut off",
							what, most, least, controller.Status().Ready, cloud.LiveTotal(), cloud.cut.Load())
						time.Sleep(least / 100)
					}
					t.Logf("%s takes %.2f times %v, %d calls were cut off", what, float64(time.Since(begun))/float64(least), least, cloud.cut.Load())
				}
				if c.sessions {
					within("the start of all bootstraps", 2, c.up, func() bool {
						started := 0
						for n := range controller.Driver().Snapshot().All() {
							if n.ActiveBootstrap != "" {
								started++
							}
						}
						return started == c.nodes
					})
				} else {
					within("the way up", 3, c.up, func() bool { return controller.Status().Ready == c.nodes })
				}
				calls := 1
				if c.sessions {
					calls = 2
				}
				go func() { _ = controller.Teardown(t.Context()) }()
				within("the way down", calls, c.down, func() bool { return controller.Status().Billed == 0 })
				require.Zero(t, cloud.LiveTotal())
			})
		})
	}
}

// rlCalls makes calls behind a limiter, one for each attempt.
type rlCalls struct {
	executor  *provisioning.Executor
	delivered chan provisioning.Observation
}

func newRLCalls(t *testing.T, limiter interface{ Wait(context.Context) error }) *rlCalls {
	c := &rlCalls{delivered: make(chan provisioning.Observation, 1000)}
	var err error
	c.executor, err = provisioning.NewExecutor(provisioning.RateLimited(&opBackend{name: "inner"}, limiter),
		provisioning.ExecutorConfig{Deliver: func(o provisioning.Observation) { c.delivered <- o }})
	require.NoError(t, err)
	return c
}

func (c *rlCalls) submit(t *testing.T, from, to provisioning.NodeAttemptID) {
	for attempt := from; attempt <= to; attempt++ {
		_, err := c.executor.Submit(provisioning.Effect{Operation: provisioning.OperationID{Attempt: attempt, Sequence: 1}, Kind: provisioning.DestroyLease,
			Key: provisioning.ExternalKey{Run: "demo", Node: "w-0", Attempt: attempt}})
		require.NoError(t, err)
		synctest.Wait()
	}
}

func (c *rlCalls) expire(from, to provisioning.NodeAttemptID) {
	for attempt := from; attempt <= to; attempt++ {
		c.executor.Expire(provisioning.OperationID{Attempt: attempt, Sequence: 1})
	}
	synctest.Wait()
}

// answered returns the attempts whose calls reached the provider, in order.
func (c *rlCalls) answered(t *testing.T) (attempts []provisioning.NodeAttemptID) {
	synctest.Wait()
	for len(c.delivered) > 0 {
		o := <-c.delivered
		require.Equal(t, "inner has seen it", o.Completion.Message)
		attempts = append(attempts, o.Attempt)
	}
	return attempts
}

// TestRateLimitedQueue: 8 callers are in the limiter and the others wait in the
// queue. The oldest is next, or the newest if the oldest will soon give up.
func TestRateLimitedQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := make(chan struct{})
		var asking atomic.Int64
		c := newRLCalls(t, opLimiter(func(ctx context.Context) error {
			asking.Add(1)
			defer asking.Add(-1)
			select {
			case <-turns:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}))
		serve := func(n int) {
			for range n {
				turns <- struct{}{}
				synctest.Wait()
			}
		}
		c.submit(t, 1, 20)
		require.EqualValues(t, 8, asking.Load())
		serve(8)
		require.Len(t, c.answered(t), 8)
		require.EqualValues(t, 8, asking.Load())

		time.Sleep(time.Minute)
		c.expire(18, 18) // in the queue
		serve(8)         // those that are in the limiter
		require.Equal(t, []provisioning.NodeAttemptID{9, 10, 11, 12, 13, 14, 15, 16}, c.answered(t))
		require.EqualValues(t, 3, asking.Load())
		serve(3)
		require.Equal(t, []provisioning.NodeAttemptID{20, 19, 17}, c.answered(t), "the newest first")

		c.submit(t, 21, 30)
		c.expire(21, 21) // in the limiter: there is room for 4
		require.EqualValues(t, 7, asking.Load())
		serve(3)
		require.EqualValues(t, 4, asking.Load())
		serve(1)
		require.EqualValues(t, 5, asking.Load(), "4 have been served, so there is room for 5")
		serve(5)
		require.Len(t, c.answered(t), 9)

		c.submit(t, 31, 38)
		require.EqualValues(t, 6, asking.Load())
		time.Sleep(29 * time.Second) // the oldest has more time than it has waited
		serve(8)
		require.Equal(t, []provisioning.NodeAttemptID{31, 32, 33, 34, 35, 36, 37, 38}, c.answered(t))
		require.Zero(t, asking.Load())
		require.NoError(t, c.executor.Close(t.Context()))
	})
}

// TestRateLimiterThatIgnoresItsContext: such a limiter delays only the calls
// that it blocks, and the executor lists them.
func TestRateLimiterThatIgnoresItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var works atomic.Bool
		release := make(chan struct{})
		c := newRLCalls(t, opLimiter(func(context.Context) error {
			if !works.Load() {
				<-release
			}
			return nil
		}))
		c.submit(t, 1, 20)
		require.Empty(t, c.answered(t))
		require.Len(t, c.executor.Running(), 20)
		c.expire(9, 20) // in the queue: they leave at once
		require.Len(t, c.executor.Running(), 8)
		works.Store(true)
		c.expire(1, 8)
		require.Len(t, c.executor.Running(), 8)
		require.Equal(t, 8, c.executor.Stats().RunningExpired)
		c.submit(t, 21, 40)
		require.Len(t, c.answered(t), 20)
		close(release)
		require.NoError(t, c.executor.Close(t.Context()))
		require.Empty(t, c.answered(t), "those that were let through too late made no call")
	})
}

// TestRateLimiterThatBreaksDown: a caller whose limiter panics or exits leaves
// room for the next.
func TestRateLimiterThatBreaksDown(t *testing.T) {
	for name, breakDown := range map[string]func(){"panic": func() { panic("boom") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				c := newRLCalls(t, opLimiter(func(context.Context) error {
					if calls.Add(1) <= 20 {
						breakDown()
					}
					return nil
				}))
				c.submit(t, 1, 20)
				for range 20 {
					o := <-c.delivered
					require.True(t, strings.Contains(o.Completion.Message, "boom") || strings.Contains(o.Completion.Message, "Goexit"), fmt.Sprint(o))
				}
				c.submit(t, 21, 40)
				require.Len(t, c.answered(t), 20)
				require.NoError(t, c.executor.Close(t.Context()))
			})
		})
	}
}

package basics_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// memoryBackend rents machines in memory, one for each key. Its bootstraps join at
// once.
type memoryBackend struct {
	mu      sync.Mutex
	on      map[provisioning.OperationKind]callOverride
	live    map[provisioning.ExternalKey]bool
	sinks   map[provisioning.LogicalNodeID]provisioning.BootstrapSink
	calls   []string
	created int
}

// callOverride replaces a call. do has the effect of the call.
type callOverride func(ctx context.Context, do func()) error

func newMemoryBackend() *memoryBackend {
	return &memoryBackend{on: map[provisioning.OperationKind]callOverride{}, live: map[provisioning.ExternalKey]bool{}, sinks: map[provisioning.LogicalNodeID]provisioning.BootstrapSink{}}
}

// answer makes every later operation of kind use call.
func (b *memoryBackend) answer(kind provisioning.OperationKind, call callOverride) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.on[kind] = call
}

// first uses calls for the first operations of a kind. Later ones succeed.
func (b *memoryBackend) first(kind provisioning.OperationKind, calls ...callOverride) {
	b.answer(kind, func(ctx context.Context, do func()) error {
		b.mu.Lock()
		var call callOverride
		if len(calls) > 0 {
			call, calls = calls[0], calls[1:]
		}
		b.mu.Unlock()
		if call != nil {
			return call(ctx, do)
		}
		do()
		return nil
	})
}

func (b *memoryBackend) call(ctx context.Context, kind provisioning.OperationKind, key provisioning.ExternalKey, effect func()) error {
	do := func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		effect()
	}
	b.mu.Lock()
	b.calls = append(b.calls, fmt.Sprintf("%v %s#%d", kind, key.Node, key.Attempt))
	on := b.on[kind]
	b.mu.Unlock()
	if on != nil {
		return on(ctx, do)
	}
	do()
	return nil
}

// counts returns how many machines exist and how many were ever created.
func (b *memoryBackend) counts() (live, created int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.live), b.created
}

func (b *memoryBackend) called(call string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, c := range b.calls {
		if c == call {
			n++
		}
	}
	return n
}

func (b *memoryBackend) sink(node provisioning.LogicalNodeID) provisioning.BootstrapSink {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sinks[node]
}

func memoryLeaseOf(key provisioning.ExternalKey) provisioning.ProviderLeaseID {
	return provisioning.ProviderLeaseID("lease of " + key.Node)
}

func (b *memoryBackend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	err := b.call(ctx, provisioning.CreateLease, req.Key, func() {
		if !b.live[req.Key] {
			b.live[req.Key] = true
			b.created++
		}
	})
	return provisioning.CreateLeaseResult{Lease: memoryLeaseOf(req.Key), Endpoint: &provisioning.SSHEndpoint{Host: "h", Port: 22}}, err
}

func (b *memoryBackend) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{}, provisioning.Rejected(errors.New("every create says the endpoint"))
}

func (b *memoryBackend) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	session := provisioning.BootstrapSessionID("session of " + req.Key.Node)
	err := b.call(ctx, provisioning.StartBootstrap, req.Key, func() { b.sinks[req.Key.Node] = req.Sink })
	if err == nil {
		req.Sink.Joined(session, "agent")
	}
	return provisioning.StartBootstrapResult{Session: session}, err
}

func (b *memoryBackend) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	return b.call(ctx, provisioning.BootstrapConvergenceObserved, req.Key, func() {})
}

func (b *memoryBackend) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	return b.call(ctx, provisioning.CancelBootstrap, req.Key, func() {})
}

func (b *memoryBackend) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	return b.call(ctx, provisioning.DestroyLease, req.Key, func() { delete(b.live, req.Key) })
}

func refusedCall(context.Context, func()) error { return provisioning.Rejected(errBroken) }

// callUntilCanceled has its effect and then blocks until ctx is done, like a
// call whose answer is lost.
func callUntilCanceled(ctx context.Context, do func()) error {
	do()
	<-ctx.Done()
	return fmt.Errorf("test: %w", ctx.Err())
}

// callUntil has its effect and succeeds once release is closed. It ignores ctx.
func callUntil(release <-chan struct{}) callOverride {
	return func(_ context.Context, do func()) error {
		do()
		<-release
		return nil
	}
}

// eventRecorder records events.
type eventRecorder struct {
	mu   sync.Mutex
	seen []provisioning.Event
}

func (e *eventRecorder) add(event provisioning.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.seen = append(e.seen, event)
}

// of returns when events of a kind came, since start.
func (e *eventRecorder) of(kind provisioning.EventKind, start time.Time) (at []time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, event := range e.seen {
		if event.Kind == kind {
			at = append(at, event.At.Sub(start.UTC().Round(0)))
		}
	}
	return at
}

func workerShape(generation uint64, count int) provisioning.ClusterShape {
	return shapeOf(generation, groupOf("w", count))
}

func workerKey(index int, attempt provisioning.NodeAttemptID) provisioning.ExternalKey {
	return provisioning.ExternalKey{Run: workerShape(1, 0).RunID, Node: provisioning.NewLogicalNodeID("w", index), Attempt: attempt}
}

func (*memoryBackend) Simulated() bool { return true }

func billedSlotOf(key provisioning.ExternalKey) provisioning.BilledSlot {
	return provisioning.BilledSlot{Key: key, Lease: memoryLeaseOf(key)}
}

func newTestController(t *testing.T, backend provisioning.EffectBackend, count int, change ...func(*provisioning.ControllerConfig)) *provisioning.Controller {
	t.Helper()
	config := provisioning.ControllerConfig{Shape: workerShape(1, count), Backend: backend, Retry: provisioning.RetryPolicy{Jitter: -1}}
	for _, c := range change {
		c(&config)
	}
	h, err := provisioning.NewController(config)
	require.NoError(t, err)
	return h
}

// cancelableRun is a call that runs on its own goroutine.
type cancelableRun struct {
	cancel context.CancelCauseFunc
	result chan error
}

func startCancelable(call func(ctx context.Context) error) cancelableRun {
	ctx, cancel := context.WithCancelCause(context.Background())
	r := cancelableRun{cancel, make(chan error, 1)}
	go func() { r.result <- call(ctx) }()
	return r
}

func (r cancelableRun) stop() error {
	r.cancel(nil)
	return <-r.result
}

// ended reports whether the call has returned. Call it in a bubble.
func (r cancelableRun) ended() bool {
	synctest.Wait()
	return len(r.result) > 0
}

// inVirtualTime runs a test in virtual time, which only passes while all goroutines
// wait. It checks that no goroutine is left. A goroutine that blocks forever
// makes the bubble panic.
func inVirtualTime(t *testing.T, test func(t *testing.T, start time.Time)) {
	t.Helper()
	before := runtime.NumGoroutine()
	synctest.Test(t, func(t *testing.T) { test(t, time.Now()) })
	requireNoGoroutineLeft(t, before)
}

// requireNoGoroutineLeft waits until there are as many goroutines as before. A
// goroutine counts until the runtime has cleaned it up.
func requireNoGoroutineLeft(t *testing.T, before int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); runtime.NumGoroutine() > before; runtime.Gosched() {
		require.True(t, time.Now().Before(deadline), "goroutines are left")
	}
}

// requireStopped checks that Run has ended without an error and left these slots.
func requireStopped(t *testing.T, h *provisioning.Controller, err error, want ...provisioning.BilledSlot) {
	t.Helper()
	require.NoError(t, err)
	require.Equal(t, want, h.Billed())
}

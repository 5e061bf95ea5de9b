// Package otelprovisioning records the events of a cluster as OpenTelemetry traces
// and metrics. README.md lists them.
package otelprovisioning

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/metrics"
)

const scope = "github.com/swactor/provisioning/contrib/otel"

// The attributes. Node, attempt, operation ID, rule, lease and the reason of a
// failure are for spans only. On a metric they would create a series per node.
const (
	nodeKey        = attribute.Key("provisioning.node")
	attemptKey     = attribute.Key("provisioning.attempt")
	operationKey   = attribute.Key("provisioning.operation")
	operationIDKey = attribute.Key("provisioning.operation_id")
	ruleKey        = attribute.Key("provisioning.rule")
	classKey       = attribute.Key("provisioning.class")
	expiredKey     = attribute.Key("provisioning.expired")
	leaseKey       = attribute.Key("provisioning.lease")
	reasonKey      = attribute.Key("provisioning.reason")
	resultKey      = attribute.Key("provisioning.result")
	groupKey       = attribute.Key("provisioning.group")
	providerKey    = attribute.Key("provisioning.provider")
	unfinishedKey  = attribute.Key("provisioning.unfinished")
)

// Recorder turns the events of one controller into spans and metrics. Its methods
// are safe for concurrent use. Its memory grows with the number of attempts that
// are not destroyed.
type Recorder struct {
	tracer trace.Tracer
	meter  metric.Meter

	dispatched, expired, noCapacity, noQuota     metric.Int64Counter
	started, failed, failedNoCapacity, destroyed metric.Int64Counter
	drainsExpired                                metric.Int64Counter
	notApplied, updates, rollouts, faults        metric.Int64Counter
	duration, timeToReady                        metric.Float64Histogram

	mu       sync.Mutex
	last     time.Time // of an event
	attempts map[provisioning.NodeAttemptID]*attempt
	gauges   metric.Registration // nil before Observe
}

// attempt holds the open spans of an attempt.
type attempt struct {
	up        trace.Span // until it is ready or its deletion starts
	cleanup   trace.Span // from then on
	operation trace.Span
	link      trace.SpanContext // of up, also after its end
}

// none is a span that records nothing.
var none = trace.SpanFromContext(context.Background())

// NewRecorder returns a recorder. Set its OnEvent as the OnEvent of a controller,
// and then call Observe.
func NewRecorder(traces trace.TracerProvider, meters metric.MeterProvider) (*Recorder, error) {
	r := &Recorder{tracer: traces.Tracer(scope), meter: meters.Meter(scope), attempts: make(map[provisioning.NodeAttemptID]*attempt)}
	var errs []error
	counter := func(name, unit, description string) metric.Int64Counter {
		c, err := r.meter.Int64Counter("provisioning."+name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, err)
		return c
	}
	var bounds []float64
	for _, bound := range metrics.Bounds() {
		bounds = append(bounds, bound.Seconds())
	}
	histogram := func(name, description string) metric.Float64Histogram {
		h, err := r.meter.Float64Histogram("provisioning."+name, metric.WithUnit("s"), metric.WithDescription(description),
			metric.WithExplicitBucketBoundaries(bounds...))
		errs = append(errs, err)
		return h
	}
	r.dispatched = counter("operation.dispatched", "{operation}", "Operations dispatched.")
	r.expired = counter("operation.expired", "{operation}", "Operations whose deadline came before their result.")
	r.noCapacity = counter("operation.out_of_capacity", "{operation}", "Operations that failed because the provider had no machine.")
	r.noQuota = counter("operation.quota_reached", "{operation}", "Operations that failed because of the account's quota.")
	r.duration = histogram("operation.duration", "Time from dispatch to end of an operation.")
	r.started = counter("attempt.started", "{attempt}", "Attempts started.")
	r.failed = counter("attempt.failed", "{attempt}", "Attempts that failed before or after they were ready, except for lack of capacity.")
	r.failedNoCapacity = counter("attempt.out_of_capacity", "{attempt}", "Attempts that failed because the provider had no machine.")
	r.destroyed = counter("attempt.destroyed", "{attempt}", "Attempts whose cleanup is complete.")
	r.timeToReady = histogram("attempt.time_to_ready", "Time from the start of an attempt until it is ready.")
	r.notApplied = counter("observation.ignored", "{observation}", "Observations that changed nothing.")
	r.updates = counter("update.offered", "{update}", "Updates of the desired state.")
	r.rollouts = counter("rollout.ended", "{rollout}", "Rollouts that were done or halted.")
	r.drainsExpired = counter("drain.expired", "{drain}", "Machines that were destroyed because their drain ran out.")
	r.faults = counter("slot.faults", "{slot}", "Slots that the driver could not continue with, counted in every pass.")
	return r, errors.Join(errs...)
}

// Observe adds the gauges. Status is the Status method of the controller. It is
// called at each collection until Close. In a process that may stand by, it is that of
// a [metrics.Monitor], or the StatusFunc of a replica.
func (r *Recorder) Observe(status func() provisioning.Status) error {
	var errs []error
	gauge := func(name, unit, description string) metric.Int64ObservableGauge {
		g, err := r.meter.Int64ObservableGauge("provisioning."+name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, err)
		return g
	}
	driven := gauge("running", "1", "1 while a controller drives the run, else 0. A standby records 0.")
	tornDown := gauge("torn_down", "1", "1 once a teardown is complete, else 0.")
	desired := gauge("slot.desired", "{slot}", "Slots in the desired state.")
	ready := gauge("slot.ready", "{slot}", "Desired slots that are ready with the exact spec.")
	billed := gauge("slot.billed", "{slot}", "Slots that have a machine, or may have one, and so are billed.")
	surplus := gauge("slot.surplus", "{slot}", "Slots that are billed and not desired.")
	notReady := gauge("slot.not_ready", "s", "How long a desired slot has not been ready, over all its attempts. This is the longest time in the group.")
	running := gauge("call.running", "{call}", "Backend calls that have not returned.")
	overrunning := gauge("call.overrunning", "{call}", "Backend calls that have not returned by their deadline.")
	blocks := gauge("hook.blocks", "s", "Time since the current call of the event hook began. No pass runs until it returns.")
	storeFailing := gauge("store.failing", "1", "1 while the store fails or does not answer, else 0.")
	paused := gauge("paused", "1", "1 while the cluster is paused, else 0.")
	strangers := gauge("machine.strangers", "{machine}", "Billed machines of the run that no slot remembers, and that are not destroyed.")
	// These have values only for groups whose rollout is in progress or halted.
	rolloutDesired := gauge("rollout.desired", "{slot}", "Slots of a group with a rollout in progress.")
	rolloutDone := gauge("rollout.done", "{slot}", "Slots that are up with the new spec.")
	rolloutUp := gauge("rollout.up", "{node}", "Nodes that are up with any spec, including those above the count.")
	rolloutHalted := gauge("rollout.halted", "1", "1 if the rollout is halted, else 0.")
	rolloutAge := gauge("rollout.age", "s", "Time since the rollout began or was halted.")
	// These have values only for calls that a provider has throttled.
	pace := gauge("call.pace", "{call}/min", "Calls that the provider seems to take.")
	awaiting := gauge("call.awaiting_turn", "{node}", "Nodes that wait until the provider takes another call.")
	throttled := gauge("call.throttled", "{call}", "Calls that the provider refused because they were too many, since the process began.")
	capacity, err := newCapacityGauges(r.meter)
	errs = append(errs, err)
	gauges, err := r.meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		s := status()
		one := map[bool]int64{true: 1}
		o.ObserveInt64(driven, one[s.Running])
		o.ObserveInt64(tornDown, one[s.TearingDown && s.Converged])
		o.ObserveInt64(storeFailing, one[s.StoreErr() != nil])
		if s.Standby { // it knows no other gauge, and 0 would say that nothing is billed
			return nil
		}
		capacity.observe(o, &s)
		o.ObserveInt64(desired, int64(s.Desired))
		o.ObserveInt64(ready, int64(s.Ready))
		o.ObserveInt64(billed, int64(s.Billed))
		for _, g := range s.Groups {
			group := metric.WithAttributes(groupKey.String(string(g.Group)))
			o.ObserveInt64(surplus, int64(g.Surplus), group)
			down := time.Duration(0)
			if !g.NotReadySince.IsZero() {
				down = s.Now.Sub(g.NotReadySince)
			}
			o.ObserveInt64(notReady, int64(down.Seconds()), group)
			if !g.RolloutSince.IsZero() {
				o.ObserveInt64(rolloutDesired, int64(g.Desired), group)
				o.ObserveInt64(rolloutDone, int64(g.Ready), group)
				o.ObserveInt64(rolloutUp, int64(g.Up), group)
				o.ObserveInt64(rolloutHalted, int64(min(g.Halted, 1)), group)
				o.ObserveInt64(rolloutAge, int64(s.Now.Sub(g.RolloutSince).Seconds()), group)
			}
		}
		for _, p := range s.Paces {
			calls := metric.WithAttributes(operationKey.String(p.Operation.String()), providerKey.String(string(p.Provider)))
			o.ObserveInt64(pace, int64(math.Round(60*p.PerSecond)), calls)
			o.ObserveInt64(awaiting, int64(p.Waiting), calls)
			o.ObserveInt64(throttled, int64(p.Refused), calls)
		}
		o.ObserveInt64(running, int64(s.Executor.Running))
		o.ObserveInt64(overrunning, int64(s.Executor.RunningExpired))
		o.ObserveInt64(paused, one[s.Paused])
		o.ObserveInt64(strangers, int64(s.Strangers))
		o.ObserveInt64(blocks, int64(s.Driver.HookTook.Seconds()))
		return nil
	}, append(capacity.all, driven, tornDown, desired, ready, billed, surplus, notReady, running, overrunning, blocks, storeFailing, paused, strangers,
		rolloutDesired, rolloutDone, rolloutUp, rolloutHalted, rolloutAge, pace, awaiting, throttled)...)
	r.mu.Lock()
	r.gauges = gauges
	r.mu.Unlock()
	return errors.Join(append(errs, err)...)
}

// Close removes the gauges. It ends the open spans at the time of the last event and
// marks them as unfinished. Call it after the controller has stopped and before you
// shut down the exporters.
func (r *Recorder) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.attempts)) {
		t := r.attempts[id]
		for _, span := range []trace.Span{t.operation, t.up, t.cleanup} {
			span.SetAttributes(unfinishedKey.Bool(true))
			span.End(trace.WithTimestamp(r.last))
		}
	}
	clear(r.attempts)
	if r.gauges == nil {
		return nil
	}
	return r.gauges.Unregister()
}

// OnEvent records e. Set it as the OnEvent of a [provisioning.ControllerConfig] or
// [provisioning.Config].
func (r *Recorder) OnEvent(e provisioning.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = e.At
	r.trace(&e)
	r.count(&e)
}

// of returns the attempt of an event. The attempt has no spans if its start was not
// recorded.
func (r *Recorder) of(e *provisioning.Event) *attempt {
	t := r.attempts[e.Attempt]
	if t == nil {
		t = &attempt{up: none, cleanup: none, operation: none}
		r.attempts[e.Attempt] = t
	}
	return t
}

// start begins a span at the time of an event. Its parent may be none.
func (r *Recorder) start(name string, e *provisioning.Event, parent trace.Span, link trace.SpanContext, more ...attribute.KeyValue) trace.Span {
	options := []trace.SpanStartOption{trace.WithTimestamp(e.At),
		trace.WithAttributes(nodeKey.String(string(e.Node)), attemptKey.Int64(int64(e.Attempt))), trace.WithAttributes(more...)}
	if link.IsValid() {
		options = append(options, trace.WithLinks(trace.Link{SpanContext: link}))
	}
	_, span := r.tracer.Start(trace.ContextWithSpan(context.Background(), parent), name, options...)
	return span
}

// endUp ends the span up and drops it, because a node may be ready for months.
func (t *attempt) endUp(e *provisioning.Event) {
	t.up.End(trace.WithTimestamp(e.At))
	t.up = none
}

func (r *Recorder) trace(e *provisioning.Event) {
	switch e.Kind {
	case provisioning.EventAttemptStarted:
		t := r.of(e)
		t.up = r.start("attempt", e, none, trace.SpanContext{})
		t.link = t.up.SpanContext()
	case provisioning.EventDispatch:
		t := r.of(e)
		parent := t.up
		if t.cleanup != none {
			parent = t.cleanup
		}
		t.operation = r.start(e.Operation.String(), e, parent, t.link,
			operationKey.String(e.Operation.String()), operationIDKey.String(e.OperationID.String()), ruleKey.String(e.Rule.Name))
	case provisioning.EventObserved:
		if e.Operation == provisioning.NoOperation {
			return
		}
		t, answer := r.of(e), e.Observation.Completion
		t.operation.SetAttributes(classKey.String(e.Class.String()))
		if e.Expired {
			t.operation.SetAttributes(expiredKey.Bool(true))
		}
		if answer.Lease != "" {
			t.operation.SetAttributes(leaseKey.String(string(answer.Lease)))
		}
		if e.Class != provisioning.ClassNone {
			t.operation.SetStatus(codes.Error, answer.Message)
		}
		t.operation.End(trace.WithTimestamp(e.At))
		t.operation = none
	case provisioning.EventStage:
		if t := r.attempts[e.Attempt]; t != nil {
			t.up.AddEvent(e.To.String(), trace.WithTimestamp(e.At))
		}
	case provisioning.EventReady:
		r.of(e).endUp(e)
	case provisioning.EventAttemptFailed:
		r.of(e).up.SetStatus(codes.Error, e.Reason)
	case provisioning.EventDeleting:
		t := r.of(e)
		t.endUp(e)
		t.cleanup = r.start("cleanup", e, none, t.link)
		if e.Reason != "" {
			t.cleanup.SetAttributes(reasonKey.String(e.Reason))
		}
	case provisioning.EventGivenUp:
		r.of(e).cleanup.AddEvent("GivenUp", trace.WithTimestamp(e.At), trace.WithAttributes(operationKey.String(e.Operation.String())))
	case provisioning.EventDestroyed:
		r.of(e).cleanup.End(trace.WithTimestamp(e.At))
		delete(r.attempts, e.Attempt)
	}
}

func (r *Recorder) count(e *provisioning.Event) {
	add := func(c metric.Int64Counter, attributes ...attribute.KeyValue) {
		c.Add(context.Background(), 1, metric.WithAttributes(attributes...))
	}
	operation := operationKey.String(e.Operation.String())
	switch e.Kind {
	case provisioning.EventDispatch:
		add(r.dispatched, operation)
	case provisioning.EventObserved:
		if e.Operation == provisioning.NoOperation {
			return
		}
		r.duration.Record(context.Background(), e.Took.Seconds(), metric.WithAttributes(operation, classKey.String(e.Class.String())))
		if e.Expired {
			add(r.expired, operation)
		}
		switch e.Cause {
		case provisioning.OutOfCapacity:
			add(r.noCapacity, operation)
		case provisioning.QuotaReached:
			add(r.noQuota, operation)
		}
	case provisioning.EventAttemptStarted:
		add(r.started)
	case provisioning.EventReady:
		r.timeToReady.Record(context.Background(), e.Took.Seconds())
	case provisioning.EventAttemptFailed:
		if e.Cause == provisioning.OutOfCapacity {
			add(r.failedNoCapacity)
		} else {
			add(r.failed)
		}
	case provisioning.EventDestroyed:
		add(r.destroyed)
	case provisioning.EventIgnored:
		add(r.notApplied, reasonKey.String(e.Reason))
	case provisioning.EventUpdateAccepted:
		add(r.updates, resultKey.String("accepted"))
	case provisioning.EventUpdateRefused:
		add(r.updates, resultKey.String("refused"))
	case provisioning.EventRolloutDone:
		add(r.rollouts, resultKey.String("done"))
	case provisioning.EventRolloutHalted:
		add(r.rollouts, resultKey.String("halted"))
	case provisioning.EventDrainExpired:
		add(r.drainsExpired)
	case provisioning.EventFault:
		add(r.faults)
	}
}

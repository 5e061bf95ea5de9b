package otelprovisioning_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/swactor/provisioning"
	otelprovisioning "github.com/swactor/provisioning/contrib/otel"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

var update = flag.Bool("update", false, "write testdata/metrics.txt")

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func workers(generation uint64, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "demo", Generation: generation,
		Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: count, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}}}
}

// rollOut offers another image. The machine above the count is the first to get it.
func (c *cluster) rollOut(generation uint64, count int, image string) {
	shape := workers(generation, count)
	shape.Groups[0].Shape.Image = image
	require.NoError(c.t, c.controller.UpdateDesired(c.t.Context(), shape))
}

// cluster is a controller in virtual time whose spans and metrics stay in memory.
type cluster struct {
	t          *testing.T
	fake       *fakebackend.Backend
	controller *provisioning.Controller
	recorder   *otelprovisioning.Recorder
	spans      *tracetest.InMemoryExporter
	metrics    *sdkmetric.ManualReader
}

func newCluster(t *testing.T, count int) *cluster {
	c := &cluster{t: t, spans: tracetest.NewInMemoryExporter(), metrics: sdkmetric.NewManualReader(),
		fake: fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: 90 * time.Second})}
	var err error
	c.recorder, err = otelprovisioning.NewRecorder(sdktrace.NewTracerProvider(sdktrace.WithSyncer(c.spans)),
		sdkmetric.NewMeterProvider(sdkmetric.WithReader(c.metrics)))
	require.NoError(t, err)
	work := c.fake.NewWork()
	c.controller, err = provisioning.NewController(provisioning.ControllerConfig{
		Shape: workers(1, count), Backend: c.fake, Clock: work.Clock(nil), Go: work.Go, OnEvent: c.recorder.OnEvent,
		Retry: provisioning.RetryPolicy{CancelLimit: 1, Jitter: -1},
	})
	require.NoError(t, err)
	require.NoError(t, c.recorder.Observe(c.controller.Status))
	return c
}

// until runs the controller until at, counted from noon.
func (c *cluster) until(at time.Duration) {
	ctx, stop := context.WithCancel(c.t.Context())
	c.fake.At(noon.Add(at), stop)
	require.NoError(c.t, c.controller.Run(ctx))
	require.True(c.t, c.fake.Now().Equal(noon.Add(at)))
}

// tell returns the ended spans in order, one per line: name, start and end, parent,
// links, attributes, status and events.
func (c *cluster) tell() string {
	names := map[string]string{}
	spans := c.spans.GetSpans()
	for _, s := range spans {
		names[s.SpanContext.SpanID().String()] = name(s)
	}
	var lines []string
	for _, s := range spans {
		line := fmt.Sprintf("%s %v..%v", name(s), s.StartTime.Sub(noon), s.EndTime.Sub(noon))
		if s.Parent.IsValid() {
			require.Equal(c.t, s.Parent.TraceID(), s.SpanContext.TraceID())
			line += " under " + names[s.Parent.SpanID().String()]
		}
		for _, link := range s.Links {
			line += " of " + names[link.SpanContext.SpanID().String()]
		}
		for _, a := range s.Attributes {
			switch a.Key {
			case "provisioning.class", "provisioning.expired", "provisioning.lease", "provisioning.reason", "provisioning.unfinished":
				line += fmt.Sprintf(" %s=%s", strings.TrimPrefix(string(a.Key), "provisioning."), a.Value.String())
			}
		}
		if s.Status.Code == codes.Error {
			line += " error: " + s.Status.Description
		}
		for _, e := range s.Events {
			line += fmt.Sprintf(" [%v %s]", e.Time.Sub(noon), e.Name)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

// name returns a unique name for a span: "CreateLease 1/2", "attempt 1".
func name(s tracetest.SpanStub) string {
	for _, a := range s.Attributes {
		if a.Key == "provisioning.operation_id" {
			return s.Name + " " + a.Value.AsString()
		}
	}
	for _, a := range s.Attributes {
		if a.Key == "provisioning.attempt" {
			return fmt.Sprintf("%s %d", s.Name, a.Value.AsInt64())
		}
	}
	return s.Name
}

func lines(block string) string {
	trimmed := strings.Split(strings.TrimSpace(block), "\n")
	for i := range trimmed {
		trimmed[i] = strings.TrimSpace(trimmed[i])
	}
	return strings.Join(trimmed, "\n")
}

// TestSpans: a create is refused, a bootstrap fails, its cancel is given up, and a
// machine is lost.
func TestSpans(t *testing.T) {
	c := newCluster(t, 1)
	c.fake.Script("worker-0", provisioning.CreateLease, fakebackend.Quota(), fakebackend.Slow(20*time.Second))
	c.fake.Script("worker-0", provisioning.CancelBootstrap, fakebackend.Rejected())
	c.fake.At(noon.Add(time.Minute), func() {
		c.controller.Deliver(provisioning.Observation{Kind: provisioning.BootstrapFailed, Node: "worker-0", Attempt: 1, Reason: "disk full",
			Session: c.fake.SessionID(provisioning.ExternalKey{Run: "demo", Node: "worker-0", Attempt: 1})})
	})
	c.fake.At(noon.Add(10*time.Minute), func() {
		c.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "worker-0", Attempt: 2, Reason: "spot"})
	})
	c.until(10*time.Minute + 10*time.Second)
	require.NoError(t, c.recorder.Close())
	require.Equal(t, lines(`
		CreateLease 1/1 0s..0s under attempt 1 of attempt 1 class=Rejected error: fakebackend: quota reached
		CreateLease 1/2 1s..21s under attempt 1 of attempt 1 class=none lease=lease/demo/worker-0/1
		StartBootstrap 1/3 21s..21s under attempt 1 of attempt 1 class=none
		attempt 1 0s..1m0s error: the bootstrap failed: disk full [0s LeaseRequested] [21s EndpointKnown] [21s BootstrapRunning] [1m0s Failed]
		CancelBootstrap 1/4 1m0s..1m0s under cleanup 1 of attempt 1 class=Rejected error: fakebackend: scripted rejection
		DestroyLease 1/5 1m0s..1m0s under cleanup 1 of attempt 1 class=none
		cleanup 1 1m0s..1m0s of attempt 1 reason=the bootstrap failed: disk full [1m0s GivenUp]
		CreateLease 2/1 1m2s..1m2s under attempt 2 of attempt 2 class=none lease=lease/demo/worker-0/2
		StartBootstrap 2/2 1m2s..1m2s under attempt 2 of attempt 2 class=none
		BootstrapConvergenceObserved 2/3 2m32s..2m32s under attempt 2 of attempt 2 class=none
		attempt 2 1m2s..2m32s [1m2s New] [1m2s LeaseRequested] [1m2s EndpointKnown] [1m2s BootstrapRunning] [2m32s SwactorJoined] [2m32s Dormant]
		DestroyLease 2/4 10m0s..10m0s under cleanup 2 of attempt 2 class=none
		cleanup 2 10m0s..10m0s of attempt 2 reason=the node was lost: spot
		CreateLease 3/1 10m4s..10m4s under attempt 3 of attempt 3 class=none lease=lease/demo/worker-0/3
		StartBootstrap 3/2 10m4s..10m4s under attempt 3 of attempt 3 class=none
		attempt 3 10m4s..10m4s unfinished=true [10m4s New] [10m4s LeaseRequested] [10m4s EndpointKnown] [10m4s BootstrapRunning]`), c.tell())
	for _, s := range c.spans.GetSpans() {
		require.Contains(t, s.Attributes, attribute.String("provisioning.node", "worker-0"), s.Name)
	}
}

// TestNothingStaysOpen: there is no open span for a node that is ready or destroyed,
// and no gauge after Close.
func TestNothingStaysOpen(t *testing.T) {
	for _, drained := range []bool{false, true} {
		c := newCluster(t, 3)
		c.until(10 * time.Minute)
		if drained {
			require.NoError(t, c.controller.Teardown(t.Context()))
		}
		ended := len(c.spans.GetSpans())
		require.NotZero(t, ended)
		require.NoError(t, c.recorder.Close())
		require.Len(t, c.spans.GetSpans(), ended)
		require.NotContains(t, c.collect(), "provisioning.slot.desired")
	}
}

// TestBegunBefore: an attempt that started before the recorder has spans for its
// operations.
func TestBegunBefore(t *testing.T) {
	c := newCluster(t, 0)
	e := provisioning.Event{Kind: provisioning.EventDispatch, At: noon, Node: "w-0", Attempt: 9, Operation: provisioning.DestroyLease,
		OperationID: provisioning.OperationID{Attempt: 9, Sequence: 4}}
	c.recorder.OnEvent(e)
	e.Kind, e.At, e.Observation = provisioning.EventObserved, noon.Add(time.Second), new(provisioning.Observation)
	c.recorder.OnEvent(e)
	c.recorder.OnEvent(e) // an event without a span
	c.recorder.OnEvent(provisioning.Event{Kind: provisioning.EventDestroyed, At: noon.Add(time.Second), Node: "w-0", Attempt: 9})
	require.Equal(t, "DestroyLease 9/4 0s..1s class=none", c.tell())
}

// collect returns the metrics by name.
func (c *cluster) collect() map[string]metricdata.Metrics {
	var all metricdata.ResourceMetrics
	require.NoError(c.t, c.metrics.Collect(c.t.Context(), &all))
	require.Len(c.t, all.ScopeMetrics, 1)
	byName := map[string]metricdata.Metrics{}
	for _, m := range all.ScopeMetrics[0].Metrics {
		byName[m.Name] = m
	}
	return byName
}

// points returns the series of a metric as text, with the sum and count of a
// histogram.
func points(t *testing.T, m metricdata.Metrics) (lines []string) {
	add := func(set attribute.Set, value any) {
		lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s %v", set.Encoded(attribute.DefaultEncoder()), value)))
	}
	switch data := m.Data.(type) {
	case metricdata.Sum[int64]:
		require.True(t, data.IsMonotonic)
		for _, p := range data.DataPoints {
			add(p.Attributes, p.Value)
		}
	case metricdata.Gauge[int64]:
		for _, p := range data.DataPoints {
			add(p.Attributes, p.Value)
		}
	case metricdata.Histogram[float64]:
		for _, p := range data.DataPoints {
			add(p.Attributes, fmt.Sprintf("%v/%d", p.Sum, p.Count))
		}
	default:
		t.Fatalf("%s is %T", m.Name, m.Data)
	}
	slices.Sort(lines)
	return lines
}

// busy returns a cluster in which nearly every metric has a value.
func busy(t *testing.T, nodes int) *cluster {
	c := newCluster(t, nodes)
	c.fake.Script("worker-0", provisioning.CreateLease, fakebackend.Hang())
	c.fake.Script("worker-1", provisioning.CreateLease, fakebackend.OutOfCapacity(), fakebackend.SpotLoss(30*time.Minute))
	c.fake.Script("worker-2", provisioning.CreateLease, fakebackend.Quota())
	c.fake.Script("worker-2", provisioning.StartBootstrap, fakebackend.Throttled())
	c.fake.At(noon.Add(time.Minute), func() {
		c.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "worker-1", Attempt: 77})
	})
	c.until(4 * time.Minute)
	return c
}

// TestMetrics: a create hangs, the provider has no machine, and a machine is lost.
func TestMetrics(t *testing.T) {
	c := busy(t, 3)
	m := c.collect()
	require.Equal(t, []string{"1"}, points(t, m["provisioning.call.running"]))
	require.Equal(t, []string{"1"}, points(t, m["provisioning.call.overrunning"]))
	require.Equal(t, []string{"3"}, points(t, m["provisioning.slot.desired"]))
	require.Equal(t, []string{"2"}, points(t, m["provisioning.slot.ready"]))
	require.Equal(t, []string{"3"}, points(t, m["provisioning.slot.billed"]))
	require.Equal(t, []string{"provisioning.group=worker 240"}, points(t, m["provisioning.slot.not_ready"]))
	require.Equal(t, []string{"provisioning.group=worker 0"}, points(t, m["provisioning.slot.surplus"]))
	require.Equal(t, []string{"provisioning.operation=CreateLease 1"}, points(t, m["provisioning.operation.expired"]))
	require.Equal(t, []string{"provisioning.operation=CreateLease 1"}, points(t, m["provisioning.operation.out_of_capacity"]))
	require.Equal(t, []string{"provisioning.operation=CreateLease 1"}, points(t, m["provisioning.operation.quota_reached"]))
	require.Equal(t, []string{"1"}, points(t, m["provisioning.attempt.out_of_capacity"]))
	require.Equal(t, []string{"provisioning.operation=StartBootstrap,provisioning.provider= 1"}, points(t, m["provisioning.call.throttled"]))
	require.Equal(t, []string{"181/2"}, points(t, m["provisioning.attempt.time_to_ready"]))

	require.NoError(t, c.fake.Release("worker-0", provisioning.CreateLease, fakebackend.OK()))
	require.ErrorIs(t, c.controller.UpdateDesired(t.Context(), workers(1, 9)), provisioning.ErrGenerationReused)
	require.NoError(t, c.controller.UpdateDesired(t.Context(), workers(2, 3)))
	c.until(time.Hour)
	m = c.collect()
	require.Equal(t, []string{"0"}, points(t, m["provisioning.call.running"]))
	require.Equal(t, []string{"3"}, points(t, m["provisioning.slot.ready"]))
	require.Equal(t, []string{"5"}, points(t, m["provisioning.attempt.started"]))
	require.Equal(t, []string{"1"}, points(t, m["provisioning.attempt.failed"]))
	require.Equal(t, []string{"2"}, points(t, m["provisioning.attempt.destroyed"]))
	require.Equal(t, []string{"provisioning.result=accepted 1", "provisioning.result=refused 1"}, points(t, m["provisioning.update.offered"]))
	require.Equal(t, []string{"provisioning.reason=of another attempt 1"}, points(t, m["provisioning.observation.ignored"]))
	require.Contains(t, points(t, m["provisioning.operation.duration"]), "provisioning.class=Ambiguous,provisioning.operation=CreateLease 120/1")
	require.Contains(t, points(t, m["provisioning.operation.dispatched"]), "provisioning.operation=StartBootstrap 5")
}

// TestRollout: a rollout is halted, and the next one succeeds. Then its gauges have no
// values.
func TestRollout(t *testing.T) {
	c := newCluster(t, 2)
	values := func() (all []string) {
		m := c.collect()
		for _, name := range []string{"desired", "done", "up", "halted", "age", "ended"} {
			if data, ok := m["provisioning.rollout."+name]; ok {
				for _, p := range points(t, data) {
					all = append(all, name+" "+strings.ReplaceAll(p, "provisioning.", ""))
				}
			}
		}
		return all
	}
	c.until(time.Hour)
	require.Empty(t, values())
	c.fake.Script("worker-2", provisioning.StartBootstrap, fakebackend.Repeat(3, fakebackend.Rejected())...)
	c.rollOut(2, 2, "broken")
	c.until(2 * time.Hour)
	require.Equal(t, []string{"desired group=worker 2", "done group=worker 0", "up group=worker 2", "halted group=worker 1",
		"age group=worker 3597", "ended result=halted 1"}, values())
	c.rollOut(3, 2, "good")
	c.until(2*time.Hour + 2*time.Minute) // the machine above the count is up, and worker-0 boots
	require.Contains(t, values(), "halted group=worker 0")
	c.until(3 * time.Hour)
	require.Equal(t, []string{"ended result=done 1", "ended result=halted 1"}, values())
}

func TestGaugesOfARestoredStore(t *testing.T) {
	c := &cluster{t: t, metrics: sdkmetric.NewManualReader()}
	recorder, err := otelprovisioning.NewRecorder(sdktrace.NewTracerProvider(), sdkmetric.NewMeterProvider(sdkmetric.WithReader(c.metrics)))
	require.NoError(t, err)
	var status provisioning.Status
	require.NoError(t, recorder.Observe(func() provisioning.Status { return status }))
	values := func() []string {
		all := c.collect()
		return append(points(t, all["provisioning.paused"]), points(t, all["provisioning.machine.strangers"])...)
	}
	require.Equal(t, []string{"0", "0"}, values())
	status.Paused, status.Strangers = true, 3
	require.Equal(t, []string{"1", "3"}, values())
}

// TestCardinality: 150 nodes have the same series as 3, and no attribute names a
// node.
func TestCardinality(t *testing.T) {
	series := func(nodes int) (all []string) {
		for name, m := range busy(t, nodes).collect() {
			for _, p := range points(t, m) {
				attributes, _, found := strings.Cut(p, " ")
				if !found {
					attributes = ""
				}
				all = append(all, name+" "+attributes)
			}
		}
		slices.Sort(all)
		return all
	}
	few := series(3)
	require.Equal(t, few, series(150))
	require.NotContains(t, strings.Join(few, "\n"), "worker-")
}

// TestMetricNames compares the metrics with testdata/metrics.txt, which -update
// writes, and with the table in README.md.
func TestMetricNames(t *testing.T) {
	c := busy(t, 3)
	require.Error(t, c.controller.UpdateDesired(t.Context(), workers(1, 9)))
	require.NoError(t, c.controller.UpdateDesired(t.Context(), workers(2, 0)))
	require.NoError(t, c.fake.Release("worker-0", provisioning.CreateLease, fakebackend.OK()))
	c.until(time.Hour)
	require.NoError(t, c.controller.UpdateDesired(t.Context(), workers(3, 1)))
	c.until(2 * time.Hour)
	c.rollOut(4, 1, "v2")
	c.until(2*time.Hour + time.Minute)
	c.recorder.OnEvent(provisioning.Event{Kind: provisioning.EventFault}) // these four did not occur
	c.recorder.OnEvent(provisioning.Event{Kind: provisioning.EventDrainExpired})
	c.recorder.OnEvent(provisioning.Event{Kind: provisioning.EventRolloutDone})
	c.recorder.OnEvent(provisioning.Event{Kind: provisioning.EventAttemptFailed})

	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	var list string
	collected := c.collect()
	for _, name := range slices.Sorted(maps.Keys(collected)) {
		m, kind := collected[name], "gauge"
		var sets []attribute.Set
		switch data := m.Data.(type) {
		case metricdata.Gauge[int64]:
			for _, p := range data.DataPoints {
				sets = append(sets, p.Attributes)
			}
		case metricdata.Sum[int64]:
			kind = "counter"
			for _, p := range data.DataPoints {
				sets = append(sets, p.Attributes)
			}
		case metricdata.Histogram[float64]:
			kind = "histogram"
			for _, p := range data.DataPoints {
				sets = append(sets, p.Attributes)
				require.Len(t, p.Bounds, len(metrics.Bounds()))
			}
		}
		keys := map[string]bool{}
		for _, set := range sets {
			for _, a := range set.ToSlice() {
				keys[string(a.Key)] = true
			}
		}
		attributes := slices.Sorted(maps.Keys(keys))
		list += strings.TrimSpace(fmt.Sprintln(name, kind, m.Unit, strings.Join(attributes, " "))) + "\n"
		row := fmt.Sprintf("\n| `%s` | %s | %s | %s | ", name, kind, m.Unit, strings.Join(attributes, ", "))
		require.Contains(t, string(readme), strings.ReplaceAll(row, "|  |", "| |"))
	}
	_, table, _ := strings.Cut(string(readme), "## Metrics")
	require.Equal(t, len(collected), strings.Count(table, "\n| `provisioning."), "README.md lists a metric that does not exist")
	if *update {
		require.NoError(t, os.WriteFile("testdata/metrics.txt", []byte(list), 0o666))
	}
	golden, err := os.ReadFile("testdata/metrics.txt")
	require.NoError(t, err)
	require.Equal(t, string(golden), list)
}

func TestSpend(t *testing.T) {
	c := newCluster(t, 2)
	c.until(time.Hour)
	shape := workers(2, 3)
	shape.MaxSpendPerHour, shape.Groups[0].Capacity.Alternatives = 0.6, []provisioning.Alternative{{Name: "a", PricePerHour: 0.25}}
	require.NoError(t, c.controller.UpdateDesired(t.Context(), shape))
	c.until(2 * time.Hour)
	m := c.collect()
	for name, want := range map[string]float64{"spend.rate": 0.5, "spend.limit": 0.6, "spend.capped": 1, "spend.unpriced": 0, "alternative.machines": 2, "alternative.closed": 0} {
		require.Equal(t, want, m["provisioning."+name].Data.(metricdata.Gauge[float64]).DataPoints[0].Value, name)
	}
}

func TestStandbyRecordsOnlyWhatItKnows(t *testing.T) {
	c, monitor := newCluster(t, 2), new(metrics.Monitor)
	require.NoError(t, c.recorder.Close())
	require.NoError(t, c.recorder.Observe(monitor.Status))
	gauges := func() map[string]string {
		values := make(map[string]string)
		for name, m := range c.collect() {
			if _, ok := m.Data.(metricdata.Gauge[int64]); ok {
				values[strings.TrimPrefix(name, "provisioning.")] = strings.Join(points(t, m), ",")
			}
		}
		return values
	}
	monitor.Lead(c.controller)
	c.fake.At(noon.Add(time.Minute), func() { require.Subset(t, gauges(), map[string]string{"running": "1", "slot.billed": "2"}) })
	c.until(time.Hour)
	monitor.StandBy(os.ErrDeadlineExceeded)
	require.Equal(t, map[string]string{"running": "0", "torn_down": "0", "store.failing": "1"}, gauges())
}

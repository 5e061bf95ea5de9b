package metrics_test

import (
	"context"
	"fmt"
	"log"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func workers(generation uint64, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "demo", Generation: generation,
		Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: count}}}
}

// Print the creates and the attempts of a cluster.
func Example() {
	fake := fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: 90 * time.Second})
	fake.Script("worker-1", provisioning.CreateLease, fakebackend.OutOfCapacity(), fakebackend.SpotLoss(time.Hour))
	work := fake.NewWork()
	var collector metrics.Collector
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape: workers(1, 2), Backend: fake, Clock: work.Clock(nil), Go: work.Go,
		OnEvent: collector.OnEvent,
	})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	fake.At(noon.Add(3*time.Hour), stop)
	if err := controller.Run(ctx); err != nil {
		log.Fatal(err)
	}

	s := collector.Snapshot()
	create := s.Operations[provisioning.CreateLease]
	fmt.Println(create.Dispatched, "creates:", create.Ended[provisioning.ClassNone].Count, "succeeded,", create.OutOfCapacity, "out of capacity")
	fmt.Println(s.AttemptsStarted, "attempts:", s.AttemptsFailed, "failed,", s.TimeToReady.Count, "became ready")
	fmt.Println(s.TimeToReady.Sum/time.Duration(s.TimeToReady.Count), "on average")

	// Output:
	// 4 creates: 3 succeeded, 1 out of capacity
	// 4 attempts: 1 failed, 3 became ready
	// 1m30s on average
}

// TestCollector counts one of each event.
func TestCollector(t *testing.T) {
	var c metrics.Collector
	require.Equal(t, metrics.Snapshot{}, c.Snapshot())

	operation := func(kind provisioning.EventKind, operation provisioning.OperationKind, e provisioning.Event) {
		e.Kind, e.Operation = kind, operation
		c.OnEvent(e)
	}
	operation(provisioning.EventDispatch, provisioning.CreateLease, provisioning.Event{})
	operation(provisioning.EventDispatch, provisioning.CreateLease, provisioning.Event{})
	operation(provisioning.EventDispatch, provisioning.CreateLease, provisioning.Event{})
	operation(provisioning.EventObserved, provisioning.CreateLease, provisioning.Event{Took: time.Hour,
		Class: provisioning.ClassRejected, Cause: provisioning.OutOfCapacity})
	operation(provisioning.EventObserved, provisioning.CreateLease, provisioning.Event{Took: 2 * time.Hour, Expired: true,
		Class: provisioning.ClassAmbiguous, Cause: provisioning.QuotaReached})
	operation(provisioning.EventGivenUp, provisioning.CancelBootstrap, provisioning.Event{})
	operation(provisioning.EventObserved, provisioning.LookupEndpoint, provisioning.Event{Took: 2 * time.Hour}) // dispatched before
	operation(provisioning.EventIgnored, 200, provisioning.Event{Reason: string(provisioning.NotPending)})
	for _, e := range []provisioning.Event{
		{Kind: provisioning.EventObserved}, // no operation
		{Kind: provisioning.EventAttemptStarted},
		{Kind: provisioning.EventReady, Took: 2 * time.Hour},
		{Kind: provisioning.EventAttemptFailed, Cause: provisioning.OutOfCapacity},
		{Kind: provisioning.EventAttemptFailed, Cause: provisioning.QuotaReached},
		{Kind: provisioning.EventAttemptFailed},
		{Kind: provisioning.EventDestroyed},
		{Kind: provisioning.EventUpdateAccepted},
		{Kind: provisioning.EventUpdateRefused},
		{Kind: provisioning.EventFault},
		{Kind: provisioning.EventDrainExpired},
	} {
		c.OnEvent(e)
	}

	long := metrics.Histogram{Count: 1, Sum: 2 * time.Hour}
	hour := metrics.Histogram{Count: 1, Sum: time.Hour}
	hour.Buckets[len(hour.Buckets)-1] = 1
	want := metrics.Snapshot{AttemptsStarted: 1, TimeToReady: long, AttemptsFailed: 2, AttemptsOutOfCapacity: 1, AttemptsDestroyed: 1,
		UpdatesAccepted: 1, UpdatesRefused: 1, Faults: 1, DrainsExpired: 1, Ignored: map[string]uint64{provisioning.NotPending: 1}}
	create := metrics.Operation{Dispatched: 3, InFlight: 1, Expired: 1, OutOfCapacity: 1, QuotaReached: 1}
	create.Ended[provisioning.ClassRejected], create.Ended[provisioning.ClassAmbiguous] = hour, long
	want.Operations[provisioning.CreateLease] = create
	want.Operations[provisioning.LookupEndpoint].Ended[provisioning.ClassNone] = long
	want.Operations[provisioning.CancelBootstrap].GivenUp = 1
	require.Equal(t, want, c.Snapshot())

	c.Snapshot().Ignored[provisioning.NotPending] = 7
	require.Equal(t, want, c.Snapshot(), "a snapshot belongs to the caller")
}

func TestHistogram(t *testing.T) {
	bounds := metrics.Bounds()
	require.True(t, slices.IsSorted(bounds))
	var c metrics.Collector
	for _, took := range []time.Duration{0, bounds[0], bounds[0] + 1, math.MaxInt64} {
		c.OnEvent(provisioning.Event{Kind: provisioning.EventReady, Took: took})
	}
	h := c.Snapshot().TimeToReady
	require.EqualValues(t, 4, h.Count)
	require.Equal(t, time.Duration(math.MaxInt64), h.Sum, "the sum does not wrap")
	require.EqualValues(t, 2, h.Buckets[0])
	for _, count := range h.Buckets[1:] {
		require.EqualValues(t, 3, count)
	}
	bounds[0] = 0
	require.NotZero(t, metrics.Bounds()[0])
}

// TestSnapshotWhileCounting is for the race detector.
func TestSnapshotWhileCounting(t *testing.T) {
	var c metrics.Collector
	var counting sync.WaitGroup
	counting.Go(func() {
		for range 1000 {
			c.OnEvent(provisioning.Event{Kind: provisioning.EventIgnored})
		}
	})
	for last := uint64(0); last < 1000; {
		now := c.Snapshot().Ignored[""]
		require.GreaterOrEqual(t, now, last)
		last = now
	}
	counting.Wait()
}

// TestProp_CollectorAgreesWithDriver: the counts of events equal those of the
// driver and of its state.
func TestProp_CollectorAgreesWithDriver(t *testing.T) {
	outcomes := []fakebackend.Outcome{fakebackend.OK(), fakebackend.Rejected(), fakebackend.OutOfCapacity(), fakebackend.Quota(),
		fakebackend.DoneAmbiguous(), fakebackend.Lost(), fakebackend.Slow(time.Minute), fakebackend.Slow(time.Hour), fakebackend.SpotLoss(10 * time.Minute)}
	rapid.Check(t, func(t *rapid.T) {
		fake := fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: time.Minute})
		work := fake.NewWork()
		var c metrics.Collector
		controller, err := provisioning.NewController(provisioning.ControllerConfig{Shape: workers(1, 3), Backend: fake, Clock: work.Clock(nil), Go: work.Go, OnEvent: c.OnEvent})
		require.NoError(t, err)
		for index := range 3 {
			slot := provisioning.NewLogicalNodeID("worker", index)
			for kind := provisioning.CreateLease; kind <= provisioning.DestroyLease; kind++ {
				fake.Script(slot, kind, rapid.SliceOfN(rapid.SampledFrom(outcomes), 0, 3).Draw(t, fmt.Sprint(slot, " ", kind))...)
			}
		}
		minutes := rapid.IntRange(1, 180)
		fake.At(noon.Add(time.Duration(minutes.Draw(t, "shrinks"))*time.Minute), func() { require.NoError(t, controller.UpdateDesired(context.Background(), workers(2, 1))) })
		fake.At(noon.Add(time.Duration(minutes.Draw(t, "lost"))*time.Minute), func() {
			controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "worker-0", Attempt: 1})
		})
		ctx, stop := context.WithCancel(t.Context())
		fake.At(noon.Add(time.Duration(minutes.Draw(t, "stops"))*time.Minute), stop)
		require.NoError(t, controller.Run(ctx))

		var dispatched, expired, inFlight, pending, notApplied, live uint64
		s, driver := c.Snapshot(), controller.Driver()
		for _, o := range s.Operations {
			dispatched += o.Dispatched
			expired += o.Expired
			inFlight += o.InFlight
		}
		for _, count := range s.Ignored {
			notApplied += count
		}
		for n := range driver.Snapshot().All() {
			if n.Pending != nil {
				pending++
			}
			if n.Record.Stage != provisioning.StageDestroyed {
				live++
			}
		}
		stats := driver.Stats()
		require.Equal(t, stats.Dispatched, dispatched)
		require.Equal(t, stats.Expired, expired)
		require.Equal(t, stats.Ignored, notApplied)
		require.Equal(t, stats.Attempts, s.AttemptsStarted)
		require.Equal(t, pending, inFlight)
		require.Equal(t, live, s.AttemptsStarted-s.AttemptsDestroyed)
	})
}

//go:build unix

package provisioning

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/bench/measure"
)

// BenchmarkLeave replaces a third of a group for each reason, one event at a time. The
// reports come one after another. The cost of an event must not follow the size of the group.
func BenchmarkLeave(b *testing.B) {
	for _, kind := range []ObservationKind{RetireRequested, NodeSuspected, LeaseEnds} {
		for _, n := range []int{1_000, 100_000} {
			b.Run(fmt.Sprintf("%v/N=%d", kind, n), func(b *testing.B) {
				var used time.Duration
				var events uint64
				for b.Loop() {
					took, folded := benchLeave(b, kind, n)
					used, events = used+took, events+folded
				}
				b.ReportMetric(float64(used)/float64(events), "cpu-ns/event")
			})
		}
	}
}

func benchLeave(b *testing.B, kind ObservationKind, n int) (used time.Duration, events uint64) {
	shape := benchShape(1, n)
	shape.Groups[0].Rollout = Rollout{Surge: Percent(1), HaltAfter: 3}
	driver, err := NewClusterDriver(shape, Config{Drains: true, MaxNodes: maxIndex})
	require.NoError(b, err)
	d, now := &benchDriver{ClusterDriver: driver, generation: 1}, benchNow.Add(24*time.Hour)
	d.run(b, false)
	drive := func() {
		if _, err := d.DriveUntilBlocked(now, &d.provider); err != nil {
			b.Fatal(err)
		}
	}
	runtime.GC()
	start, before := measure.CPUTime(), d.Stats().Folded
	for i := range n / 3 {
		now = now.Add(time.Microsecond)
		d.Deliver(Observation{Kind: kind, Node: NewLogicalNodeID("w", i), Attempt: NodeAttemptID(i + 1), In: time.Hour})
		drive()
	}
	for more := true; more; now, more = d.RequeueAt() {
		drive()
		benchRun(&d.provider.calls, d.Deliver, drive, true)
	}
	used = measure.CPUTime() - start
	require.True(b, d.Converged(1))
	require.GreaterOrEqual(b, d.Stats().Attempts, uint64(n+n/3))
	return used, d.Stats().Folded - before
}

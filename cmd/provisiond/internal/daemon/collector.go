// This file keeps archives from taking twice their size.
//
// The garbage collector lets the heap grow in proportion to what is in use, because that is what a collection has to scan.
// An archive has no pointers and costs it nothing, yet 64 MiB of files would make room for 64 MiB of garbage.

package daemon

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/swactor/provisioning/internal/format/pieces"
)

// givenGCPercent is the value of GOGC. It is negative if the collector is off.
var givenGCPercent = readMetric("/gc/gogc:percent")

// paceCollector applies GOGC only to the rest of the heap, until ctx ends.
func paceCollector(ctx context.Context) {
	for tick, inForce := time.Tick(time.Second), givenGCPercent; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		if percent := gcPercent(givenGCPercent, readMetric("/gc/heap/live:bytes"), pieces.BytesInUse()); percent != inForce {
			debug.SetGCPercent(int(percent))
			inForce = percent
		}
	}
}

// gcPercent keeps at least a quarter of the given value, because live is from the last collection, and may lack a new archive.
func gcPercent(given, live, archives int64) int64 {
	if given < 0 || live == 0 {
		return given
	}
	return max(given/4, given*(live-archives)/live)
}

func readMetric(name string) int64 {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64())
}

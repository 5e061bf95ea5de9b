package main

import (
	"fmt"
	"math"
	"slices"
)

// must is a limit for a benchmark.
type must struct {
	benchmark string
	what      string
	limit     float64
	atLeast   bool // otherwise limit is a maximum
	measure   func(rounds) float64
}

// verdict is the result of a must. It has not passed if it was not measured.
type verdict struct {
	must
	figure float64 // NaN if not measured
}

func (v verdict) passed() bool {
	if v.atLeast {
		return v.figure >= v.limit
	}
	return v.figure <= v.limit
}

func validate(musts []must, measured rounds) []verdict {
	verdicts := make([]verdict, len(musts))
	for i, m := range musts {
		verdicts[i] = verdict{m, m.measure(measured)}
	}
	return verdicts
}

const (
	perEvent  = "cpu-ns/event"
	perNode   = "cpu-ns/node"
	perUpdate = "cpu-ns/update"
)

// scaleMusts returns the limits for the library's own benchmarks.
func scaleMusts(sizes []int) []must {
	var all []must
	atMost := func(benchmark, what string, limit float64, measure func(rounds) float64) {
		all = append(all, must{benchmark: benchmark, what: what, limit: limit, measure: measure})
	}
	largest := sizes[len(sizes)-1]
	value := func(subject string, n int, unit string) func(rounds) float64 {
		return func(rs rounds) float64 { return rs.value(subject, n, unit) }
	}
	flat := func(benchmark, unit string) { // the cost does not grow with the cluster, except for cache misses
		atMost(benchmark, "exponent", 0.25, func(rs rounds) float64 { return rs.growth(benchmark, sizes, unit) })
	}

	for _, n := range sizes {
		atMost("ConvergeBatched", fmt.Sprintf("batched / one at a time at %d", n), 1, func(rs rounds) float64 {
			return rs.ratio("ConvergeBatched/ours", "EventOneAtATime/ours", n, perEvent)
		})
	}
	atMost("EventOneAtATime", "exponent of ns/event", 0.25, func(rs rounds) float64 {
		return rs.growth("EventOneAtATime/ours", sizes, perEvent)
	})
	for _, benchmark := range []string{"EventOneAtATime", "ConvergeBatched"} {
		for _, n := range sizes {
			atMost(benchmark, fmt.Sprintf("digests that differ from the floor's at %d", n), 0, func(rs rounds) float64 {
				return float64(rs.disagreements(benchmark, n))
			})
		}
	}
	atMost("SettledFullPass", "allocations at the largest N less those at the smallest", 0, func(rs rounds) float64 {
		return rs.value("SettledFullPass", largest, "allocs/op") - rs.value("SettledFullPass", sizes[0], "allocs/op")
	})
	for _, n := range sizes {
		atMost("SettledDrive", fmt.Sprintf("allocations at %d", n), 0, value("SettledDrive", n, "allocs/op"))
	}
	flat("SettledDrive", "cpu-ns/pass")
	flat("WakeOneDue", "cpu-ns/wake")
	flat("Converged", "cpu-ns/call")
	atMost("UpdateDesired", fmt.Sprintf("same shape, ns at %d", largest), 20_000, value("UpdateDesired/same", largest, perUpdate))
	atMost("UpdateDesired", fmt.Sprintf("one node more, ns at %d", largest), 20_000, value("UpdateDesired/one-more", largest, perUpdate))
	atMost("UpdateDesired", fmt.Sprintf("to zero / ConvergeBatched, for each node at %d", largest), 1, func(rs rounds) float64 {
		return rs.ratio("UpdateDesired/to-zero", "ConvergeBatched/ours", largest, perEvent) / eventsPerNode
	})
	for _, n := range memorySizes(sizes) {
		atMost("BytesPerNode", fmt.Sprintf("bytes, small specs at %d", n), 900, value("BytesPerNode/small", n, "B/node"))
		atMost("BytesPerNode", fmt.Sprintf("bytes, rich specs at %d", n), 900, value("BytesPerNode/rich", n, "B/node"))
		atMost("BytesPerNode", fmt.Sprintf("rich / small at %d", n), 1.05, func(rs rounds) float64 {
			return rs.ratio("BytesPerNode/rich", "BytesPerNode/small", n, "B/node")
		})
	}
	atMost("ChurnBounded", "bytes a finished operation", 1, value("ChurnBounded", 0, "B/operation"))
	atMost("Store", "CPU seconds to restore 100,000 nodes", 2, value("Store/restore", 0, "cpu-s"))
	atMost("Rollout", "an event with a surge / without a policy", 1.5, func(rs rounds) float64 {
		return rs.ratio("Rollout/tenth-stand-ins", "Rollout/no-policy", 0, perEvent)
	})
	atMost("Moves", "a rollout with KeepStandIns at 10000 / at 1000", 15, func(rs rounds) float64 {
		return 10 * rs.tenfold("Moves/keep-stand-ins", 10_000, perNode)
	})
	host := hostSize(sizes)
	atMost("ExecutorPath", fmt.Sprintf("goroutines a node at %d", host), 1.1, func(rs rounds) float64 {
		return rs.value("ExecutorPath/goroutines", host, "goroutines") / float64(host)
	})
	return all
}

// A node becomes ready with five events, and goes with one.
const eventsPerNode = 5

// disagreements counts, over all rounds, the subjects of a benchmark whose
// digest differs from the floor's. A floor without a digest counts too.
func (rs rounds) disagreements(benchmark string, n int) (count int) {
	for _, r := range rs {
		want, known := r[point{benchmark + "/floor", n}]["digest"]
		if !known {
			count++
		}
		if digest, ok := r[point{benchmark + "/ours", n}]["digest"]; ok && digest != want {
			count++
		}
	}
	return count
}

// peersMusts returns the limits for the comparison with other projects. It
// compares only queues that handle one event at a time. Queues that combine
// events are measured, but have no limit.
func peersMusts(sizes []int) []must {
	var all []must
	for _, n := range peerSizes(sizes) {
		for _, against := range []struct {
			queue string
			times float64
		}{{"workqueue", 2.4}, {"priority", 4.5}} {
			queue := against.queue
			peer := "ControllerRuntime/" + queue + "-one-at-a-time"
			all = append(all, must{"EventOneAtATime", fmt.Sprintf("controller-runtime with %s / ours at %d", queue, n), against.times, true, func(rs rounds) float64 {
				return rs.ratio(peer, "EventOneAtATime/ours", n, perEvent)
			}})
			all = append(all, must{"EventOneAtATime", fmt.Sprintf("digests of controller-runtime with %s that differ at %d", queue, n), 0, false, func(rs rounds) float64 {
				differ := rs.each(func(value func(string, int, string) float64) float64 {
					want := value("EventOneAtATime/ours", n, "digest")
					batched := value("ControllerRuntime/"+queue+"-as-they-come", n, "digest")
					return math.Abs(value(peer, n, "digest")-want) + math.Abs(batched-want)
				})
				if len(differ) < len(rs) || len(differ) == 0 {
					return math.NaN()
				}
				return slices.Max(differ)
			}})
		}
	}
	return all
}

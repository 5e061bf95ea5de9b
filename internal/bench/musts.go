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
	atMost("SettledFullPass", fmt.Sprintf("ns a node at %d", largest), 60, value("SettledFullPass", largest, perNode))
	atMost("SettledFullPass", "allocations at the largest N less those at the smallest", 0, func(rs rounds) float64 {
		return rs.value("SettledFullPass", largest, "allocs/op") - rs.value("SettledFullPass", sizes[0], "allocs/op")
	})
	for _, n := range sizes {
		atMost("SettledDrive", fmt.Sprintf("ns at %d, without the Trigger", n), 200, func(rs rounds) float64 {
			return median(rs.each(func(value func(string, int, string) float64) float64 {
				return value("SettledDrive", n, "cpu-ns/pass") - value("Trigger", n, "cpu-ns/call")
			}))
		})
		atMost("SettledDrive", fmt.Sprintf("allocations at %d", n), 0, value("SettledDrive", n, "allocs/op"))
	}
	atMost("WakeOneDue", fmt.Sprintf("ns at %d", largest), 4_000, value("WakeOneDue", largest, "cpu-ns/wake"))
	atMost("WakeOneDue", "exponent", 0.25, func(rs rounds) float64 { return rs.growth("WakeOneDue", sizes, "cpu-ns/wake") })
	atMost("UpdateDesired", fmt.Sprintf("same shape, ns at %d", largest), 20_000, value("UpdateDesired/same", largest, perUpdate))
	atMost("UpdateDesired", fmt.Sprintf("one node more, ns at %d", largest), 20_000, value("UpdateDesired/one-more", largest, perUpdate))
	atMost("UpdateDesired", fmt.Sprintf("to zero / ConvergeBatched at %d", largest), 1, func(rs rounds) float64 {
		return rs.ratio("UpdateDesired/to-zero", "ConvergeBatched/ours", largest, perEvent)
	})
	for _, n := range sizes {
		atMost("Converged", fmt.Sprintf("ns at %d", n), 50, value("Converged", n, "cpu-ns/call"))
	}
	atMost("Snapshot", fmt.Sprintf("ms that events wait at a time at %d", largest), 50, value("Snapshot", largest, "longest-ms"))
	for _, n := range memorySizes(sizes) {
		atMost("BytesPerNode", fmt.Sprintf("bytes, small specs at %d", n), 900, value("BytesPerNode/small", n, "B/node"))
		atMost("BytesPerNode", fmt.Sprintf("bytes, rich specs at %d", n), 900, value("BytesPerNode/rich", n, "B/node"))
		atMost("BytesPerNode", fmt.Sprintf("rich / small at %d", n), 1.05, func(rs rounds) float64 {
			return rs.ratio("BytesPerNode/rich", "BytesPerNode/small", n, "B/node")
		})
	}
	atMost("BytesPerNode", fmt.Sprintf("peak RSS in GB at %d", largest), 2, func(rs rounds) float64 {
		return max(rs.value("BytesPerNode/small", largest, "peak-B"), rs.value("BytesPerNode/rich", largest, "peak-B")) / 1e9
	})
	atMost("ChurnBounded", "bytes a finished operation", 1, value("ChurnBounded", 0, "B/operation"))
	atMost("Store", fmt.Sprintf("ns an event on top at %d", sizes[0]), 2_000, func(rs rounds) float64 {
		return rs.value("Store/event", 0, perEvent) - rs.value("EventOneAtATime/ours", sizes[0], perEvent)
	})
	atMost("Store", "CPU seconds to restore 100,000 nodes", 2, value("Store/restore", 0, "cpu-s"))
	host := hostSize(sizes)
	for _, way := range []string{"inline", "goroutines"} {
		atMost("ExecutorPath", fmt.Sprintf("%s, ns an operation on top at %d", way, host), 10_000, func(rs rounds) float64 {
			return median(rs.each(func(value func(string, int, string) float64) float64 {
				return onTop(value, way, host)
			}))
		})
	}
	atMost("ExecutorPath", fmt.Sprintf("goroutines a node at %d", host), 1.1, func(rs rounds) float64 {
		return rs.value("ExecutorPath/goroutines", host, "goroutines") / float64(host)
	})
	return all
}

// A node becomes ready with five events. Three of them end operations.
const eventsPerNode, operationsPerNode = 5, 3

// onTop returns the cost of an operation without that of the driver.
func onTop(value func(string, int, string) float64, way string, n int) float64 {
	return (value("ExecutorPath/"+way, n, perEvent) - value("ExecutorPath/driver", n, perEvent)) * eventsPerNode / operationsPerNode
}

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
		for _, queue := range []string{"workqueue", "priority"} {
			peer := "ControllerRuntime/" + queue + "-one-at-a-time"
			all = append(all, must{"EventOneAtATime", fmt.Sprintf("controller-runtime with %s / ours at %d", queue, n), 3, true, func(rs rounds) float64 {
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

// This file plans the runs of internal/test/e2e/stack, and has their limits.

package main

import "fmt"

var stack = binary{dir: "internal/test/e2e/stack", pkg: "."}

var stackCases = []string{"bring-up", "rollout", "keep-stand-ins", "idle-hour", "restart", "tenth-lost", "most-vanish", "updates", "releases", "scaler"}

// stackPlan runs each case with n nodes and then with ten times as many.
func stackPlan(n int) (plan []child) {
	for _, name := range stackCases {
		for _, nodes := range []int{n, 10 * n} {
			plan = append(plan, child{binary: stack, pattern: "^TestStack$/^" + name + "$", nodes: nodes})
		}
	}
	return plan
}

// stackMusts lets ten times the size cost 15 times as much.
func stackMusts(n int) (all []must) {
	grows := func(subject, unit string) {
		all = append(all, must{benchmark: subject, what: fmt.Sprintf("%s at %d / at %d", unit, 10*n, n), limit: 15, measure: func(rs rounds) float64 {
			return rs.tenfold(subject, 10*n, unit)
		}})
	}
	for _, name := range stackCases {
		grows("Stack/"+name, "cpu-ms")
		grows("Stack/"+name, "live-MB")
	}
	grows("Stack/updates", "changes")
	return append(all, must{benchmark: "Stack/idle-hour", what: fmt.Sprintf("MB of journal a day at %d", 10*n), limit: 24, measure: func(rs rounds) float64 {
		return rs.value("Stack/idle-hour", 10*n, "journal-MB/day")
	}})
}

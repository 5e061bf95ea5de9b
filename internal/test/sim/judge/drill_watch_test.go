//go:build proof

// This file has steps for drills that watch the world or the condition of a group, and the small pieces that such drills share.

package judge

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	conditions "github.com/swactor/provisioning/condition"
)

// freeOf returns a step that takes some time, and does not apply if the verdict counts one of some events meanwhile.
func freeOf(d time.Duration, events ...incident) step {
	return step{incident: incident(fmt.Sprintf("time without %q", events)), act: func(w *world, _ step) bool {
		count := func() (n int) {
			for _, event := range events {
				n += w.verdict.seen[event]
			}
			return n
		}
		before := count()
		w.run(d)
		return count() == before
	}}
}

// becomes returns a step that waits for a condition of a group. The reason may be empty.
func becomes(r role, state conditions.State, reason conditions.Reason, limit time.Duration) step {
	return within(limit, incident(fmt.Sprintf("%s becomes %s %s", r, state, reason)), func(w *world) bool {
		c := w.groupWithRole(r).shown
		return c.State == state && c.Reason == cmp.Or(reason, c.Reason)
	})
}

// remains returns a step in which a group has to keep its state.
func remains(r role, state conditions.State, d time.Duration) step {
	return throughout(d, incident(fmt.Sprintf("%s remains %s", r, state)), func(w *world) bool { return w.groupWithRole(r).shown.State == state })
}

// untilSeen returns a step that waits until the verdict has counted an event.
func untilSeen(event incident) step {
	return until("first "+event, func(w *world) bool { return w.verdict.seen[event] > 0 })
}

var untilRestored = until("the store is put back", func(w *world) bool { return w.operator.restored })

// untilSettled waits until each group has exactly the machines that it should have, and all of them work.
var untilSettled = until("all groups have settled", func(w *world) bool {
	return !slices.ContainsFunc(w.groups, func(g *group) bool { return !w.hasSettled(g) })
})

// endingAtOnce begins the teardown right after the last step.
func endingAtOnce(s *story) { s.abrupt = true }

// lacks returns a check that the verdict has counted none of some events.
func lacks(events ...incident) func(*testing.T, verdict, string) {
	return func(t *testing.T, v verdict, _ string) {
		for _, event := range events {
			require.Zero(t, v.seen[event], event)
		}
	}
}

// These are for hitting.
func vanish(w *world, m *machine) { w.loseSilently(m, step{}) }

func freeze(w *world, m *machine) { w.fail(m, hung) }

func stayOff(w *world, m *machine) { w.unplug(m, step{pick: 3}) }

func drainMachine(w *world, m *machine) { w.retire(m, step{}) }

func restartMachine(w *world, m *machine) { w.reboot(m, step{}) }

// hasRunCommand is the trait of a machine whose command has started in this boot.
func hasRunCommand(_ *world, m *machine) bool { return m.command != nil }

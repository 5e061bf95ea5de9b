// This file tries each reason to leave in each circumstance.

package leaving_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

// reasons has the rows of the table that a ready node can meet while its machine lives.
var reasons = []struct {
	name   provisioning.LeaveReason
	give   func(*world, *machine)
	keptBy []string
}{
	{"replaced", func(w *world, m *machine) { w.tell(provisioning.ReplaceRequested, m) }, nil},
	{"retired", func(w *world, m *machine) { w.tell(provisioning.RetireRequested, m) }, nil},
	{"undesired", func(w *world, _ *machine) { w.setCount("w", 0) }, []string{"PauseAll"}},
	{"suspected", (*world).suspect, []string{"Pause", "PauseAll"}},
	{"noticed", func(w *world, m *machine) { w.notice(m, 80*time.Minute) }, []string{"Pause", "PauseAll"}},
	{"outdated", func(w *world, _ *machine) { w.setImage("v3") }, []string{"Pause", "PauseAll"}},
}

// A busy node gets a reason to leave. It finishes its job, and the group comes to rest.
func TestEachReasonInEachCircumstance(t *testing.T) {
	verify.Slow(t)
	circumstances := append([]string{"calm", "Pause", "PauseAll", "restart"}, slices.Sorted(maps.Keys(failures))...)
	for _, reason := range reasons {
		for _, place := range []string{"alone", "among others", "above the count"} {
			for _, circumstance := range circumstances {
				t.Run(fmt.Sprintf("%s/%s/%s", reason.name, place, circumstance), func(t *testing.T) {
					w, m := busyNode(t, place)
					var left provisioning.LeaveReason
					w.onEvent = func(e provisioning.Event) {
						if e.Kind == provisioning.EventDeleting && e.Attempt == m.Key.Attempt {
							left = e.Leaving
						}
					}
					switch outcome, fails := failures[circumstance]; {
					case fails:
						w.OnCall = failing(provisioning.DrainNode, "", outcome)
					case circumstance == "Pause":
						require.NoError(t, w.c.Pause(t.Context()))
					case circumstance == "PauseAll":
						require.NoError(t, w.c.PauseAll(t.Context()))
					}
					reason.give(w, m)
					w.run(time.Second)
					if circumstance == "restart" {
						w.restart(3 * time.Minute)
					}
					w.run(25 * time.Minute)

					// Nothing stands in for a stand-in, so the budget keeps it.
					waits := place == "above the count" && (reason.name == "noticed" || reason.name == "outdated")
					if waits || slices.Contains(reason.keptBy, circumstance) {
						assert.Empty(t, left)
					} else {
						assert.Equal(t, reason.name, left)
						assert.Positive(t, w.Cloud.Calls(m.Key.Node, provisioning.DrainNode))
					}
					w.OnCall = nil
					require.NoError(t, w.c.Resume(t.Context()))
					w.run(90 * time.Minute)
					w.expectNoJobKilled()
					assert.False(t, w.exists(m))
					assert.True(t, w.c.Status().Converged, w.c.ExplainCluster())
					assert.Equal(t, w.c.Status().Desired, w.Cloud.LiveTotal())
				})
			}
		}
	}
}

// busyNode returns a node with a job of 50 minutes.
func busyNode(t *testing.T, place string) (*world, *machine) {
	count := 3
	if place == "alone" {
		count = 1
	}
	w := newWorld(t, group("w", count, recommended)).up()
	m := w.job("w-0", 50*time.Minute)
	if place == "above the count" {
		w.tell(provisioning.RetireRequested, m)
		w.run(5 * time.Minute)
		m = w.job("w-3", 50*time.Minute)
	}
	return w, m
}

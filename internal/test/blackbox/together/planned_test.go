// This file tests that a planned change of a broker loses no result (M19).

package together

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

func patientBroker(w *world) {
	oneBroker(w)
	w.groups[0].Edition = 3
}

func (w *world) retireBroker() {
	require.NoError(w.t, w.c.Retire(w.t.Context(), w.in("broker").key, "routine"))
}

func TestAPlannedChangeOfABrokerWaitsForTheJobs(t *testing.T) {
	for _, change := range []func(*world){func(w *world) { w.deploy("broker", "v2") }, (*world).retireBroker} {
		inBothKindsOfQueue(t, patientBroker, 10*minute, func(w *world, j *job) {
			old := w.in("broker")
			change(w)
			w.pass(2 * minute)
			w.submit(20, 10*minute) // a full queue does not hold it for ever
			w.restart()
			w.pass(18 * minute)
			w.requireDone(j)
			assert.True(w.t, old.goneAt.After(j.doneAt))
			assert.Equal(w.t, w.in("broker").host, w.in("w-").given)
		})
	}
}

func TestABrokerComesBackWhileItWaits(t *testing.T) {
	for name, c := range map[string]struct{ add, change, undo func(*world) }{
		"image": {patientBroker, func(w *world) { w.deploy("broker", "v2") }, func(w *world) { w.deploy("broker", "v1") }},
		"drain": {patientBroker, (*world).retireBroker, func(w *world) { require.NoError(w.t, members.Retry(w.t.Context(), w.c, "broker")) }},
		"count": {oneBroker, func(w *world) { w.setCount("broker", 0) }, func(w *world) { w.setCount("broker", 1) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, c.add, 10*minute, func(w *world, j *job) {
				old := w.in("broker")
				c.change(w)
				w.pass(minute)
				require.Zero(w.t, w.c.Driver().StatusOf("broker").Up)
				c.undo(w)
				w.pass(12 * minute)
				w.requireDone(j)
				assert.Zero(w.t, old.termAt)
				assert.Equal(w.t, 1, w.c.Driver().StatusOf("broker").Up)
			})
		})
	}
}

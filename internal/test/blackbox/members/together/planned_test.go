// This file tests that a planned change of a broker loses no result (M19).

package together

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

func (w *world) retireBroker() {
	require.NoError(w.T, w.Controller.Retire(w.T.Context(), w.In("broker").Key, "routine"))
}

func TestAPlannedChangeOfABrokerWaitsForTheJobs(t *testing.T) {
	for _, change := range []func(*world){func(w *world) { w.deploy("broker", "v2") }, (*world).retireBroker} {
		inBothKindsOfQueue(t, oneBroker, 10*minute, func(w *world, j *job) {
			old := w.In("broker")
			change(w)
			w.Pass(2 * minute)
			w.submit(20, 10*minute) // a full queue does not hold it for ever
			w.Restart()
			w.Pass(18 * minute)
			w.requireDone(j)
			assert.True(w.T, old.GoneAt.After(j.doneAt))
			assert.Equal(w.T, w.In("broker").Host, w.In("w-").Given)
		})
	}
}

func TestABrokerComesBackWhileItWaits(t *testing.T) {
	for name, c := range map[string]struct{ add, change, undo func(*world) }{
		"image": {oneBroker, func(w *world) { w.deploy("broker", "v2") }, func(w *world) { w.deploy("broker", "v1") }},
		"drain": {oneBroker, (*world).retireBroker, func(w *world) { require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "broker")) }},
		"count": {oneBroker, func(w *world) { w.setCount("broker", 0) }, func(w *world) { w.setCount("broker", 1) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, c.add, 10*minute, func(w *world, j *job) {
				old := w.In("broker")
				c.change(w)
				w.Pass(minute)
				require.Zero(w.T, w.Controller.Driver().StatusOf("broker").Up)
				c.undo(w)
				w.Pass(12 * minute)
				w.requireDone(j)
				assert.Zero(w.T, old.TermAt)
				assert.Equal(w.T, 1, w.Controller.Driver().StatusOf("broker").Up)
			})
		})
	}
}

func TestASwitchoverWaitsForTheJobs(t *testing.T) {
	database := func(w *world) {
		w.Add("broker", 1, members.Quorum)
		w.Script.HandsOver, w.Groups[0].Switchover, w.Groups[0].Leave = true, true, []string{"leave"}
	}
	inBothKindsOfQueue(t, database, 40*minute, func(w *world, j *job) {
		old := w.In("broker")
		w.deploy("broker", "v2")
		w.Pass(2 * minute)
		w.submit(20, 10*minute) // a full queue does not hold it for ever
		w.Restart()
		w.Pass(25 * minute)
		require.Zero(w.T, old.Handovers, "the job still writes to the old primary")
		w.Pass(25 * minute)
		w.requireDone(j)
		assert.True(w.T, old.GoneAt.After(j.doneAt))
		assert.Equal(w.T, w.In("broker").Host, w.In("w-").Given)
	})
}

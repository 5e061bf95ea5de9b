package tasks

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

func TestAStoreHasTheResultWithoutAKeeper(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{Version: "a"})
		storedIn := func(store provisioning.Store, task members.Task) members.Result {
			c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: store,
				Shape: provisioning.ClusterShape{RunID: w.c.Status().RunID}})
			require.NoError(w.t, err)
			return members.StoredResult(c, members.Group{ID: "g", Count: 2, Task: &task})
		}
		w.settle(2)
		midway := w.backUp()
		running := storedIn(midway, members.Task{Version: "a"})
		assert.True(w.t, !running.Ended && running.Began.Equal(w.result().Began), "%+v", running)

		w.exit = exitAtOnce(7)
		w.pass(5 * minute)
		known, end := w.result(), w.backUp()
		ended := storedIn(end, members.Task{Version: "a"})
		assert.True(w.t, ended.Ended)
		assert.Equal(w.t, 7, ended.Status)
		assert.Zero(w.t, storedIn(end, members.Task{Version: "b", Known: known}))

		restored := storedIn(midway, members.Task{Version: "a", Known: known})
		assert.Equal(w.t, 7, restored.Status)
		assert.False(w.t, restored.Ended, "that store still has machines")
	})
}

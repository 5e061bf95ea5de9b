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
				Shape: provisioning.ClusterShape{RunID: w.Controller.Status().RunID}})
			require.NoError(w.T, err)
			return members.StoredResult(c, members.Group{ID: "g", Count: 2, Task: &task})
		}
		w.Settle(2)
		midway := w.BackUp()
		running := storedIn(midway, members.Task{Version: "a"})
		assert.True(w.T, !running.Ended && running.Began.Equal(w.result().Began), "%+v", running)

		w.Exit = exitAtOnce(7)
		w.Pass(5 * minute)
		known, end := w.result(), w.BackUp()
		ended := storedIn(end, members.Task{Version: "a"})
		assert.True(w.T, ended.Ended)
		assert.Equal(w.T, 7, ended.Status)
		assert.Zero(w.T, storedIn(end, members.Task{Version: "b", Known: known}))

		restored := storedIn(midway, members.Task{Version: "a", Known: known})
		assert.Equal(w.T, 7, restored.Status)
		assert.False(w.T, restored.Ended, "that store still has machines")
	})
}

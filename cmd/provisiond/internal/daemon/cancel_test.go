package daemon

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

func TestCancelWaitsForALoopThatStartsAgain(t *testing.T) {
	f := &fleet.Fleet{File: fleettest.ParseGroups(t, "job: {count: 1, command: [train], task: {}}")}
	synctest.Test(t, func(t *testing.T) {
		job := f.File.Group("job")
		keeper, err := members.New(*job.Members)
		require.NoError(t, err)
		c, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Drainer{Backend: fakebackend.New(fakebackend.Config{})},
			Store:   new(fakebackend.Store),
			Shape:   provisioning.ClusterShape{RunID: f.File.Run, Groups: []provisioning.NodeGroupSpec{job.Spec}},
		}))
		require.NoError(t, err)
		defer c.Close(context.Background())
		term := &leader.Term{Controller: c, Fleet: f}

		online, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		require.NoError(t, c.Run(online))
		require.ErrorContains(t, cancelTask(t.Context(), term, "job"), "is not stored yet", "no loop comes")

		time.AfterFunc(time.Second, func() { assert.NoError(t, c.Run(t.Context())) })
		require.NoError(t, cancelTask(t.Context(), term, "job"))
		time.Sleep(time.Hour)
		assert.True(t, members.ResultOf(c, "job").Canceled)
	})
}

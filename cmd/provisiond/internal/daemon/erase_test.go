package daemon

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/fakebackend"
)

func TestEraseTakesTheForgottenMachinesOfOneGroup(t *testing.T) {
	f := &fleet.Fleet{File: fleettest.ParseGroups(t, "}\nversion: 3\nsystems: {")}
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{})
		for i, slot := range []provisioning.LogicalNodeID{"db-0", "db-1", "db-old-0"} {
			fake.Add(provisioning.ExternalKey{Run: f.File.Run, Node: slot, Attempt: provisioning.NodeAttemptID(i + 1)})
		}
		settings := f.ControllerConfig(new(fakebackend.Store))
		settings.Backend, settings.OnEvent = fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: fake}}, func(provisioning.Event) {}
		c, err := provisioning.NewController(settings)
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		term := &leader.Term{Controller: c, Fleet: f}

		time.Sleep(time.Minute)
		_, err = erasable(term, "db")
		require.ErrorContains(t, err, "put the latest store back")
		require.NoError(t, c.Resume(t.Context()))
		_, err = erasable(term, "db")
		require.ErrorContains(t, err, "give the command again")

		time.Sleep(15 * time.Minute)
		machines, err := erasable(term, "db")
		require.NoError(t, err)
		require.Len(t, machines, 2)
		require.True(t, isAnyLeft(c, machines))
		require.NoError(t, giveUp(t.Context(), c, machines))
		time.Sleep(time.Minute)
		require.False(t, isAnyLeft(c, machines))
		require.Len(t, fake.Machines(), 1)
		require.EqualValues(t, "db-old-0", fake.Machines()[0].Key.Node)
	})
}

package reserve_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/needs"
	"github.com/swactor/provisioning/members"
)

// A monitor would raise an alarm for each stopped machine, and the first address of a machine may belong to a stranger by now.
func TestAMachineIsListedOnlyWhileItRunsAndAtItsPresentAddress(t *testing.T) {
	story(t, settings{max: 1, reserve: 1}, func(t *testing.T, w *world) {
		machine := w.Cloud.Machines()[0]
		require.Equal(t, 1, w.stats().Stopped)
		assert.Empty(t, members.List(w.Controller(), "w"))

		var job sync.WaitGroup
		defer job.Wait()
		job.Go(func() { w.job("long", 10*time.Minute) })
		time.Sleep(5 * time.Second)
		assert.Empty(t, members.List(w.Controller(), "w"), "while it starts, its address is not known")

		time.Sleep(time.Minute)
		want := []members.Member{{Key: machine.Key, Host: "start-1." + machine.Endpoint.Host, State: members.Up}}
		assert.Equal(t, want, members.List(w.Controller(), "w"))
		w.restart()
		assert.Equal(t, want, members.List(w.Controller(), "w"), "in the next process")
	})
}

func TestAGroupThatNeedsAPoolGetsNoAddressOfAStoppedMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, settings{max: 2, warm: 1, reserve: 1}, 1)
		keeper, err := members.New(members.Group{ID: "user", Needs: []p.NodeGroupID{"w"}})
		require.NoError(t, err)
		s := w.NewProcess()
		s.Open(keeper.Configure(s.Configure(s.Config)))
		go s.Controller.Run(s.Context)
		time.Sleep(10 * time.Minute)

		running, stopped := w.census()
		require.Len(t, running, 1)
		require.Len(t, stopped, 1)
		got := s.Controller.Tenant("user").(needs.Source).ReadNeeds(s.Controller)
		assert.Equal(t, string(running[0].Key.Node)+".test", got.Hosts["SWACTOR_HOSTS_W"])
		w.tearDown()
	})
}

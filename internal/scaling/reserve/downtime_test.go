// This file checks what happens to the reserve while no loop runs.

package reserve_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// The calls of a Run go on after it has returned, so its list may show a machine that the next Run has stopped.
func TestAListOfAnEarlierRunEndsNoStoppedMachine(t *testing.T) {
	eachTenant(t, settings{max: 5, reserve: 2, listTime: 4 * time.Minute}, func(t *testing.T, settings settings) {
		w := newWorld(t, settings, 1)
		s := w.NewProcess()
		s.Open(s.Configure(p.ControllerConfig{Backend: s.Backend, InventoryInterval: time.Hour,
			Shape: p.ClusterShape{RunID: "r", Groups: []p.NodeGroupSpec{w.Group}}}))
		require.NoError(t, w.RunFor(s.Controller, 5*time.Second))
		go s.Controller.Run(s.Context)

		time.Sleep(w.listTime - 10*time.Second)
		_, before := w.census()
		require.Len(t, before, 2, "machines that are stopped before the list is read")
		time.Sleep(10 * time.Minute)
		_, after := w.census()
		assert.ElementsMatch(t, before, after)
		w.tearDown()
	})
}

// The machine would get a job, and be destroyed under it as soon as the backend reports its end again.
func TestNoMachineIsStartedAfterTheEndOfItsLease(t *testing.T) {
	const left = 20 * time.Minute
	story(t, settings{max: 5, reserve: 1}, func(t *testing.T, w *world) {
		_, stopped := w.census()
		key, last, throttled := stopped[0].Key, w.Process(), false
		last.Controller.Deliver(p.Observation{Kind: p.LeaseEnds, Node: key.Node, Attempt: key.Attempt, In: left})
		w.with(func() {
			w.OnStart = func(*jobworld.Host) error { throttled = true; return p.Throttled(errors.New("slow down")) }
		})
		var job sync.WaitGroup
		job.Go(func() { w.burst(1) })
		time.Sleep(15 * time.Second)
		last.Kill()
		time.Sleep(left)
		w.with(func() { w.OnStart = nil; assert.True(t, throttled, "a start was under way") })

		w.Cloud.Script(key.Node, p.LookupEndpoint, fakebackend.Slow(2*time.Second)) // so a start would arrive first
		w.restart()
		job.Wait()
		assert.Equal(t, 1, jobworld.Read(w.World, func() int { return stopped[0].Boots }), "its boots")
		assert.Zero(t, w.Cloud.LiveKey(key))
	})
}

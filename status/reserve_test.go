package status

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// withReserve runs a test a minute after the start of a pool with one warm machine and two in reserve. A stop
// takes two minutes, and so does a start.
func withReserve(t *testing.T, onStart func(provisioning.ExternalKey) error, test func(t *testing.T, f *fleet, jobs *pool.Pool)) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 3, Warm: 1, Reserve: 2, MaxJobTime: time.Hour})
		require.NoError(t, err)
		f := &fleet{cluster: &cluster{t: t, fake: fakebackend.New(fakebackend.Config{})}}
		f.Controller, err = provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Stopper{Checker: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: f.fake}}, StopDelay: 2 * time.Minute, StartDelay: 2 * time.Minute, OnStart: onStart},
			Shape:   provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{group("w", 0)}},
		}))
		require.NoError(t, err)
		f.page = Handler(f.Controller)
		go f.fake.Run(t.Context())
		defer f.run()()
		elapse(time.Minute)
		test(t, f, jobs)
	})
}

// reserveView is the part of status.json that a reserve changes.
type reserveView struct {
	activities
	Pools     []pool.Stats
	Attention []concern
	Images    map[string]groupImages
}

func TestAStoppedMachineIsNeitherIdleNorATrouble(t *testing.T) {
	withReserve(t, nil, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		require.Len(t, found(f, "stopping"), 2)
		require.Contains(t, get[reserveView](f, "/status.json").Activity["w"], "p")
		require.Empty(t, found(f, "stopped"))

		elapse(time.Hour)
		v, off := get[reserveView](f, "/status.json"), found(f, "stopped")
		require.Len(t, off, 2)
		require.Len(t, found(f, "idle"), 1)
		require.Contains(t, v.Activity["w"], "s")
		require.Equal(t, work{Power: stopped}, get[work](f, "/slot.json?id="+string(off[0])))
		require.Equal(t, []int{2, 2}, []int{v.Pools[0].Stopped, v.Pools[0].Reserve})
		require.Equal(t, 1, v.Images["w"][0].Working)
		require.Empty(t, v.Attention)
		require.Equal(t, badge{"converged", 0}, f.badge())

		acquire(t, jobs, "build") // the next warm machine comes from the reserve
		elapse(time.Minute)
		require.Len(t, found(f, "starting"), 1)
		require.Contains(t, get[reserveView](f, "/status.json").Activity["w"], "t")
		elapse(5 * time.Minute)
		require.Len(t, found(f, "idle"), 1)
		require.Len(t, found(f, "stopped"), 1)
	})
}

func TestAFailedStartNeedsAttention(t *testing.T) {
	var starts atomic.Int32
	var f *fleet
	withReserve(t, func(provisioning.ExternalKey) error {
		starts.Add(1)
		// Otherwise the machine would be gone before the page could show it.
		return errors.Join(f.PauseAll(t.Context()), provisioning.Rejected(errors.New("the disk is damaged")))
	}, func(t *testing.T, running *fleet, jobs *pool.Pool) {
		f = running
		elapse(time.Hour)
		acquire(t, jobs, "build")
		elapse(time.Minute)
		require.EqualValues(t, 1, starts.Load())
		require.Len(t, found(f, "broken"), 1)
		require.Contains(t, ask(f.page, "GET", "/status.json").Body.String(), "the disk is damaged")
	})
}

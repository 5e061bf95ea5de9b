// This file tests a pool beside other groups, and a group that has lost its pool.

package pool_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

// docs/start.md: NewController refuses a DrainTimeout unless the backend is a Drainer. A pool
// drains only its own group, so the limit of another one gets a warning.
func TestAPoolDoesNotHideThatAnotherGroupCannotDrain(t *testing.T) {
	config := provisioning.ControllerConfig{
		Backend:    fakebackend.New(fakebackend.Config{}),
		GroupRetry: map[provisioning.NodeGroupID]provisioning.RetryPolicy{"web": {DrainTimeout: 2 * time.Hour}},
	}
	_, err := provisioning.NewController(config)
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)

	jobs, err := pool.New(pool.Config{Group: "gpu", Max: 5, MaxJobTime: time.Hour})
	require.NoError(t, err)
	log := jobworld.CaptureLog(t)
	_, err = provisioning.NewController(jobs.Configure(config))
	require.NoError(t, err)
	assert.Regexp(t, `level=WARN .*has no effect.* group=web`, log.String())
}

// A service has a fixed group in its configuration, and adds a pool.
func TestAPoolStartsBesideAFixedGroup(t *testing.T) {
	jobs, err := pool.New(pool.Config{Group: "gpu", Max: 5, MaxJobTime: time.Hour})
	require.NoError(t, err)
	_, err = provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{
		Backend: fakebackend.New(fakebackend.Config{}),
		Shape:   provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "web", Count: 2}}},
	}))
	assert.NoError(t, err)
}

// The pool owns the size of its group, so a new image for another group is none of its business.
func TestADeployOfAnotherGroupKeepsTheMachinesOfAPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider, store := fakebackend.New(fakebackend.Config{Start: time.Now(), JoinAfter: 90 * time.Second}), new(fakebackend.Store)
		go provider.Run(t.Context())
		machinesAfterDeploy := func(image string) (keys []provisioning.ExternalKey) {
			jobs, err := pool.New(pool.Config{Group: "gpu", Max: 20, Warm: 4, MaxJobTime: time.Hour})
			require.NoError(t, err)
			c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: provider, Store: store,
				Shape: provisioning.ClusterShape{RunID: "ci", Groups: []provisioning.NodeGroupSpec{
					{GroupID: "gpu"},
					{GroupID: "web", Count: 1, Shape: provisioning.NodeShape{Image: image}},
				}}}))
			require.NoError(t, err)
			defer c.Close(context.Background())
			go c.Run(t.Context())
			time.Sleep(5 * time.Minute)
			for _, slot := range c.Billed() {
				if slot.Key.Node != "web-0" {
					keys = append(keys, slot.Key)
				}
			}
			return keys
		}
		before := machinesAfterDeploy("v1")
		require.Len(t, before, 4)
		assert.Equal(t, before, machinesAfterDeploy("v2"))
	})
}

// A service makes a new pool for each controller, and keeps its config. With a reserve, that has the wrapper of the last pool.
func TestAPoolReplacesTheLastOneInAConfig(t *testing.T) {
	for _, reserve := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			w, log := jobworld.New(t, jobworld.Options{}), jobworld.CaptureLog(t)
			w.Pool = &pool.Config{Max: 2, Reserve: reserve}
			first := w.NewProcess()
			config := first.Configure(first.Config)
			require.Empty(t, log.String())
			s := w.NewProcess()
			s.Open(s.Configure(config))
			go s.Controller.Run(s.Context)
			w.Run(time.Hour)
			w.RunJob("a", time.Minute)
			assert.Equal(t, 1, w.Done)
			assert.Zero(t, w.Saw(provisioning.EventListFailed))
			assert.Regexp(t, `level=WARN .*replaces .* group=w`, log.String())
		})
	}
}

// abandoned leaves three machines with jobs of an hour in the group gpu, and then starts a process
// without that pool each time that it is called.
func abandoned(t *testing.T) (cloud *fakebackend.Backend, deploy func() (*provisioning.Controller, *bytes.Buffer)) {
	cloud, store := fakebackend.New(fakebackend.Config{Start: time.Now()}), new(fakebackend.Store)
	go cloud.Run(t.Context())
	jobs, err := pool.New(pool.Config{Group: "gpu", Max: 20, MaxJobTime: time.Hour})
	require.NoError(t, err)
	c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: cloud, Store: store,
		Shape: provisioning.ClusterShape{RunID: "ci", Groups: []provisioning.NodeGroupSpec{{GroupID: "gpu"}}}}))
	require.NoError(t, err)
	go c.Run(t.Context())
	for _, job := range []string{"a", "b", "c"} {
		claim, err := jobs.Acquire(t.Context(), job)
		require.NoError(t, err)
		cloud.StartJob(claim.Key, time.Hour)
	}
	t.Cleanup(func() { c.Close(context.Background()) })
	return cloud, func() (*provisioning.Controller, *bytes.Buffer) {
		_, err := c.Close(t.Context())
		require.NoError(t, err)
		journal := new(bytes.Buffer)
		c, err = provisioning.NewController(provisioning.ControllerConfig{Backend: cloud, Store: store, Journal: journal,
			Shape: provisioning.ClusterShape{RunID: "ci", Groups: []provisioning.NodeGroupSpec{{GroupID: "gpu-large"}}}})
		require.NoError(t, err)
		go c.Run(t.Context())
		time.Sleep(time.Minute)
		return c, journal
	}
}

func TestAGroupThatHasLostItsPoolIsNoticedByEveryProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud, deploy := abandoned(t)
		for range 2 {
			c, _ := deploy()
			time.Sleep(2 * time.Hour)
			require.ErrorContains(t, c.Status().NotInForce, `the group "gpu" has lost its pool`)
			require.Equal(t, 3, cloud.LiveTotal())
		}
	})
}

// The backend cannot drain, so only the time protects the jobs.
func TestDeletingAGroupWithItsPoolKillsNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud, deploy := abandoned(t)
		c, _ := deploy()
		require.NoError(t, c.UpdateDesired(t.Context(), provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{}}))
		time.Sleep(20 * time.Minute)
		c, journal := deploy()
		time.Sleep(time.Hour)
		require.Zero(t, cloud.LiveTotal())
		require.Empty(t, cloud.Jobs(fakebackend.JobKilled))
		require.NoError(t, c.Status().NotInForce)

		_, err := c.Close(t.Context())
		require.NoError(t, err)
		_, err = provisioning.Replay(journal, provisioning.ReplayOptions{})
		require.NoError(t, err)
	})
}

func TestAGroupThatHasLostItsPoolMayGetASizeOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud, deploy := abandoned(t)
		c, _ := deploy()
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("gpu").Count, s.Group("gpu").Except = 1, nil }))
		time.Sleep(time.Minute)
		c, _ = deploy() // while two machines drain
		time.Sleep(2 * time.Hour)
		require.NoError(t, c.Status().NotInForce)
		require.Equal(t, 1, cloud.LiveTotal())
		require.Empty(t, cloud.Jobs(fakebackend.JobKilled))
		c, _ = deploy()
		require.NoError(t, c.Status().NotInForce)
	})
}

func TestATeardownWithoutThePoolLetsItsJobsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud, deploy := abandoned(t)
		c, _ := deploy()
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Minute)
		defer cancel()
		require.NoError(t, c.Teardown(ctx))
		require.Zero(t, cloud.LiveTotal())
		require.Empty(t, cloud.Jobs(fakebackend.JobKilled))
	})
}

// This file has the test of a service that docs/embedding.md links to.

package service_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
)

func TestAJobSurvivesADeploy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		provider := fakebackend.New(fakebackend.Config{JoinAfter: 90 * time.Second})
		provider.Script("ci-0", provisioning.CreateLease, fakebackend.OutOfCapacity()) // the first create fails
		go provider.Run(ctx)                                                           // without this, no boot or job ends

		// Start your own service here, with this backend and store.
		jobs, err := pool.New(pool.Config{Group: "ci", Max: 4, MaxJobTime: 2 * time.Hour})
		require.NoError(t, err)
		controller, err := provisioning.NewController(service.Safe(jobs.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: provider}},
			Store:   &fakebackend.Store{},
			Shape:   provisioning.ClusterShape{RunID: "test", Groups: []provisioning.NodeGroupSpec{{GroupID: "ci"}}},
		})))
		require.NoError(t, err)
		go func() { assert.NoError(t, controller.Run(ctx)) }()

		claim, err := jobs.Acquire(ctx, "build")
		require.NoError(t, err)
		require.Equal(t, 2, provider.Calls("ci-0", provisioning.CreateLease))
		_, err = provider.StartJob(claim.Key, time.Hour)
		require.NoError(t, err)

		require.NoError(t, controller.Update(ctx, func(s *provisioning.ClusterShape) { s.Group("ci").Shape.Image = "v2" }))
		time.Sleep(61 * time.Minute)
		require.NoError(t, claim.Done(ctx))

		require.NoError(t, controller.Teardown(ctx))
		require.Empty(t, provider.Jobs(fakebackend.JobKilled))
		require.Zero(t, provider.LiveTotal(), "a machine has leaked")
	})
}

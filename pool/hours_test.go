package pool_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// docs/jobs.md links to this function.
func followWorkingHours(ctx context.Context, jobs *pool.Pool, office *time.Location) error {
	for ; ctx.Err() == nil; time.Sleep(time.Minute) {
		size, now := pool.Size{Max: 10}, time.Now().In(office)
		if day := now.Weekday(); day != time.Saturday && day != time.Sunday && 8 <= now.Hour() && now.Hour() < 18 {
			size = pool.Size{Max: 50, Warm: 12}
		}
		if err := jobs.Resize(size); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func TestWorkingHours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "ci", Max: 10, MaxJobTime: time.Hour})
		require.NoError(t, err)
		cloud := fakebackend.New(fakebackend.Config{})
		controller, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: cloud,
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "ci"}}}}))
		require.NoError(t, err)
		go controller.Run(t.Context())
		defer controller.Close(context.Background())
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- followWorkingHours(ctx, jobs, time.UTC) }()

		time.Sleep(30 * time.Minute) // virtual time begins on a Saturday at midnight
		for hour := range 3 * 24 {
			most, warm := 10, 0
			if 48+8 <= hour && hour < 48+18 {
				most, warm = 50, 12
			}
			assert.Equal(t, most, jobs.Stats().Max, time.Now().UTC())
			assert.Equal(t, warm, cloud.LiveTotal(), time.Now().UTC())
			time.Sleep(time.Hour)
		}
		stop()
		assert.Equal(t, context.Canceled, <-ended)
	})
}

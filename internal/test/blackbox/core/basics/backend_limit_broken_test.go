// This file tests a rate limiter that lets no call through, or none in time.

package basics_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// A limiter that several services share may lose its server. The wait for a turn is not logged, but this has to be.
func TestALimiterThatGivesNoTurnsIsReported(t *testing.T) {
	for name, broken := range map[string]func(context.Context) error{
		"it fails": func(context.Context) error { return errors.New("redis: connection refused") },
		"it hangs": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var isBroken atomic.Bool
				limiter := opLimiter(func(ctx context.Context) error {
					if isBroken.Load() {
						return broken(ctx)
					}
					return nil
				})
				var log jobworld.Buffer
				logger := slog.New(slog.NewTextHandler(&log, nil))
				cloud := fakebackend.New(fakebackend.Config{})
				go cloud.Run(t.Context())
				c, err := provisioning.NewController(provisioning.ControllerConfig{
					Backend: provisioning.RateLimited(fakebackend.Lister{Backend: cloud}, limiter), Logger: logger, OnEvent: provisioning.LogEvents(logger),
					Shape: provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
				})
				require.NoError(t, err)
				defer c.Close(context.Background())
				go c.Run(t.Context())
				require.NoError(t, c.WaitConverged(t.Context(), 0))

				isBroken.Store(true)
				require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count++ }))
				time.Sleep(20 * time.Minute)
				require.Regexp(t, `ListFailed.*rate limiter`, log.String())
				require.Regexp(t, `OperationFailed.*rate limiter`, log.String())

				isBroken.Store(false)
				time.Sleep(20 * time.Minute)
				require.True(t, c.Status().Converged)
			})
		})
	}
}

// The limiter gives a turn every 47 seconds, and eight creates enter it at once. So the last ones would get theirs after their timeout.
func TestACallThatRunsOutOfTimeInTheLimiterIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := time.Tick(47 * time.Second)
		limiter := opLimiter(func(ctx context.Context) error {
			select {
			case <-turns:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		var log jobworld.Buffer
		var expired atomic.Int32
		logEvent := provisioning.LogEvents(slog.New(slog.NewTextHandler(&log, nil)))
		onEvent := func(e provisioning.Event) {
			logEvent(e)
			if e.Kind == provisioning.EventObserved && e.Class == provisioning.ClassAmbiguous {
				expired.Add(1)
				assert.Contains(t, e.Observation.Completion.Message, "rate limiter")
			}
		}
		cloud := fakebackend.New(fakebackend.Config{})
		go cloud.Run(t.Context())
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: provisioning.RateLimited(cloud, limiter), OnEvent: onEvent,
			Shape: provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 8}}},
		})
		require.NoError(t, err)
		defer c.Close(context.Background())
		go c.Run(t.Context())

		time.Sleep(5 * time.Minute)
		require.NotContains(t, log.String(), "OperationFailed")
		require.NotZero(t, expired.Load())
		time.Sleep(2 * time.Hour)
		require.True(t, c.Status().Converged)
		require.Equal(t, 8, cloud.LiveTotal())
	})
}

package defaults_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// A lateLease is the lease of a process that has just woken: Err knows that it is over, but the timer that closes Done has
// not run yet.
type lateLease struct {
	context.Context
	isOver atomic.Bool
}

func (l *lateLease) Err() error {
	if l.isOver.Load() {
		return context.Canceled
	}
	return l.Context.Err()
}

type leasedStore struct {
	*fakebackend.Store
	lease *lateLease
}

func (s leasedStore) Context() context.Context { return s.lease }

// A suspension is a rate limiter in which the process sleeps until its lease is over, once it is armed.
type suspension struct {
	isArmed atomic.Bool
	lease   *lateLease
}

func (s *suspension) Wait(context.Context) error {
	if s.isArmed.Load() {
		time.Sleep(time.Millisecond)
		s.lease.isOver.Store(true)
	}
	return nil
}

func TestNoCallLeavesARateLimiterAfterTheLeaseOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{})
		lease := &lateLease{Context: t.Context()}
		limiter := &suspension{lease: lease}
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: provisioning.RateLimited(cloud, limiter), Store: leasedStore{new(fakebackend.Store), lease}, Shape: shape(group("w", 1, "v1")),
		})
		require.NoError(t, err)
		go c.Run(t.Context())
		time.Sleep(time.Minute)
		limiter.isArmed.Store(true)
		require.NoError(t, c.UpdateDesired(t.Context(), shape(group("w", 6, "v1"))))
		time.Sleep(time.Minute)
		require.True(t, lease.isOver.Load())
		require.Equal(t, 1, cloud.LiveTotal())
	})
}

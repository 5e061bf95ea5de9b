package basics_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// crampedStore takes only small commits, as a bolt file on a full disk does in its free pages.
type crampedStore struct {
	fakebackend.Store
	room atomic.Int32 // in records
}

func (s *crampedStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if len(changes) > int(s.room.Load()) {
		return errors.New("no space left on device")
	}
	return s.Store.Commit(ctx, changes)
}

func startOnCrampedStore(t *testing.T) (*provisioning.Controller, *crampedStore) {
	store := new(crampedStore)
	store.room.Store(10)
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: store,
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}}})
	require.NoError(t, err)
	go c.Run(t.Context())
	t.Cleanup(func() { c.Close(context.Background()) })
	require.NoError(t, c.WaitConverged(t.Context(), 0))
	return c, store
}

// An autoscaler changes the count once a minute. The alert needs five minutes without a break.
func TestStoreKeepsFailingWhileOnlyUpdatesAreStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, store := startOnCrampedStore(t)
		for minute := range 60 {
			require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = 20 + minute%2 }))
			for range 4 {
				time.Sleep(15 * time.Second)
				require.ErrorContains(t, c.Status().StoreErr(), "no space left")
			}
		}
		require.Equal(t, 1, c.Status().Ready, "nothing was rented")
		store.room.Store(1000)
		require.NoError(t, c.WaitConverged(t.Context(), 0))
		require.NoError(t, c.Status().StoreErr())
	})
}

// The pass that failed had only the shape to store, and another commit has stored that meanwhile.
func TestStoreErrorEndsWithAPassThatHasNothingLeftToStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, store := startOnCrampedStore(t)
		store.room.Store(0)
		time.Sleep(65 * time.Second) // a probe fails, and then the passes do
		store.room.Store(10)
		require.NoError(t, c.Resume(t.Context()))
		require.Error(t, c.Status().StoreErr())
		store.room.Store(0) // no further commit can help
		time.Sleep(30 * time.Second)
		require.NoError(t, c.Status().StoreErr())
	})
}

// The store is back, but the next try is still seconds away. After Close there would be none.
func TestCloseDoesNotWaitForTheNextTryOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, store := startOnCrampedStore(t)
		store.room.Store(0)
		n, _ := c.Driver().Node("w-0")
		c.Deliver(provisioning.Observation{Kind: provisioning.EndExpected, Node: "w-0", Attempt: n.Attempt})
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		require.Error(t, c.Status().StoreErr())
		store.room.Store(10)
		_, err := c.Close(t.Context())
		require.NoError(t, err)

		n, _ = stOpen(t, store, provisioning.ClusterShape{}).Node("w-0")
		require.True(t, n.Record.Leaving.Expected)
	})
}

// The store fails while a create runs, so its result is never stored.
func TestCloseWhileTheStoreIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, created := new(fakebackend.Store), make(chan struct{})
		backend := fakebackend.New(fakebackend.Config{})
		var failures atomic.Int32
		config := provisioning.ControllerConfig{Backend: slowAnswer{backend, created}, Store: store, Shape: stShape(1, 1, "a"),
			OnEvent: func(e provisioning.Event) {
				if e.Kind == provisioning.EventStoreFailed {
					failures.Add(1)
				}
			}}
		c, err := provisioning.NewController(config)
		require.NoError(t, err)
		go c.Run(t.Context())
		<-created
		store.Fail(errors.New("connection refused"))
		billed, err := c.Close(t.Context())
		require.NoError(t, err)
		require.Len(t, billed, 1)
		require.EqualValues(t, 1, failures.Load())

		store.Fail(nil)
		config.Backend = backend
		c, err = provisioning.NewController(config)
		require.NoError(t, err)
		go c.Run(t.Context())
		require.NoError(t, c.WaitConverged(t.Context(), 0))
		require.Equal(t, 1, backend.Created("w-0"))
		_, err = c.Close(t.Context())
		require.NoError(t, err)
	})
}

// slowAnswer makes one machine, and answers only when the call is canceled.
type slowAnswer struct {
	*fakebackend.Backend
	created chan struct{}
}

func (b slowAnswer) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := b.Backend.CreateLease(ctx, req)
	close(b.created)
	<-ctx.Done()
	return result, err
}

// Run has reported the fence already, so Close has nothing to add.
func TestCloseAfterAFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(fakebackend.Store)
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: store, Shape: stShape(1, 1, "a")})
		require.NoError(t, err)
		time.AfterFunc(time.Minute, func() { store.Fail(provisioning.ErrFenced) })
		require.ErrorIs(t, c.Run(t.Context()), provisioning.ErrFenced)
		_, err = c.Close(t.Context())
		require.NoError(t, err)
	})
}

package basics_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// laggingStore takes 10 ms for a commit. If failEvery is set, every so many commits take
// effect and return an error.
type laggingStore struct {
	fakebackend.Store
	failEvery atomic.Int64
}

func (s *laggingStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	time.Sleep(10 * time.Millisecond)
	err := s.Store.Commit(ctx, changes)
	if n := int(s.failEvery.Load()); n > 0 && s.Commits()%n == 0 {
		return errors.New("the answer was lost")
	}
	return err
}

func TestConcurrentUpdatesShareACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(laggingStore)
		c, err := provisioning.NewController(farmConfig(farmProvider(t), store, 500))
		require.NoError(t, err)
		before := store.Commits()
		var calls atomic.Int64
		var jobs sync.WaitGroup
		for i := range 500 {
			jobs.Go(func() {
				require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
					calls.Add(1)
					require.NoError(t, s.Release(provisioning.NewLogicalNodeID("w", i)))
				}))
			})
		}
		jobs.Wait()
		require.EqualValues(t, 500, calls.Load())
		require.LessOrEqual(t, store.Commits()-before, 2)
		require.Zero(t, c.Shape().Group("w").Count)
		require.EqualValues(t, 501, c.Shape().Generation)
	})
}

// Exactly the updates that return nil are in force, in the store and in the journal.
func TestConcurrentUpdatesFailOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, journal := new(laggingStore), new(bytes.Buffer)
		config := farmConfig(farmProvider(t), store, 0)
		config.Journal = journal
		config.Guard = func(plan provisioning.UpdatePlan) error {
			if len(plan.Inserts) > 1 {
				return errors.New("too many")
			}
			return nil
		}
		c := startFarm(t, config)
		store.failEvery.Store(5)
		errs := make([]error, 120)
		var jobs sync.WaitGroup
		for i := range errs {
			jobs.Go(func() {
				time.Sleep(time.Duration(i) * 3 * time.Millisecond)
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+i%7*i%60)*time.Millisecond)
				defer cancel()
				errs[i] = c.Update(ctx, func(s *provisioning.ClusterShape) {
					s.Groups = append(s.Groups, provisioning.NodeGroupSpec{GroupID: provisioning.NodeGroupID(fmt.Sprint(i)), Count: []int{1, 1, 1, 2, -1}[i%5]})
				})
			})
		}
		jobs.Wait()
		store.failEvery.Store(0)
		time.Sleep(time.Hour)
		_, err := c.Close(t.Context())
		require.NoError(t, err)

		all := errors.Join(errs...)
		for _, kind := range []error{provisioning.ErrGuard, provisioning.ErrInvalidShape, context.DeadlineExceeded} {
			require.ErrorIs(t, all, kind)
		}
		require.ErrorContains(t, all, "the answer was lost")
		require.Contains(t, errs, nil)
		for i, err := range errs {
			require.Equal(t, err == nil, c.Shape().Group(provisioning.NodeGroupID(fmt.Sprint(i))) != nil, "%d: %v", i, err)
		}
		report, err := provisioning.Replay(journal)
		require.NoError(t, err)
		require.NoError(t, report.Difference)
		next, err := provisioning.NewController(config)
		require.NoError(t, err)
		require.Equal(t, c.Shape(), next.Shape())
	})
}

// An update gives up while the commit of another one stores it.
func TestWithdrawnUpdateLeavesTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := farmConfig(farmProvider(t), new(laggingStore), 0)
		c, err := provisioning.NewController(config)
		require.NoError(t, err)
		grow := func(s *provisioning.ClusterShape) { s.Group("w").Count++ }
		for range 2 {
			go func() { require.NoError(t, c.Update(t.Context(), grow)) }()
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, c.Update(ctx, grow), provisioning.ErrStore)
		_, err = c.Close(t.Context())
		require.NoError(t, err)
		next, err := provisioning.NewController(config)
		require.NoError(t, err)
		require.Equal(t, 2, next.Shape().Group("w").Count)
	})
}

// A commit stores an update, which starts again because the one before it gives up. Then the
// guard refuses it, and the process ends before another pass.
func TestRefusedRepetitionLeavesTheStore(t *testing.T) {
	for _, want := range []error{provisioning.ErrGuard, provisioning.ErrStore} {
		synctest.Test(t, func(t *testing.T) {
			store := new(laggingStore)
			config := farmConfig(farmProvider(t), store, 0)
			config.Guard = func(plan provisioning.UpdatePlan) error {
				if len(plan.Inserts) > 1 {
					return errors.New("too many")
				}
				return nil
			}
			c, err := provisioning.NewController(config)
			require.NoError(t, err)
			short, cancel := context.WithTimeout(t.Context(), 15*time.Millisecond)
			defer cancel()
			errs := make([]error, 4)
			var jobs sync.WaitGroup
			for i, ctx := range []context.Context{t.Context(), t.Context(), short, t.Context()} {
				jobs.Go(func() { errs[i] = c.Update(ctx, func(s *provisioning.ClusterShape) { s.Group("w").Count = i + 1 }) })
				synctest.Wait()
			}
			time.Sleep(25 * time.Millisecond)
			stored := 2
			if want == provisioning.ErrStore {
				store.Fail(errors.New("disk full"))
				stored = 4
			}
			jobs.Wait()
			require.ErrorIs(t, errs[3], want)
			store.Fail(nil)
			next, err := provisioning.NewController(config)
			require.NoError(t, err)
			require.Equal(t, stored, next.Shape().Group("w").Count)
		})
	}
}

package clusters_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
)

// longestIdleTime is the default StoreProbeInterval, with the time in which the clusters join a probe.
const longestIdleTime = time.Minute + time.Second

// A watchedStore knows when it has last written each key, and can hang.
type watchedStore struct {
	*fakebackend.Store

	mu        sync.Mutex
	writtenAt map[string]time.Time
	hangs     bool
}

func (s *watchedStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	s.mu.Lock()
	hangs := s.hangs
	for _, r := range changes {
		s.writtenAt[r.Key] = time.Now()
	}
	s.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.Store.Commit(ctx, changes)
}

func (s *watchedStore) ageOf(key string) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.writtenAt[key])
}

func (s *watchedStore) hang() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hangs = true
}

// startIdleClusters creates clusters at different times of a minute, and lets them come to rest.
func startIdleClusters(w *world, count int) *watchedStore {
	store := &watchedStore{Store: new(fakebackend.Store), writtenAt: make(map[string]time.Time)}
	w.Disk.Store = store
	w.Start()
	for i := range count {
		var all groups
		if i == 0 {
			all = groups{"app": group(1, "app", plain)}
		}
		require.NoError(w.T, w.Put(fmt.Sprint(i), all))
		time.Sleep(1700 * time.Millisecond)
	}
	time.Sleep(5 * time.Minute)
	return store
}

func storeErrOf(w *world, name string) error {
	c, err := w.Get(name)
	require.NoError(w.T, err)
	return c.Controller.Status().StoreErr()
}

func TestIdleClustersShareOneProbe(t *testing.T) {
	for _, latency := range []time.Duration{0, 300 * time.Millisecond} {
		play(t, func(w *world) {
			w.Disk.Latency = latency
			store := startIdleClusters(w, 50)
			before := store.Commits()
			for range 20 * 6 {
				time.Sleep(10 * time.Second)
				for _, name := range w.Names() {
					require.LessOrEqual(w.T, store.ageOf("cluster/"+name+"/run/clock"), longestIdleTime, name)
				}
			}
			require.Equal(w.T, 20, store.Commits()-before)
		})
	}
}

func TestEachIdleClusterNoticesThatTheStoreFails(t *testing.T) {
	for offset := time.Duration(0); offset < time.Minute; offset += 15 * time.Second {
		play(t, func(w *world) {
			store := startIdleClusters(w, 5)
			time.Sleep(offset)
			store.Fail(errors.New("the disk is full"))
			time.Sleep(longestIdleTime)
			for _, name := range w.Names() {
				require.ErrorContains(w.T, storeErrOf(w, name), "the disk is full", name)
			}
			store.Fail(nil)
			time.Sleep(10 * time.Minute)
			for _, name := range w.Names() {
				require.NoError(w.T, storeErrOf(w, name), name)
			}
			before := store.Commits()
			time.Sleep(10 * time.Minute)
			require.Equal(w.T, 10, store.Commits()-before, "they share the probe again")
		})
	}
}

func TestEachIdleClusterNoticesThatTheStoreHangs(t *testing.T) {
	play(t, func(w *world) {
		startIdleClusters(w, 5).hang()
		time.Sleep(2 * longestIdleTime)
		for _, name := range w.Names() {
			require.Error(w.T, storeErrOf(w, name), name)
		}
	})
}

func TestAQueuedProbeDoesNotOutliveItsCluster(t *testing.T) {
	for _, afterBeat := range []time.Duration{-500 * time.Millisecond, 0, 500 * time.Millisecond} {
		play(t, func(w *world) {
			startIdleClusters(w, 5)
			require.NoError(w.T, w.Put("young", nil)) // which has never stored a clock
			time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute + afterBeat)))
			for _, name := range slices.Backward(w.Names()) {
				require.NoError(w.T, w.Delete(w.Process, name))
			}
			_, err := w.Await("young")
			require.ErrorIs(w.T, err, clusters.ErrNotFound)
			w.DeleteAll()
		})
	}
}

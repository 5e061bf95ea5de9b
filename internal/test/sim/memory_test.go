//go:build proof

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
	"github.com/swactor/provisioning/internal/test/sim/trace"
	"github.com/swactor/provisioning/internal/test/verify"
)

// G12: memory is bounded by the live nodes. However often a cluster grows and
// shrinks, with or without faults, an empty desired state leaves a state as
// small as at the start, no attempts in the executor, and no goroutine.
func TestProp_G12BoundedByWhatLives(t *testing.T) {
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{Chapters: 1})
		cycles := rapid.SliceOfN(rapid.IntRange(0, 4), 1, 8).Draw(t, "cycles")
		goroutines := runtime.NumGoroutine()
		trace.MustPlay(t, tr, nil, func(w *trace.World) error {
			if err := w.Tail(); err != nil {
				return err
			}
			for i, count := range cycles {
				for _, groups := range [][]trace.Group{{{ID: "w", Count: count, Image: fmt.Sprint(i)}, {ID: "y", Count: 1, Image: "a"}}, nil} {
					if err := errors.Join(w.Update(groups), w.Settle()); err != nil {
						return err
					}
				}
				state, stats := w.Driver.Snapshot(), w.Executor.Stats()
				if state.Len() > 0 || stats.Attempts > 0 || stats.Running > 0 || stats.Queued > 0 {
					return fmt.Errorf("after cycle %d: %s, %+v", i, trace.JSON(state), stats)
				}
				if err := invariant.AwaitGoroutines(goroutines); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// G12: a thousand nodes that are created and destroyed leave nothing on the
// heap.
func TestChurnLeavesNothingOnTheHeap(t *testing.T) {
	var driver *provisioning.ClusterDriver
	executor, err := provisioning.NewExecutor(trace.Steady{}, provisioning.ExecutorConfig{
		Deliver: func(o provisioning.Observation) { driver.Deliver(o) }, Go: func(f func()) { f() },
	})
	require.NoError(t, err)
	driver, err = provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{})
	require.NoError(t, err)
	generation, now := uint64(1), time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	cycles := func(n int) {
		for range n {
			for _, count := range []int{20, 0} {
				generation++
				require.NoError(t, driver.UpdateDesired(context.Background(), trace.Shape(generation, trace.Group{ID: "w", Count: count, Image: fmt.Sprint(generation)})))
				_, err := driver.DriveUntilBlocked(now, executor)
				require.NoError(t, err)
				require.True(t, driver.Converged(generation))
				now = now.Add(time.Second)
			}
		}
	}
	cycles(50) // let work lists reach their size
	before := ptHeap()
	cycles(500) // 10,000 attempts, 50,000 operations
	// One word per finished operation would need 400 kB.
	require.Less(t, ptHeap()-before, int64(100_000))
	require.Equal(t, 0, executor.Stats().Attempts)
}

func ptHeap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// G12: a cluster that was once large needs no more memory than one that never
// was, also with a hook or a journal.
func TestProp_G12PeakLeavesNothingOnTheHeap(t *testing.T) {
	const groups = "each in a group of its own"
	for name, config := range map[string]provisioning.Config{
		"alone":          {},
		"a cap":          {MaxInFlight: 5_000},
		"with a hook":    {OnEvent: func(provisioning.Event) {}},
		"with a journal": {Journal: io.Discard},
		groups:           {},
	} {
		t.Run(name, func(t *testing.T) {
			most := verify.Target(40_000, 20_000)
			var driver *provisioning.ClusterDriver
			executor, err := provisioning.NewExecutor(trace.Steady{}, provisioning.ExecutorConfig{
				Deliver: func(o provisioning.Observation) { driver.Deliver(o) }, Go: func(f func()) { f() },
			})
			require.NoError(t, err)
			driver, err = provisioning.NewClusterDriver(trace.Shape(1), config)
			require.NoError(t, err)
			generation := uint64(1)
			update := func(count int) {
				generation++
				desired := []trace.Group{{ID: "w", Count: count, Image: "a"}}
				for i := 1; i < count && name == groups; i++ {
					desired[0].Count = 1
					desired = append(desired, trace.Group{ID: provisioning.NodeGroupID(fmt.Sprintf("w%d", i)), Count: 1, Image: "a"})
				}
				require.NoError(t, driver.UpdateDesired(context.Background(), trace.Shape(generation, desired...)))
				_, err := driver.DriveUntilBlocked(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), executor)
				require.NoError(t, err)
				require.True(t, driver.Converged(generation))
			}
			update(most / 4)
			update(1)
			before := ptHeap() // the reusable lists of a pass have their size now
			update(most)
			update(1)
			require.Less(t, ptHeap()-before, int64(2*most), "bytes of %d nodes that are gone", most-1)
			runtime.KeepAlive(executor)
		})
	}
}

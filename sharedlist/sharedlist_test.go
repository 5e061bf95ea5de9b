package sharedlist_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/sharedlist"
)

func ExampleGroup() {
	var lists sharedlist.Group[[]string]                                          // a field of the provider
	readLabels := func(context.Context, []provisioning.RunID) ([]string, error) { // of all machines of the account
		return []string{
			provisioning.ExternalKey{Run: "shop", Node: "db-0", Attempt: 1}.Label(),
			provisioning.ExternalKey{Run: "blog", Node: "web-0", Attempt: 1}.Label(),
		}, nil
	}

	// In ListMachines:
	run := provisioning.RunID("shop")
	labels, err := lists.Do(context.Background(), run, readLabels)
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, label := range labels {
		if key, ours := run.ParseLabel(label); ours {
			fmt.Println(key.Node)
		}
	}
	// Output: db-0
}

func runOf(i int) provisioning.RunID { return provisioning.RunID(fmt.Sprint("r", i)) }

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Lists come and give up at any time. Some have taken their turn of a limiter, and others still owe it.
func TestProp_EachListGetsALaterReadThatHasTakenATurn(t *testing.T) {
	type reading struct {
		number int64
		runs   []provisioning.RunID
	}
	errRefused := errors.New("no turn")
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			draw := func(name string) time.Duration {
				return time.Duration(rapid.IntRange(0, 12).Draw(t, name)) * time.Second / 2
			}
			var group sharedlist.Group[reading]
			var reads, turns atomic.Int64
			readTime, turnTime := draw("read"), draw("turn")
			read := func(ctx context.Context, runs []provisioning.RunID) (reading, error) {
				number := reads.Add(1)
				assert.LessOrEqual(t, number, turns.Load())
				return reading{number, runs}, sleep(ctx, readTime)
			}
			var lists sync.WaitGroup
			defer lists.Wait()
			for range rapid.IntRange(1, 30).Draw(t, "lists") {
				time.Sleep(draw("gap") / 4)
				run, owes, isRefused := runOf(rapid.IntRange(0, 5).Draw(t, "run")), rapid.Bool().Draw(t, "owes"), rapid.Bool().Draw(t, "refused")
				limit := rapid.SampledFrom([]time.Duration{0, time.Second, 4 * time.Second, time.Hour}).Draw(t, "limit")
				ctx := seam.WithWatch(context.Background(), &seam.Watch{IsRoutine: rapid.Bool().Draw(t, "routine")})
				if owes {
					ctx = seam.OweTurn(ctx, func(ctx context.Context) error {
						if err := sleep(ctx, turnTime); err != nil || isRefused {
							return errors.Join(err, errRefused)
						}
						turns.Add(1)
						return nil
					})
				} else {
					turns.Add(1)
				}
				lists.Go(func() {
					ctx, cancel := context.WithTimeout(ctx, limit)
					defer cancel()
					before := reads.Load()
					got, err := group.Do(ctx, run, read)
					if err != nil {
						hasGivenUp := limit < time.Hour && ctx.Err() != nil
						assert.True(t, hasGivenUp || owes && isRefused, "the trouble of another list: %v", err)
						return
					}
					assert.Greater(t, got.number, before)
					assert.Contains(t, got.runs, run)
				})
			}
		})
	})
}

func TestAReadThatBreaksDownIsAnError(t *testing.T) {
	for text, breakDown := range map[string]func(){"boom": func() { panic("boom") }, "exited": runtime.Goexit} {
		var group sharedlist.Group[int]
		_, err := group.Do(t.Context(), "a", func(context.Context, []provisioning.RunID) (int, error) { return 1, nil })
		require.NoError(t, err)
		_, err = group.Do(t.Context(), "b", func(context.Context, []provisioning.RunID) (int, error) { breakDown(); return 1, nil })
		require.ErrorContains(t, err, text)
	}
}

func TestAWaveOfFirstListsTakesFewReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var group sharedlist.Group[int64]
		var reads atomic.Int64
		var lists sync.WaitGroup
		for i := range 500 {
			time.Sleep(20 * time.Millisecond)
			lists.Go(func() {
				_, err := group.Do(t.Context(), runOf(i), func(ctx context.Context, _ []provisioning.RunID) (int64, error) {
					return reads.Add(1), sleep(ctx, time.Minute)
				})
				assert.NoError(t, err)
			})
		}
		lists.Wait()
		require.LessOrEqual(t, reads.Load(), int64(6))
	})
}

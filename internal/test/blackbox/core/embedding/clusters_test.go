package embedding_test

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// watchedLister notes when each run lists.
type watchedLister struct {
	fakebackend.Lister
	mu    sync.Mutex
	lists map[p.RunID][]time.Duration
}

func (l *watchedLister) ListMachines(ctx context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lists[run] = append(l.lists[run], time.Since(start))
	return l.Lister.ListMachines(ctx, run)
}

// A service starts all of its clusters at the same moment.
func TestTheListsOfManyClustersAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = p.DefaultInventoryInterval
		backend := &watchedLister{Lister: fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}, lists: make(map[p.RunID][]time.Duration)}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
		defer cancel()
		var running sync.WaitGroup
		for i := range 40 {
			controller := newController(t, p.ControllerConfig{Backend: backend, Shape: workers(p.RunID(fmt.Sprint("customer-", i)), 1, "v1")})
			running.Go(func() { assert.NoError(t, controller.Run(ctx)) })
		}
		running.Wait()
		synctest.Wait()

		require.Len(t, backend.lists, 40)
		perSecond, phases := make(map[time.Duration]int), make(map[time.Duration]bool)
		for _, times := range backend.lists {
			require.Equal(t, []time.Duration{0, interval}, times[:2], "the first list cannot wait, and a rollout relies on the second")
			for i := 2; i < len(times); i++ {
				require.LessOrEqual(t, times[i]-times[i-1], interval)
				require.GreaterOrEqual(t, times[i]-times[i-1], interval/2)
				perSecond[times[i].Truncate(time.Second)]++
			}
			phases[(times[4] % interval).Truncate(time.Minute)] = true
		}
		for second, lists := range perSecond {
			require.LessOrEqual(t, lists, 4, "lists at %v", second)
		}
		require.Len(t, phases, 5, "the lists use each minute of the interval")
	})
}

// The lists that move a run to its phase come early, and SettleTime is a whole number of intervals.
func TestAMachineThatVanishesSoonAfterTheStartIsNoticedWithinSettleTime(t *testing.T) {
	for i := range 10 {
		synctest.Test(t, func(t *testing.T) {
			fake := fakebackend.New(fakebackend.Config{})
			controller := newController(t, p.ControllerConfig{Backend: fakebackend.Lister{Backend: fake}, Shape: workers(p.RunID(fmt.Sprint("customer-", i)), 1, "v1")})
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { assert.NoError(t, controller.Run(ctx)) })
			defer running.Wait()
			defer cancel()

			time.Sleep(time.Minute)
			require.True(t, controller.Status().Converged)
			fake.Remove("w-0")
			time.Sleep(p.DefaultInventoryInterval + p.DefaultSettleTime - 59*time.Second)
			n, _ := controller.Driver().Node("w-0")
			require.True(t, n.Record.Loss.State != p.NoLoss || !n.Record.Ready, "%v", controller.Slots())
		})
	}
}

// With two clusters in one process, both have a slot w-0 with an attempt 1.
func TestALogLineNamesItsRun(t *testing.T) {
	var log bytes.Buffer
	driver := newDriver(t, workers("customer-17", 1, "v1"), p.Config{
		OnEvent: p.LogEvents(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))),
	})
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	fake.Script("w-0", p.CreateLease, fakebackend.Quota())
	require.ErrorIs(t, driver.UpdateDesired(t.Context(), workers("customer-18", 1, "v1")), p.ErrRunChanged) // an event outside a pass
	drive(t, driver, inline(t, fake, driver.Deliver), start)
	require.Contains(t, log.String(), "msg=UpdateRefused")
	require.Contains(t, log.String(), "msg=OperationFailed")
	for line := range strings.Lines(log.String()) {
		require.Contains(t, line, " run=customer-17\n")
	}
}

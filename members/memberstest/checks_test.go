package memberstest_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members/memberstest"
)

// The script begins a check at each interval of 5 seconds, unless it has yet to take the verdict of the last one.
func TestACheckDoesNotHoldItsScriptUp(t *testing.T) {
	for _, c := range []struct {
		name          string
		check         func(context.Context)
		lasts, period time.Duration
	}{
		{"it is quick", func(context.Context) { time.Sleep(time.Second / 2) }, time.Second / 2, 5 * time.Second},
		{"it is slow", func(context.Context) { time.Sleep(3 * time.Second) }, 3 * time.Second, 10 * time.Second},
		{"it hangs", func(ctx context.Context) { <-ctx.Done() }, 10 * time.Second, 15 * time.Second},
		{"it ignores its limit", func(context.Context) { time.Sleep(17 * time.Second) }, 17 * time.Second, 15 * time.Second},
		{"it ends its goroutine", func(context.Context) { runtime.Goexit() }, 0, 5 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			clusterworld.Play(t, func(w *clusterworld.World) {
				type call struct{ beganAt, endedAt time.Time }
				calls := make(chan call, 100)
				var isUp atomic.Bool
				w.Exec = func(ctx context.Context, p *memberstest.Process) int {
					if p.Args[0] != "check" {
						<-ctx.Done()
					} else if isUp.Load() {
						beganAt := time.Now()
						defer func() { calls <- call{beganAt, time.Now()} }()
						c.check(ctx)
					}
					return 0
				}
				w.Start()
				require.NoError(w.T, w.Put("c", clusters.Groups{"app": clusterworld.Group(1, "app", clusterworld.Plain)}))
				time.Sleep(5 * time.Minute)

				isUp.Store(true)
				first := <-calls
				for i := range time.Duration(3) {
					beganAt := first.beganAt.Add((i + 1) * c.period)
					require.Equal(w.T, call{beganAt, beganAt.Add(c.lasts)}, <-calls)
				}
				isUp.Store(false)
			})
		})
	}
}

package deploys

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAProxyNeverHasAServerThatADeployHasStopped(t *testing.T) {
	for name, meanwhile := range map[string]func(*world){"undisturbed": func(*world) {}, "with restarts of the service": func(w *world) { w.Start() }} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				var list atomic.Value
				render := func(_ context.Context, p *process) bool { list.Store(addressesOf(p)); return true }
				w.define("render", render)
				w.define("proxy", func(ctx context.Context, p *process) bool { return render(ctx, p) && hangs(ctx, p) })
				w.define("bad", hangs)
				proxy := users(1, "proxy", "render")
				w.settle(groups{"db": servers(3, "v1"), "proxy": proxy})
				for _, command := range []string{"v2", "bad", "v2"} {
					w.apply(groups{"db": servers(3, command), "proxy": proxy})
					for second := range 15 * 60 {
						if time.Sleep(time.Second); second%53 == 8 {
							meanwhile(w)
						}
						listed := list.Load().([]string)
						require.GreaterOrEqual(t, len(listed), 2)
						for _, server := range w.started("v1")[:3] {
							_, serves := w.serving.Load(server.Key)
							require.True(t, serves || !slices.Contains(listed, server.Env["SWACTOR_HOST"]), "%s after %d s with %s", server.Key.Node, second, command)
						}
					}
				}
				require.Len(t, w.started("v2"), 4)
				require.Len(t, list.Load(), 3)
			})
		})
	}
}

// This file tests proxies whose machines still run the script of an earlier release, in groups without a program.

package together

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/members"
)

// addProxy adds three servers and a proxy, and waits until they work. Their scripts report only once in each interval.
func (w *world) addProxy() {
	w.Add("web", 3, "")
	w.Add("proxy", 1, "", "web").Boot = members.Boot(members.Commands{Command: []string{"proxy"}, Change: []string{"reload"}})
	w.IsStranded = func(*machine) bool { return false } // because of its change command
	w.Settle(4)
}

// drainBehindProxy returns how long it takes until a server gets SIGTERM, and whether the proxy has applied a list without it by then.
func (w *world) drainBehindProxy(slot string) (took time.Duration, wasDropped bool) {
	server, proxy, began := w.In(slot), w.In("proxy"), time.Now()
	work := w.Work
	w.Do(func() {
		w.Work = func(m *machine) bool {
			if m == server && m.TermAt.Equal(time.Now()) {
				wasDropped = proxy.Applied == proxy.Have && !strings.Contains(proxy.Needed, server.Host)
			}
			return work(m)
		}
	})
	_, err := w.Controller.Replace(server.Key.Node, "a person has asked for it")
	require.NoError(w.T, err)
	w.Pass(5 * minute)
	require.True(w.T, server.IsGone())
	return server.TermAt.Sub(began), wasDropped
}

func (w *world) warningsOf(id provisioning.NodeGroupID) string {
	keeper, _ := core.As[core.Members](w.Controller.Tenant(id))
	return fmt.Sprint(keeper.Outline(w.Controller).Warnings)
}

func TestAServerWaitsForAProxyWithAnOldScript(t *testing.T) {
	play(t, func(w *world) {
		w.addProxy()
		took, wasDropped := w.drainBehindProxy("web-0")
		require.True(t, wasDropped)
		require.Greater(t, took, memberscript.Interval)
		require.LessOrEqual(t, took, 20*second)
		require.NotContains(t, w.warningsOf("proxy"), "change command")
	})
}

func TestAFailingChangeCommandOfAnOldScriptIsNamedAndAwaitedOnce(t *testing.T) {
	play(t, func(w *world) {
		w.addProxy()
		w.Each("proxy", func(m *machine) { m.FailsChange = true })
		first, _ := w.drainBehindProxy("web-0")
		require.GreaterOrEqual(t, first, 20*second)
		require.LessOrEqual(t, first, 30*second)
		require.Contains(t, w.warningsOf("proxy"), "The change command of proxy-0 hangs or keeps failing")
		next, _ := w.drainBehindProxy("web-1")
		require.LessOrEqual(t, next, memberscript.Interval)
	})
}

func TestAServerGoesIfItsGroupLeavesTheKeeperDuringTheWait(t *testing.T) {
	play(t, func(w *world) {
		w.addProxy()
		w.Each("proxy", func(m *machine) { m.FailsChange = true })
		server := w.In("web-0")
		_, err := w.Controller.Replace(server.Key.Node, "a person has asked for it")
		require.NoError(t, err)
		w.Pass(10 * second)
		require.True(t, server.TermAt.IsZero())

		w.Groups, w.Config.Shape.Groups = nil, nil
		w.Add("other", 1, "")
		w.Restart()
		w.Pass(10 * minute)
		require.Empty(t, w.Live("web"))
		require.False(t, server.TermAt.IsZero(), "it is drained as usual")
	})
}

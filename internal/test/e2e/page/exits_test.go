//go:build chromium

package page

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func TestTheWarningAboutExitsEndsWithTheRepair(t *testing.T) {
	const warning = "keeps exiting"
	var broken, repaired, frozen scene
	var isBroken atomic.Bool
	head := members.Group{ID: "head", Program: &members.Program{Commands: members.Commands{Command: []string{"serve"}}}}
	simulate(t, []members.Group{head}, []provisioning.NodeGroupSpec{group("head", 1)},
		func(ctx context.Context, _ *memberstest.Process) int {
			for ctx.Err() == nil && !isBroken.Load() {
				time.Sleep(time.Second)
			}
			return 1
		},
		func(s *simulation) {
			time.Sleep(20 * time.Minute)
			isBroken.Store(true)
			time.Sleep(4 * time.Minute)
			broken = recordScene(s.page)

			isBroken.Store(false)
			for i := 0; i < 600 && members.List(s.Controller, "head")[0].State != members.Up; i++ {
				time.Sleep(time.Second)
			}
			time.Sleep(45 * time.Second) // a few reports have to show that it stays up
			repaired = recordScene(s.page)

			time.Sleep(5 * time.Minute)
			require.True(t, s.machines.SetSilent(s.Billed()[0].Key, true))
			time.Sleep(time.Minute)
			frozen = recordScene(s.page)
		})
	b := browser.Open(t, "about:blank")
	view(b, broken)
	shows(b, "attention", warning)
	shows(b, "events", "head-0 is still down")
	view(b, repaired)
	require.Equal(t, "converged Nothing", b.Text("byId('state').innerText + ' ' + byId('attention').innerText"))
	view(b, frozen)
	shows(b, "attention", "head-0")
	require.NotContains(t, b.Text("byId('attention').innerText"), warning)
}

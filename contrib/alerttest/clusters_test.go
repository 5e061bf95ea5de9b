package alerttest

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

func headWith(command string) clusters.Spec {
	program := &members.Program{Commands: members.Commands{Command: []string{command}}}
	return clusters.Spec{Groups: clusters.Groups{"head": {Machines: provisioning.NodeGroupSpec{Count: 1}, Members: members.Group{Program: program}}}}
}

// runManager returns a manager whose commands exit at once, except for "serve".
func runManager(t *testing.T, cloud *fakebackend.Backend) *clusters.Manager {
	home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}
	machines := memberstest.New(memberstest.Config{Cloud: cloud, Home: home, Exec: func(ctx context.Context, p *memberstest.Process) int {
		if p.Args[0] == "serve" {
			<-ctx.Done()
		}
		return 1
	}})
	backend, err := phonehome.New(machines, home)
	require.NoError(t, err)
	m, err := clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: new(fakebackend.Store), Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	machines.Connect(m.Handler(backend))
	ended := make(chan error)
	go func() { ended <- m.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended); machines.Close() })
	return m
}

func TestAlertsOfAManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isRevoked atomic.Bool
		m := runManager(t, fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if isRevoked.Load() {
				return fakebackend.Rejected()
			}
			return c.Outcome
		}}))
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(promprovisioning.NewConditionCollector(m.Conditions))
		firedIn20Minutes := func() []string {
			p, err := New(promprovisioning.Alerts, registry)
			require.NoError(t, err)
			for range 20 {
				time.Sleep(time.Minute)
				require.NoError(t, p.Scrape(time.Now()))
			}
			return p.Fired()
		}
		require.NoError(t, m.Apply(t.Context(), "acme", headWith("serve")))
		require.Empty(t, firedIn20Minutes())

		require.NoError(t, m.Apply(t.Context(), "acme", headWith("crash")))
		require.Equal(t, []string{"ProvisioningBlocked"}, firedIn20Minutes())

		isRevoked.Store(true)
		require.NoError(t, m.Delete(t.Context(), "acme"))
		require.Equal(t, []string{"ProvisioningStalled"}, firedIn20Minutes())
	})
}

package alerttest

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/phonehome"
)

// headAndWorkers is a cluster in virtual time that is wired as in provisiond. The workers pass their checks while the head serves.
type headAndWorkers struct {
	*provisioning.Controller
	headServes, checksFail atomic.Bool
}

func (c *headAndWorkers) exec(ctx context.Context, p *memberstest.Process) int {
	switch {
	case p.Args[0] == "check" && c.headServes.Load() && !c.checksFail.Load():
		return 0
	case p.Args[0] == "head":
		c.headServes.Store(true)
		<-ctx.Done()
		c.headServes.Store(false)
	case p.Args[0] == "worker":
		<-ctx.Done()
	}
	return 1
}

func runHeadAndWorkers(t *testing.T) *headAndWorkers {
	c := new(headAndWorkers)
	home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}
	machines := memberstest.New(memberstest.Config{Cloud: fakebackend.New(fakebackend.Config{DistinctAddresses: true}), Home: home, Exec: c.exec})
	backend, err := phonehome.New(machines, home)
	require.NoError(t, err)
	program := func(command string) *members.Program {
		return &members.Program{Commands: members.Commands{Command: []string{command}, Health: []string{"check"}}}
	}
	keeper, err := members.New(members.Group{ID: "head", Program: program("head")},
		members.Group{ID: "worker", Program: program("worker"), Needs: []provisioning.NodeGroupID{"head"}})
	require.NoError(t, err)
	shape := provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "head", Count: 1}, {GroupID: "worker", Count: 3}}}
	c.Controller, err = provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{
		Backend: backend, Store: new(fakebackend.Store), Shape: shape, OnEvent: func(provisioning.Event) {}}))
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/home", backend)
	mux.Handle("/home/members", keeper.Handler(backend.Authenticate))
	machines.Connect(mux)
	go c.Run(t.Context()) // Close waits for it
	t.Cleanup(func() {
		_, err := c.Close(context.Background())
		machines.Close()
		require.NoError(t, err)
	})
	return c
}

// The keeper excuses these failures, so the controller alone would call the machines ready.
func TestFailingCommandsPage(t *testing.T) {
	for name, trouble := range map[string]func(*testing.T, *headAndWorkers){
		"all checks fail": func(_ *testing.T, c *headAndWorkers) { c.checksFail.Store(true) },
		"the head is retired in a pause": func(t *testing.T, c *headAndWorkers) {
			require.NoError(t, c.Pause(t.Context()))
			head := members.List(c.Controller, "head")[0].Key
			c.Deliver(provisioning.Observation{Kind: provisioning.RetireRequested, Node: head.Node, Attempt: head.Attempt})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := runHeadAndWorkers(t)
				var monitor metrics.Monitor
				monitor.Lead(c.Controller)
				registry := prometheus.NewPedanticRegistry()
				registry.MustRegister(promprovisioning.NewCollector(new(metrics.Collector), monitor.Status))
				p, err := New(promprovisioning.Alerts, registry)
				require.NoError(t, err)
				firedIn20Minutes := func() []string {
					for range 20 {
						time.Sleep(time.Minute)
						require.NoError(t, p.Scrape(time.Now()))
					}
					return p.Fired()
				}
				require.Empty(t, firedIn20Minutes())
				require.True(t, monitor.Status().Converged)
				trouble(t, c)
				require.Contains(t, firedIn20Minutes(), "ProvisioningNodesSuspected")
			})
		})
	}
}

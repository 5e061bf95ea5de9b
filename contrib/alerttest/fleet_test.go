// This file evaluates the shipped rules on a service with many clusters, whose conditions are its only alarm.

package alerttest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"strings"
	"sync"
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

var fleetHome = phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}

// fleet is a manager with its machines, and a Prometheus that scrapes it.
type fleet struct {
	*clusters.Manager
	t          *testing.T
	cloud      *fakebackend.Backend
	machines   *memberstest.Provider
	store      *fakebackend.Store
	revoked    sync.Map                   // has the names of the clusters whose lists are refused
	backend    provisioning.EffectBackend // replaces phonehome at the next start, unless it is nil
	stop       func()
	reconnect  func() // lets the machines reach the present process
	prometheus *Prometheus
}

// fleetAccount is the provider of a fleet.
type fleetAccount struct {
	*memberstest.Provider
	revoked *sync.Map
}

func (a fleetAccount) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if _, isRevoked := a.revoked.Load(clusters.NameFromContext(ctx)); isRevoked {
		return func(yield func(provisioning.Machine, error) bool) {
			yield(provisioning.Machine{}, errors.New("401 unauthorized"))
		}
	}
	return a.Provider.ListMachines(ctx, run)
}

// serveOrLeak passes each check, and runs any other command until it is stopped. But "leaky" dies after five minutes.
func serveOrLeak(ctx context.Context, p *memberstest.Process) int {
	var dies <-chan time.Time
	switch p.Args[0] {
	case "check":
		return 0
	case "leaky":
		dies = time.After(5 * time.Minute)
	}
	select {
	case <-ctx.Done():
	case <-dies:
	}
	return 137
}

func newFleet(t *testing.T) *fleet {
	f := &fleet{t: t, cloud: fakebackend.New(fakebackend.Config{DistinctAddresses: true}), store: new(fakebackend.Store), stop: func() {}}
	f.machines = memberstest.New(memberstest.Config{Cloud: f.cloud, Home: fleetHome, Exec: serveOrLeak})
	t.Cleanup(func() { f.stop(); f.machines.Close() })
	var err error
	f.prometheus, err = New(promprovisioning.Alerts, prometheus.NewRegistry())
	require.NoError(t, err)
	return f
}

// start ends the present process, and begins another.
func (f *fleet) start() {
	f.stop()
	home, err := phonehome.New(fleetAccount{f.machines, &f.revoked}, fleetHome)
	require.NoError(f.t, err)
	config := clusters.Config{Backend: home, Store: f.store, OutageGrace: time.Hour, Logger: slog.New(slog.DiscardHandler)}
	if f.backend != nil {
		config.Backend = f.backend
	}
	ctx, cancel := context.WithCancel(f.t.Context())
	m, err := clusters.Open(ctx, config)
	require.NoError(f.t, err)
	f.reconnect = func() { f.machines.Connect(m.Handler(home)) }
	f.reconnect()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(promprovisioning.NewConditionCollector(m.Conditions))
	ended := make(chan error)
	go func() { ended <- m.Run(ctx) }()
	f.Manager, f.prometheus.gatherer = m, registry
	f.stop = sync.OnceFunc(func() {
		f.machines.Connect(nil)
		f.prometheus.gatherer = prometheus.NewRegistry()
		cancel()
		require.NoError(f.t, <-ended)
	})
}

func (f *fleet) scrapeFor(length time.Duration) {
	for range length / time.Minute {
		time.Sleep(time.Minute)
		require.NoError(f.t, f.prometheus.Scrape(time.Now()))
	}
}

func (f *fleet) apply(name string, g clusters.Group) {
	require.NoError(f.t, f.Apply(f.t.Context(), name, clusters.Spec{Groups: clusters.Groups{"g": g}}))
}

// settle starts the service with some clusters, and waits until they are ready.
func (f *fleet) settle(all map[string]clusters.Group) {
	f.start()
	for name, g := range all {
		f.apply(name, g)
	}
	for name := range all {
		_, err := f.Wait(f.t.Context(), name)
		require.NoError(f.t, err)
	}
	f.scrapeFor(time.Minute)
}

func (f *fleet) get(name string) clusters.Cluster {
	c, err := f.Get(name)
	require.NoError(f.t, err)
	return c
}

// machinesOf returns those that are ready.
func (f *fleet) machinesOf(name string) (keys []provisioning.ExternalKey) {
	c := f.get(name)
	for _, slot := range c.Controller.Slots() {
		if slot.Ready {
			keys = append(keys, provisioning.ExternalKey{Run: c.RunID, Node: slot.Node, Attempt: slot.Attempt})
		}
	}
	require.NotEmpty(f.t, keys)
	return keys
}

func (f *fleet) kill(keys ...provisioning.ExternalKey) {
	for _, key := range keys {
		require.Equal(f.t, 1, f.cloud.Kill(fakebackend.InRun(key.Run, key.Node)))
	}
}

func (f *fleet) pause(name string) { require.NoError(f.t, f.get(name).Controller.Pause(f.t.Context())) }

func servers(count int, command string) clusters.Group {
	program := &members.Program{Commands: members.Commands{Command: []string{command}}}
	return clusters.Group{Machines: provisioning.NodeGroupSpec{Count: count}, Members: members.Group{Program: program}}
}

func database(count int) clusters.Group {
	g := servers(count, "db")
	g.Members.Membership, g.Members.Program.Health = members.Quorum, []string{"check"}
	return g
}

// twentyCustomers are those of TestProp_SharedTrouble, which checks that the same troubles cost no data.
func twentyCustomers() map[string]clusters.Group {
	all := map[string]clusters.Group{"db": database(3), "small-db": database(1), "other-db": database(1), "web": servers(1, "serve")}
	for i := len(all); i < 20; i++ {
		all[fmt.Sprint("web-", i)] = servers(1, "serve")
	}
	return all
}

// fleetTroubles has the troubles that the customers share, and all alerts that each fires while it lasts.
var fleetTroubles = map[string]struct {
	trouble func(f *fleet)
	alerts  []string
}{
	"the network is cut": {func(f *fleet) {
		f.machines.Connect(nil)
		f.scrapeFor(5 * time.Minute)
	}, []string{"ProvisioningServiceOutage"}},
	"the quota is lowered, and a server is lost": {func(f *fleet) {
		f.cloud.SetQuota(20)
		f.kill(f.machinesOf("web")...)
		f.scrapeFor(17 * time.Minute)
	}, []string{"ProvisioningStalled"}},
	"the account of an idle customer is revoked": {func(f *fleet) {
		f.revoked.Store("web", true)
		f.scrapeFor(21 * time.Minute)
	}, []string{"ProvisioningStalled"}},
	"the service does not come back from a restart": {func(f *fleet) {
		f.stop()
		f.scrapeFor(7 * time.Minute)
	}, []string{"ProvisioningNotRunning"}},
	"an old backup is restored": {func(f *fleet) {
		backup := f.store.Snapshot()
		f.apply("web", servers(2, "serve"))
		f.scrapeFor(2 * time.Minute)
		f.stop()
		f.store = backup
		f.start()
		f.scrapeFor(5 * time.Minute)
	}, []string{"ProvisioningBlocked"}},
	"a database loses its only member": {func(f *fleet) {
		f.machines.PowerOff(f.machinesOf("small-db")[0])
		f.scrapeFor(5 * time.Minute)
	}, []string{"ProvisioningBlocked"}},
	"a paused customer loses its server": {func(f *fleet) {
		f.pause("web")
		f.kill(f.machinesOf("web")...)
		f.scrapeFor(9 * time.Minute)
	}, []string{"ProvisioningBlocked"}},
	"a restart, a lost member and a lost server, from which the service recovers by itself": {trouble: func(f *fleet) {
		f.start()
		f.kill(f.machinesOf("db")[0], f.machinesOf("web")[0])
		f.scrapeFor(25 * time.Minute)
		require.Len(f.t, f.machinesOf("db"), 3)
	}},
}

func TestAlertsOfTwentyClusters(t *testing.T) {
	for name, story := range fleetTroubles {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t)
				f.settle(twentyCustomers())
				require.Empty(t, f.prometheus.Fired())
				story.trouble(f)
				require.ElementsMatch(t, story.alerts, f.prometheus.Fired())
			})
		})
	}
}

// The group is ready after each repair, so no other rule sees anything wrong.
func TestGroupThatKeepsLosingMachines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.settle(map[string]clusters.Group{"shop": servers(3, "serve")})
		for range 7 {
			f.kill(f.machinesOf("shop")[0])
			f.scrapeFor(16 * time.Minute)
		}
		require.Equal(t, []string{"ProvisioningLosesMachines"}, f.prometheus.Fired())
	})
}

// Its machines are kept, because the command works on none of them. It is healthy most of the time.
func TestCommandThatKeepsDying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.settle(map[string]clusters.Group{"shop": servers(3, "leaky")})
		f.scrapeFor(90 * time.Minute)
		require.Equal(t, []string{"ProvisioningStalled"}, f.prometheus.Fired())
	})
}

// slowLimiter allows a call every 40 seconds. Like that of golang.org/x/time/rate, it refuses a wait that would pass the deadline.
type slowLimiter struct {
	mu      sync.Mutex
	nextAt  time.Time
	refused int
}

func (l *slowLimiter) Wait(ctx context.Context) error {
	l.mu.Lock()
	wait := max(time.Until(l.nextAt), 0)
	if deadline, has := ctx.Deadline(); has && wait > time.Until(deadline) {
		l.refused++
		l.mu.Unlock()
		return errors.New("the wait would exceed the deadline")
	}
	l.nextAt = time.Now().Add(wait + 40*time.Second)
	l.mu.Unlock()
	select {
	case <-time.After(wait):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// settleOwnAgents is settle for one cluster "a", whose machines have an agent of their own.
func (f *fleet) settleOwnAgents(spec provisioning.NodeGroupSpec) {
	f.backend = fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: f.cloud}}
	f.settle(map[string]clusters.Group{"a": {Machines: spec}})
}

// finishJobs lets each runner of the cluster "a" take its last job, and end.
func (f *fleet) finishJobs() {
	runners := f.machinesOf("a")
	for _, key := range runners {
		f.get("a").Controller.Deliver(provisioning.Observation{Kind: provisioning.EndExpected, Node: key.Node, Attempt: key.Attempt})
	}
	f.scrapeFor(time.Minute)
	f.kill(runners...)
}

// healthyFleets work as they are meant to. The first three replace enough machines for ProvisioningLosesMachines, if those counted.
var healthyFleets = map[string]func(f *fleet){
	"spot machines": func(f *fleet) {
		f.settleOwnAgents(provisioning.NodeGroupSpec{Count: 2, Shape: provisioning.NodeShape{Interruptible: true}})
		for range 8 {
			f.kill(f.machinesOf("a")...)
			f.scrapeFor(15 * time.Minute)
		}
	},
	"single-use runners": func(f *fleet) {
		f.settleOwnAgents(provisioning.NodeGroupSpec{Count: 2})
		for range 8 {
			f.finishJobs()
			f.scrapeFor(14 * time.Minute)
		}
	},
	"a maximum age": func(f *fleet) {
		f.settleOwnAgents(provisioning.NodeGroupSpec{Count: 2, Health: provisioning.Health{MaxAgeSeconds: 1200}})
		f.scrapeFor(2 * time.Hour)
		require.Greater(f.t, f.cloud.Destroyed("g-0")+f.cloud.Destroyed("g-1"), 7)
	},
	"a machine that dies every half hour": func(f *fleet) {
		f.settleOwnAgents(provisioning.NodeGroupSpec{Count: 2})
		for range 6 {
			f.kill(f.machinesOf("a")[0])
			f.scrapeFor(30 * time.Minute)
		}
	},
	"a full limiter": func(f *fleet) {
		all := make(map[string]clusters.Group)
		for i := range 30 {
			all[fmt.Sprint("c", i)] = clusters.Group{Machines: provisioning.NodeGroupSpec{Count: 1}}
		}
		f.backend = fakebackend.Lister{Backend: f.cloud}
		f.settle(all)
		limiter := new(slowLimiter)
		f.backend = provisioning.RateLimited(f.backend, limiter)
		f.start()
		f.scrapeFor(time.Hour)
		f.stop()
		require.Positive(f.t, limiter.refused)
	},
	"a pause that holds back a small repair and a change": func(f *fleet) {
		f.settle(map[string]clusters.Group{"a": servers(3, "serve")})
		f.pause("a")
		f.kill(f.machinesOf("a")[0])
		f.apply("a", servers(10, "next"))
		f.scrapeFor(30 * time.Minute)
	},
	"a pause in which the runners finish": func(f *fleet) {
		f.settleOwnAgents(provisioning.NodeGroupSpec{Count: 2})
		f.pause("a")
		f.finishJobs()
		f.scrapeFor(30 * time.Minute)
		require.Zero(f.t, f.cloud.LiveTotal())
	},
}

func TestHealthyFleetsFireNoAlert(t *testing.T) {
	for name, story := range healthyFleets {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t)
				story(f)
				require.Empty(t, f.prometheus.Fired())
			})
		})
	}
}

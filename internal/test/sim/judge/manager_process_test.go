//go:build proof

// This file runs a process of the service that has a clusters.Manager. The manager starts goroutines in the order of a map, and
// their timers end together. So each of them has to take its turn before it acts, or a story would not repeat.

package judge

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/phonehome"
)

// judgedName is that of the cluster which the story is about.
const judgedName = "judged"

// These are counted in verdict.seen.
const (
	restartOfManager incident = "start of a manager that finds clusters in its store"
	killedInCommit   incident = "manager that is killed in a commit"
)

// managing is the part of a process that has a manager.
type managing struct {
	manager *clusters.Manager // or nil
	handler http.Handler

	opening   map[string]chan struct{} // lets each cluster go on; nil once Open has returned
	stopRun   context.CancelFunc
	fusedFor  string          // the cluster whose records count for the fuse
	isDying   bool            // it has been killed in a commit, and the goroutines of the other clusters have yet to block
	hasAsked  map[string]bool // a request about the cluster with this name is open
	isResumed bool            // Resume has been called

	// These are nil without hooks.
	endLease  context.CancelCauseFunc
	openCalls map[string]bool
}

// startManager is the rest of world.start. settings are those of a single controller.
func (p *process) startManager(settings provisioning.ControllerConfig) {
	w := p.world
	p.keeping = keeping{gangSizes: map[*group]int{}}
	p.managing = managing{fusedFor: judgedName, hasAsked: map[string]bool{}}
	p.openManager(settings)
	if len(p.manager.Names()) > 0 {
		w.verdict.seen[restartOfManager]++
	}
	p.handler = p.manager.Handler(p.home)
	p.members = p.atPath("/home/members")
	var run context.Context
	run, p.stopRun = context.WithCancel(p.ctx)
	if p.findJudged() {
		w.process = p
		w.operate()
	} else {
		p.die(time.Minute) // and Run only closes the controllers
	}
	p.request(func() error { return p.manager.Run(run) })
}

// openManager lets the clusters of the store open one after the other.
func (p *process) openManager(settings provisioning.ControllerConfig) {
	w := p.world
	var err error
	p.home, err = phonehome.New(sharedProvider{homeProvider{backend{w, p}}}, home)
	require.NoError(w.t, err)
	config := clusters.Config{Backend: customerBackend{p.home, w}, Store: sharedStore{p}, Logger: slog.New(slog.DiscardHandler),
		Configure: func(name string, config *provisioning.ControllerConfig) { p.configure(name, config, settings) }}
	if w.hooks != nil {
		p.addHooks(&config)
	}
	p.opening = map[string]chan struct{}{}
	spawn(func() { p.manager, err = clusters.Open(p.ctx, config) })
	gates := p.opening
	p.opening = nil
	for _, name := range slices.Sorted(maps.Keys(gates)) {
		resumer(gates[name])()
	}
	require.NoError(w.t, err)
	require.NotNil(w.t, p.manager, "Open has not returned")
}

func (p *process) configure(name string, config *provisioning.ControllerConfig, settings provisioning.ControllerConfig) {
	w := p.world
	if p.opening != nil {
		gate := make(chan struct{})
		p.opening[name] = gate
		<-gate
	}
	config.StoreProbeInterval, config.CheckInterval, config.Tick = settings.StoreProbeInterval, settings.CheckInterval, settings.Tick
	config.Go = func(call func()) { w.post("call of "+name, func() { spawn(call) }) }
	config.Clock = customerClock{p, name}
	if w.hasHookDefect(settlesAtOnce) {
		config.SettleTime, config.Overlap = time.Second, time.Second
	}
	config.OnEvent = func(e provisioning.Event) { p.logCustomerEvent(name, e) }
	if name == judgedName {
		config.Backend, config.Clock, config.OnEvent, config.MaxInFlight = homeBackend{p.home, p}, p, p.onEvent, settings.MaxInFlight
	}
	core.Root.HostOf(config).WrapTenant = func(id string, kept any) any {
		return keeperTenant{tenant{kept.(provisioning.Tenant), provisioning.NodeGroupID(name + "/" + id), p}}
	}
}

// logCustomerEvent is left out of a transcript, because the loops of all clusters begin together.
func (p *process) logCustomerEvent(name string, e provisioning.Event) {
	if w := p.world; w.log != nil && *logs && !w.isTranscribed() && p.leads() && isWorthLogging(e) {
		w.logf("    | %s: %v", name, e)
	}
}

// findJudged gives the process the controller of the judged cluster, and reports whether there is one. It creates the cluster
// if the store lacks it. Once that is deleted, the process keeps the last controller, which is closed.
func (p *process) findJudged() bool {
	w := p.world
	if _, err := p.manager.Get(judgedName); errors.Is(err, clusters.ErrNotFound) && !w.operator.tearsDown {
		spawn(func() {
			if err := p.manager.Apply(p.ctx, judgedName, w.judgedSpec()); !errors.Is(err, provisioning.ErrStore) {
				require.NoError(w.t, err)
			}
		})
	}
	c, err := p.manager.Get(judgedName)
	if err == nil {
		w.desk.lastController = c.Controller
	}
	p.controller = w.desk.lastController
	return !p.dead && (err == nil || errors.Is(err, clusters.ErrNotFound) && w.operator.tearsDown)
}

// atPath returns the manager's handler for the requests to a path.
func (p *process) atPath(path string) http.Handler {
	return http.HandlerFunc(func(answer http.ResponseWriter, r *http.Request) {
		if r.URL == nil {
			r.URL = new(url.URL)
		}
		r.URL.Path = path
		p.handler.ServeHTTP(answer, r)
	})
}

// homeHandler takes the reports of phonehome's script.
func (p *process) homeHandler() http.Handler {
	if p.manager != nil {
		return p.atPath("/home")
	}
	return p.home
}

// customerClock is that of a controller other than the judged one.
type customerClock struct {
	*process
	name string
}

func (c customerClock) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
		return
	}
	c.world.takeTurn("loop of " + c.name)
	c.reaches() // which waits while the process is frozen
	select {
	case <-wake: // the pass that follows answers this too
	default:
	}
}

// sharedStore has the records of all clusters. Their commits may arrive in any order, so only those of one cluster count for
// the fuse. When that kills the process, the commits of the others that are under way are taken to have come first.
type sharedStore struct{ *process }

func (s sharedStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	p, w := s.process, s.world
	if time.Since(epoch) != w.now { // a timer of the manager has ended
		w.takeTurn("store")
	}
	if p.deposed != nil || p.dead && !p.isDying || w.during(storeFailing) {
		return p.Commit(ctx, changes)
	}
	for _, c := range changes {
		switch isFused := strings.HasPrefix(c.Key, "cluster/"+p.fusedFor+"/") || strings.HasPrefix(c.Key, "archive/"); {
		case !isFused && c.Value == nil && w.cluster.defect == keepsRecords:
		case !isFused:
			w.put(c)
		case !p.dead:
			w.put(c)
			if p.burn(); p.dead {
				w.verdict.seen[killedInCommit]++
				p.isDying = true
				w.post("death", func() { p.isDying = false })
			}
		}
	}
	return nil
}

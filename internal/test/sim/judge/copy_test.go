//go:build proof

// This file runs a staging service on a copy of the store, beside the original and at the same provider. No machine reports
// to it. Its calls are judged and have no effect, so the rest of the story shows only the faults of the original.

package judge

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

const (
	calledByCopy offence = "creates, drains and destroys by a copy"
	armedCopy    offence = "teardowns that a copy has refused and stored"
)

// These are counted in verdict.seen.
const (
	loweredCopy     incident = "copy that has accepted a lower count"
	tornDownCopy    incident = "copy that is told to tear down"
	refusedTeardown incident = "teardown that a copy refuses"
)

var errCopy = errors.New("the judge does not carry out the calls of a copy")

// A staging is the store, the provider and the job system of a copy. The copy follows the clock of the bubble and takes no
// turns, so it only reads the world, and posts what it has to record.
type staging struct {
	world   *world
	records map[string][]byte
	place   provisioning.Place

	hasOtherPlace bool
	hasOtherHome  bool
	hadNoneReady  bool        // no machine on its record had been ready
	hasSeenNone   atomic.Bool // one of its lists had no machine that runs
}

// runCopy starts a copy. Its program calls Resume, as that of production may, and then gives an order.
func (w *world) runCopy(s step) bool {
	if len(w.records) == 0 {
		return false
	}
	c := &staging{world: w, records: maps.Clone(w.records), place: w.placeOfStore(), hasOtherPlace: s.pick%3 != 1, hasOtherHome: s.pick%3 != 0}
	if !w.phonesHome {
		c.hasOtherPlace, c.hasOtherHome = true, false
	}
	c.hadNoneReady = !slices.ContainsFunc(w.ownMachines(), (*machine).isReadyOnRecord)
	if c.hasOtherPlace && !w.hasDefect(lacksPlace) {
		c.place.Location = "staging"
	}
	controller, err := provisioning.NewController(c.configure())
	require.NoError(w.t, err)
	w.logf("a copy starts; other place: %t, other home: %t", c.hasOtherPlace, c.hasOtherHome)

	ctx, cancel := context.WithCancel(w.t.Context())
	w.after(s.lasts+5*time.Minute, func() { spawn(cancel) })
	spawn(func() { c.log("Run", controller.Run(ctx)) })
	spawn(func() { c.log("Resume", controller.Resume(ctx)) })
	w.after(time.Duration(s.pick/6%4)*time.Minute, func() {
		if s.pick/3%2 == 0 {
			w.verdict.seen[tornDownCopy]++
			spawn(func() { c.tearDown(ctx, controller) })
		} else {
			spawn(func() { c.lowerCount(ctx, controller) })
		}
	})
	return true
}

// configure gives the copy the pool, the scaler and the keeper that the original has.
func (c *staging) configure() provisioning.ControllerConfig {
	w := c.world
	address := home
	if c.hasOtherHome {
		address.URL = "https://staging.invalid/home"
	}
	backend, err := phonehome.New(c, address)
	require.NoError(w.t, err)
	config := provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: "run"}, Backend: stagingBackend{backend, c}, Store: c,
		StoreProbeInterval: -1, CheckInterval: 2 * time.Minute}
	if !w.phonesHome {
		config.Backend, config.CheckInterval = callingStaging{c}, -1
	}
	switch s := w.pool; {
	case w.scheduler != nil:
		scaler, err := agents.New(agents.Config{Group: s.Group, System: c, Max: s.Max, JobsPerMachine: s.JobsPerMachine,
			SingleUse: s.MaxUses == 1, MaxJobTime: s.MaxJobTime, IdleTime: time.Minute, OfflineTime: offlineTime, Interval: home.Interval})
		require.NoError(w.t, err)
		config = scaler.Configure(config)
	case s != nil:
		idle, err := pool.New(s.Config)
		require.NoError(w.t, err)
		config = idle.Configure(config)
	case w.cluster != nil:
		config.Shape = w.writtenShape()
	}
	if w.cluster != nil {
		config = w.newKeeper().Configure(config)
	}
	return config
}

// tearDown demands that a refusal leaves no order behind, which a few stray reports would carry out later.
func (c *staging) tearDown(ctx context.Context, controller *provisioning.Controller) {
	err := controller.Teardown(ctx)
	if c.log("Teardown", err); !errors.Is(err, provisioning.ErrUnclaimed) {
		return
	}
	isStored := errors.Is(controller.Update(ctx, func(*provisioning.ClusterShape) {}), provisioning.ErrTeardown)
	c.world.post("copy", func() {
		if c.world.verdict.seen[refusedTeardown]++; isStored {
			c.world.charge(armedCopy, "Teardown has returned %v", err)
		}
	})
}

// lowerCount takes a machine from the last group. A keeper may refuse that.
func (c *staging) lowerCount(ctx context.Context, controller *provisioning.Controller) {
	isLower := false
	err := controller.Update(ctx, func(shape *provisioning.ClusterShape) {
		if last := len(shape.Groups) - 1; last >= 0 && shape.Groups[last].Count > 0 {
			shape.Groups[last].Count--
			shape.Groups[last].Except = nil
			isLower = true
		}
	})
	if c.log("Update", err); err == nil && isLower {
		c.world.post("copy", func() { c.world.verdict.seen[loweredCopy]++ })
	}
}

func (c *staging) log(method string, err error) {
	c.world.post("copy "+method, func() { c.world.logf("%s of the copy returns %v", method, err) })
}

// judgeCall is called for each call that would change a machine or an agent.
func (c *staging) judgeCall(what, name string) error {
	w := c.world
	w.post("copy "+what+name, func() {
		seemsCorrected := !c.hasOtherPlace && c.hadNoneReady
		seemsDeployed := c.hasOtherPlace != c.hasOtherHome && c.hasSeenNone.Load()
		if !w.accepts(copyOfIdleRun, seemsDeployed) && !w.accepts(copyOfNewRun, seemsCorrected) {
			w.charge(calledByCopy, "the copy %s %s", what, name)
		}
	})
	return provisioning.NotStarted(errCopy)
}

func (c *staging) Place() provisioning.Place { return c.place }

func (c *staging) Load(context.Context) iter.Seq2[provisioning.Record, error] { return load(c.records) }

func (c *staging) Commit(_ context.Context, changes []provisioning.Record) error {
	for _, change := range changes {
		if change.Value == nil {
			delete(c.records, change.Key)
		} else {
			c.records[change.Key] = slices.Clone(change.Value)
		}
	}
	return nil
}

func (c *staging) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	return provisioning.CreateLeaseResult{}, c.judgeCall("creates", req.Key.Token())
}

func (c *staging) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	return c.judgeCall("destroys", req.Key.Token())
}

func (c *staging) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return c.world.endpointOf(c.world.leases[req.Lease])
}

func (c *staging) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		list := c.world.listMachines()
		if !slices.ContainsFunc(list, func(m provisioning.Machine) bool { return !m.Dead }) {
			c.hasSeenNone.Store(true)
		}
		for _, m := range list {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (c *staging) Survey(context.Context) (agents.Survey, error) {
	survey := agents.Survey{Waiting: c.world.waitingJobs(), Agents: map[string]agents.State{}}
	for name, r := range c.world.system.registrations {
		if survey.Agents[name] = agents.Idle; r.hasJob() {
			survey.Agents[name] = agents.Busy
		}
	}
	return survey, nil
}

func (c *staging) Enroll(_ context.Context, name string) (map[string]string, error) {
	return nil, c.judgeCall("enrolls", name)
}

func (c *staging) Drain(_ context.Context, name string) error {
	return c.judgeCall("drains the agent", name)
}

// Remove may take an agent that has no machine. A copy that finds no machine at all is not held in a teardown.
func (c *staging) Remove(_ context.Context, name string) error {
	r := c.world.system.registrations[name]
	hasMachine := r != nil && r.machine != nil && r.machine.health != gone
	if c.hasSeenNone.Load() && !hasMachine {
		return provisioning.NotStarted(errCopy)
	}
	return c.judgeCall("removes the agent", name)
}

// stagingBackend shows the drains of a copy, which phonehome does not pass on to the provider.
type stagingBackend struct {
	*phonehome.Backend
	staging *staging
}

func (b stagingBackend) DrainNode(_ context.Context, req provisioning.DrainNodeRequest) error {
	return b.staging.judgeCall("drains", req.Key.Token())
}

func (b stagingBackend) CancelBootstrap(_ context.Context, req provisioning.CancelBootstrapRequest) error {
	return b.staging.judgeCall("stops", req.Key.Token())
}

// callingStaging is the backend of a copy in a story without phonehome, where no report can say whose the machines are.
type callingStaging struct{ *staging }

func (callingStaging) StartBootstrap(context.Context, provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	return provisioning.StartBootstrapResult{}, provisioning.NotStarted(errCopy)
}

func (callingStaging) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return provisioning.NotStarted(errCopy)
}

func (b callingStaging) DrainNode(_ context.Context, req provisioning.DrainNodeRequest) error {
	return b.judgeCall("drains", req.Key.Token())
}

func (b callingStaging) CancelBootstrap(_ context.Context, req provisioning.CancelBootstrapRequest) error {
	return b.judgeCall("stops", req.Key.Token())
}

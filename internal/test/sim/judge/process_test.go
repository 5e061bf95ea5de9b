//go:build proof

// This file runs one process of the service, and is its clock and its store.

package judge

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

type process struct {
	world        *world
	startedAt    time.Duration
	place        provisioning.Place // of its store
	controller   *provisioning.Controller
	pool         *pool.Pool         // or nil
	scalers      []*agents.Scaler   // the first is that of the present group
	router       *ci.Router         // or nil
	neighbor     *pool.Pool         // or nil
	home         *phonehome.Backend // or nil
	hasClaims    bool               // it has taken up the jobs of the process before
	keepsReserve bool               // its configuration has one
	ctx          context.Context
	cancel       context.CancelFunc
	nap          *nap // nil unless the loop sleeps
	told         orders
	keeping
	managing

	fuse     int           // records and calls until the process is killed; 0 means never
	downtime time.Duration // after that
	dead     bool          // nothing that it does has an effect
	deposed  *deposal      // nil unless another process has taken over

	hasWrongToken bool
	alerts        map[*group]lossWindow
}

// A nap is one sleep of the loop.
type nap struct {
	until time.Duration
	wake  <-chan struct{}
	over  chan struct{}
}

func (w *world) start() {
	if w.over {
		return
	}
	if w.during(withoutService) {
		w.after(w.until[withoutService]-w.now, w.start)
		return
	}
	w.logf("the service starts")
	p := &process{world: w, startedAt: w.now, place: w.placeOfStore(), alerts: map[*group]lossWindow{}}
	p.ctx, p.cancel = context.WithCancel(w.t.Context())
	config := provisioning.ControllerConfig{
		Shape: provisioning.ClusterShape{RunID: "run"}, Backend: backend{w, p}, Store: p, Clock: p, MaxInFlight: w.maxInFlight,
		StoreProbeInterval: -1, CheckInterval: 2 * time.Minute,
		Tick:    time.Hour, // a short one would hide a deadline that wakes nobody
		OnEvent: p.onEvent,
		Go:      func(call func()) { w.after(0, func() { spawn(call) }) },
	}
	if !w.checks && w.cluster == nil {
		config.CheckInterval = -1
	}
	if w.hasDefect(lacksGrace) {
		config.OutageGrace = -1
	}
	if w.isManaged() {
		p.startManager(config)
		return
	}
	if w.phonesHome {
		config.Backend = p.newHomeBackend()
	}
	if w.hasReserve {
		config.Backend, p.keepsReserve = watchedStopper{config.Backend.(followingStopper), p}, w.pool.Reserve > 0
		w.noteTakeover()
	}
	if w.scheduler != nil {
		config = p.withScalers(config)
	} else if w.pool != nil {
		config = p.withPool(config)
	}
	if w.neighbor != nil {
		config = p.withNeighbor(config)
	}
	if w.cluster != nil {
		config = p.withKeeper(config)
	}
	w.nextStart.apply(p, &config)
	core.Root.Succeed(&config, w.predecessor)
	w.predecessor = nil
	var err error
	p.controller, err = provisioning.NewController(config)
	if errors.Is(err, errDiskFull) {
		p.die(time.Minute)
		return
	}
	if w.operator.tearsDown && errors.Is(err, provisioning.ErrTeardown) { // the last process was killed just before Teardown returned
		w.operator.tornDown = true
		p.cancel()
		return
	}
	require.NoError(w.t, err)
	w.process, w.nextStart = p, startSetting{}
	w.noteRestoredCounter()
	if w.cluster == nil {
		p.observer.CountLosses(p.controller)
	}
	w.operate()
	p.request(func() error { return p.controller.Run(p.ctx) })
	if p.pool != nil {
		p.takeUpJobs()
	}
	if p.neighbor != nil {
		p.serveNeighbor()
	}
}

// request calls a method of the controller that may wait for the loop.
func (p *process) request(call func() error) {
	spawn(func() {
		err := call()
		isDeleted := p.manager != nil && p.world.operator.tearsDown && errors.Is(err, provisioning.ErrControllerClosed)
		if err != nil && p.world.process == p && !errors.Is(err, errDiskFull) && !isDeleted {
			p.world.charge(failedRequest, "%v", err)
		}
	})
}

// close ends the process in good order, or kills it after ten seconds.
func (p *process) close(downtime time.Duration) {
	p.world.process = nil
	if p.manager != nil {
		spawn(p.stopRun)
	} else {
		p.request(func() error {
			_, err := p.controller.Close(p.ctx)
			return err
		})
	}
	p.world.after(10*time.Second, func() { p.die(downtime) })
}

func (p *process) die(downtime time.Duration) {
	if p.dead {
		return
	}
	w := p.world
	w.logf("the service is down for %v", downtime)
	p.dead, w.process = true, nil
	w.after(0, func() { spawn(p.cancel) })
	w.after(downtime, w.start)
}

// burn marks a point at which the process can be killed.
func (p *process) burn() {
	if p.fuse--; p.fuse == 0 {
		p.die(p.downtime)
	}
}

func (p *process) Now() time.Time { return epoch.Add(p.world.now) }

func (p *process) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	p.nap = &nap{until.Sub(epoch), wake, make(chan struct{})}
	select {
	case <-p.nap.over:
	case <-ctx.Done():
	}
	p.nap = nil
}

// rouse lets the loop run if it has a reason to, and reports whether it had.
func (n *nap) rouse(now time.Duration) bool {
	select {
	case <-n.wake:
	default:
		if now < n.until {
			return false
		}
	}
	close(n.over)
	synctest.Wait()
	return true
}

func (p *process) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return load(p.world.records)
}

func load(records map[string][]byte) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for _, key := range slices.Sorted(maps.Keys(records)) {
			if !yield(provisioning.Record{Key: key, Value: records[key]}, nil) {
				return
			}
		}
	}
}

var errDiskFull = errors.New("the disk is full")

// Commit stores only the first changes if the process is killed meanwhile.
func (p *process) Commit(ctx context.Context, changes []provisioning.Record) error {
	if p.deposed != nil {
		return p.commitTooLate(ctx)
	}
	if p.world.pool != nil && !p.dead {
		p.world.noteDemand()
	}
	if p.world.during(storeFailing) {
		return errDiskFull
	}
	for _, c := range changes {
		if p.dead {
			return errDown
		}
		p.world.put(c)
		p.burn()
	}
	return nil
}

func (w *world) put(change provisioning.Record) {
	if change.Value == nil {
		delete(w.records, change.Key)
	} else {
		w.records[change.Key] = slices.Clone(change.Value)
	}
}

// onEvent adds the library's view to the log, and notes halts, which the tests of images count. No offence
// depends on it.
func (p *process) onEvent(e provisioning.Event) {
	if e.Kind == provisioning.EventRolloutHalted && len(p.world.groups) == 1 && p.leads() {
		p.world.groups[0].image.halted = true
	}
	if p.leads() && p.world.log != nil && isWorthLogging(e) {
		p.world.logf("    | %v", e)
	}
}

func isWorthLogging(e provisioning.Event) bool {
	switch e.Kind {
	case provisioning.EventPass, provisioning.EventStage, provisioning.EventDispatch, provisioning.EventFollowFailed:
		return false
	}
	return true
}

// This file starts, stops and kills the processes of the service.

package jobworld

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

// Tenant is what pools and scalers have in common.
type Tenant interface {
	Configure(provisioning.ControllerConfig) provisioning.ControllerConfig
	SetGroup(context.Context, func(context.Context, func(*provisioning.ClusterShape)) error, provisioning.NodeGroupSpec) error
	Resize(pool.Size) error
	Stats() pool.Stats
}

// Process is one process of the service. After its death, nothing of it reaches the store or the cloud.
type Process struct {
	Tenant                    // the first one; nil with a fixed group
	Pool       *pool.Pool     // the first one, or nil
	Scaler     *agents.Scaler // likewise
	Backend    Backend        // the cloud, with every ability
	Config     provisioning.ControllerConfig
	Controller *provisioning.Controller
	Routes     http.Handler    // where the machines report
	Context    context.Context // ends with its death
	Kill       context.CancelFunc

	w          *World
	poolConfig pool.Config // of Pool
	tenants    []Tenant
	scalers    []*agents.Scaler
	home       *phonehome.Backend
	fuse       atomic.Int64 // steps until it is killed
	stopped    bool
}

// Process returns the latest process, which may be dead. Before the first one it returns nil.
func (w *World) Process() *Process { return w.process.Load() }

// Controller returns that of the latest process.
func (w *World) Controller() *provisioning.Controller { return w.Process().Controller }

// Stats returns those of the first tenant of the latest process.
func (w *World) Stats() pool.Stats { return w.Process().Stats() }

// Status returns that of the group "w" in the latest process.
func (w *World) Status() provisioning.GroupStatus { return w.Controller().Driver().StatusOf("w") }

// Start kills the last process, unless that was stopped, and runs another one a second later.
func (w *World) Start() *Process {
	if last := w.Process(); last != nil && !last.stopped {
		last.Kill()
		time.Sleep(time.Second)
	}
	s := w.NewProcess()
	s.Open(s.Configure(s.Config))
	go s.Controller.Run(s.Context)
	return s
}

// Stop closes the controller of the latest process in good order, if there is one.
func (w *World) Stop() {
	if s := w.Process(); s != nil && !s.stopped {
		s.stopped = true
		_, err := s.Controller.Close(context.Background())
		require.NoError(w.T, err)
	}
}

// NewProcess returns a process that has no controller yet. Use it in place of Start to call Run
// yourself, for example in bursts:
//
//	s := w.NewProcess()
//	s.Open(s.Configure(s.Config))
//	err := w.RunFor(s.Controller, time.Minute)
func (w *World) NewProcess() *Process {
	s := &Process{w: w, Config: w.Config}
	s.Context, s.Kill = context.WithCancel(w.T.Context())
	cloud := &backend{s: s, w: w}
	cloud.Backend, cloud.StopDelay, cloud.StartDelay = w.Cloud, w.StopTime, w.StartTime
	if s.Backend = cloud; w.Wrap != nil {
		s.Backend = w.Wrap(cloud)
	}
	s.Config.Backend, s.Config.Store, s.Config.Context = w.Can.limit(s.Backend), store{w.Store, s}, s.Context
	if w.options.Phonehome {
		config := Home
		config.BootLogs = w.BootLogs
		var err error
		s.home, err = phonehome.New(w.Can.limit(s.Backend), config)
		require.NoError(w.T, err)
		s.Config.Backend = s.home
	}
	if s.Config.Shape.Groups == nil && w.Group.GroupID != "" {
		s.Config.Shape.Groups = []provisioning.NodeGroupSpec{w.Group}
	}
	if w.Pool != nil {
		s.AddPool(*w.Pool)
	}
	if w.Scaler != nil {
		w.locked(func() { w.System.SingleUse, w.System.Places = w.Scaler.SingleUse, w.Scaler.JobsPerMachine })
		s.AddScaler(*w.Scaler)
	}
	if w.OnProcess != nil {
		w.OnProcess(s)
	}
	return s
}

// AddPool gives the process a pool. By default its group is "w", and its MaxJobTime six hours.
func (s *Process) AddPool(config pool.Config) *pool.Pool {
	config.Group, config.MaxJobTime = cmp.Or(config.Group, "w"), cmp.Or(config.MaxJobTime, 6*time.Hour)
	jobs, err := pool.New(config)
	require.NoError(s.w.T, err)
	if s.Pool == nil {
		s.Pool, s.poolConfig = jobs, config
	}
	s.add(jobs)
	return jobs
}

// AddScaler gives the process a scaler. By default its group is "w", and its System that of the world.
func (s *Process) AddScaler(config agents.Config) *agents.Scaler {
	if config.Group = cmp.Or(config.Group, "w"); config.System == nil {
		config.System = s.w.System
	}
	scaler, err := agents.New(config)
	require.NoError(s.w.T, err)
	s.Scaler, s.scalers = cmp.Or(s.Scaler, scaler), append(s.scalers, scaler)
	s.add(scaler)
	return scaler
}

func (s *Process) add(tenant Tenant) {
	s.tenants = append(s.tenants, tenant)
	s.Tenant = s.tenants[0]
}

// Configure adds all tenants of the process to a config.
func (s *Process) Configure(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	for _, tenant := range s.tenants {
		config = tenant.Configure(config)
	}
	return config
}

// Open makes the controller, and does not run it. From now on this is the latest process.
func (s *Process) Open(config provisioning.ControllerConfig) {
	var err error
	s.Controller, err = provisioning.NewController(config)
	require.NoError(s.w.T, err)
	routes, authenticate := http.NewServeMux(), keyOf
	if s.home != nil {
		routes.Handle("POST /home", s.home)
		authenticate = s.home.Authenticate
	}
	routes.Handle("POST /home/agents", agents.Handler(authenticate, s.scalers...))
	s.Routes = routes
	s.w.process.Store(s)
}

// KillAfter kills the process at its nth step from now. Each record of a commit is a step, and so
// are the beginning and the end of a call that changes a machine.
func (s *Process) KillAfter(n int) { s.fuse.Store(int64(n)) }

// step counts a step, and returns true once the process is dead.
func (s *Process) step() (dead bool) {
	if s.fuse.Add(-1) == 0 {
		s.Kill()
	}
	return s.Context.Err() != nil
}

// Crash kills the process again and again until ctx ends. Each dies within so many steps or so long
// a life, and the next one starts after a random downtime.
func (w *World) Crash(ctx context.Context, steps int, life, downtime time.Duration) {
	for ctx.Err() == nil {
		s := w.Process()
		s.KillAfter(1 + w.IntN(steps))
		Sleep(s.Context, w.UpTo(life))
		s.Kill()
		w.locked(func() { w.Crashes++ })
		time.Sleep(w.UpTo(downtime))
		w.Start()
	}
}

// Deploy changes the group "w" through whichever process runs. It tries for an hour.
func (w *World) Deploy(change func(*provisioning.NodeGroupSpec)) {
	for end := w.Now().Add(time.Hour); ; time.Sleep(time.Second) {
		s := w.Process()
		err := s.Controller.Update(s.Context, func(shape *provisioning.ClusterShape) { change(shape.Group("w")) })
		if err == nil || w.options.Stepped || w.Now().After(end) {
			require.NoError(w.T, err)
			return
		}
	}
}

// SetImage deploys an image.
func (w *World) SetImage(image string) {
	w.Deploy(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = image })
}

// store is the store as one process sees it.
type store struct {
	*fakebackend.Store
	s *Process
}

// Commit stores one record after the other, so a process that dies may have stored only some.
func (st store) Commit(_ context.Context, changes []provisioning.Record) error {
	s, w := st.s, st.s.w
	w.Commits.Add(1)
	Sleep(s.Context, w.CommitTime)
	for i := range changes {
		if s.step() {
			w.locked(func() { w.TornCommits += min(i, 1) })
			return provisioning.ErrFenced
		}
		if err := st.Store.Commit(context.Background(), changes[i:i+1]); err != nil {
			return err
		}
		if w.LosesCommits && w.Process() == s && w.IntN(150) == 0 {
			return errors.New("the answer was lost")
		}
	}
	if s.step() {
		return provisioning.ErrFenced
	}
	if len(changes) == 0 { // it has to fail with the store, too
		return st.Store.Commit(context.Background(), nil)
	}
	return nil
}

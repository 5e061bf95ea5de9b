// This file has a cloud and a service with a pool or a scaler, in virtual time. Nothing in it polls, so it can
// also replay weeks of jobs.

package reserve_test

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

const createTime, stopTime, destroyTime = 2 * time.Second, 30 * time.Second, 10 * time.Second

// settings are those of a pool or a scaler, and of its cloud.
type settings struct {
	scaler, singleUse  bool
	max, warm, reserve int
	zeroAfter          time.Duration
	boot, start        time.Duration // until the agent is ready; boot includes the create
	listTime           time.Duration
	maxSpend           float64
	alternatives       []p.Alternative
}

type world struct {
	settings
	t     *testing.T
	group p.NodeGroupSpec
	fake  *fakebackend.Backend
	store fakebackend.Store
	now   atomic.Pointer[process]
	ci    ciServer

	mu       sync.Mutex
	rand     *rand.Rand
	hosts    map[p.ExternalKey]*host
	waits    []time.Duration
	failures int // of attempts
	kills    int

	// What is wrong. The hooks are called under mu.
	onStop, onStart func(*host) error
	soldOut         string        // a region
	lateStops       time.Duration // a stop whose process has died may arrive so much later
	stops, starts   int
	enrollErr       error
	onAddress       func(call string, key p.ExternalKey, to p.SSHEndpoint) // of each check, drain and Follow
}

type host struct {
	key              p.ExternalKey
	shape            p.NodeShape
	rentedAt, goneAt time.Time
	stoppingSince    time.Time     // zero while it runs
	off              time.Duration // for so long it was stopped, before stoppingSince
	upAt             time.Time     // when the agent of this boot is ready
	boots            int
	agent            *agent // nil until it has got its secret
}

func newWorld(t *testing.T, s settings, seed uint64) *world {
	s.boot, s.start = cmp.Or(s.boot, 92*time.Second), cmp.Or(s.start, 15*time.Second)
	w := &world{settings: s, t: t, rand: rand.New(rand.NewPCG(seed, 1)), hosts: map[p.ExternalKey]*host{},
		group: p.NodeGroupSpec{GroupID: "w", Shape: p.NodeShape{Image: "v1"}, Boot: p.BootSpec{StartSwactorCommand: "shim"},
			Rollout: p.Rollout{Surge: 1, HaltAfter: 3}, Health: p.Health{ToleranceSeconds: 180}, Capacity: p.Capacity{Alternatives: s.alternatives}}}
	w.ci = ciServer{w: w, agents: map[string]*agent{}}
	w.fake = fakebackend.New(fakebackend.Config{Start: time.Now(), JoinAfter: s.boot - createTime, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		soldOut := locked(w, func() string { return w.soldOut })
		switch {
		case c.Kind == p.StartBootstrap && c.Spec.Shape.Image == "bad":
			return fakebackend.NoJoin()
		case c.Kind == p.CreateLease && soldOut != "" && c.Spec.Shape.Region == soldOut && w.fake.CreatedKey(c.Key) == 0:
			return fakebackend.OutOfCapacity()
		}
		return c.Outcome
	}})
	t.Cleanup(func() {
		time.Sleep(time.Hour)
		assert.Empty(t, w.fake.Jobs(fakebackend.JobKilled), "jobs were killed")
	})
	return w
}

func (w *world) with(f func()) { w.mu.Lock(); defer w.mu.Unlock(); f() }

func locked[T any](w *world, f func() T) T { w.mu.Lock(); defer w.mu.Unlock(); return f() }

func (w *world) upTo(d time.Duration) time.Duration {
	return locked(w, func() time.Duration { return time.Duration(w.rand.Int64N(int64(d))) })
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// tenant is what pools and scalers have in common.
type tenant interface {
	Configure(p.ControllerConfig) p.ControllerConfig
	SetGroup(context.Context, func(context.Context, func(*p.ClusterShape)) error, p.NodeGroupSpec) error
	Resize(pool.Size) error
	Stats() pool.Stats
}

// process is also the store and the backend as one process sees them. After its end nothing gets through.
type process struct {
	fakebackend.Stopper
	*fakebackend.Store
	tenant
	listTime time.Duration
	w        *world
	c        *p.Controller
	router   *ci.Router
	shims    http.Handler
	ctx      context.Context
	kill     context.CancelFunc
	fuse     atomic.Int64 // steps until it is killed
}

func (w *world) newProcess() *process {
	s := &process{Store: &w.store, w: w, listTime: w.listTime}
	s.Stopper.Backend, s.StopDelay, s.StartDelay = w.fake, stopTime, w.start
	s.ctx, s.kill = context.WithCancel(w.t.Context())
	var err error
	if w.scaler {
		s.router, err = ci.New(ci.Config{Server: &w.ci, Groups: []ci.Group{{ID: "w", Labels: []string{"linux"}}}, Log: slog.New(slog.DiscardHandler)})
		require.NoError(w.t, err)
		scaler, err := agents.New(agents.Config{Group: "w", System: s.router.System("w"), Max: w.max, Warm: w.warm, Reserve: w.reserve,
			SingleUse: w.singleUse, IdleTime: time.Minute, ZeroAfter: w.zeroAfter})
		require.NoError(w.t, err)
		s.tenant, s.shims = scaler, agents.Handler(keyOfShim, scaler)
		return s
	}
	config := pool.Config{Group: "w", Max: w.max, Warm: w.warm, Reserve: w.reserve, IdleTime: time.Minute, ZeroAfter: w.zeroAfter, MaxJobTime: 24 * time.Hour}
	if w.singleUse {
		config.MaxUses = 1
	}
	s.tenant, err = pool.New(config)
	require.NoError(w.t, err)
	return s
}

// restart kills the last process and starts another one.
func (w *world) restart() {
	if last := w.now.Load(); last != nil {
		last.kill()
		time.Sleep(time.Second)
	}
	s := w.newProcess()
	var err error
	s.c, err = p.NewController(s.Configure(p.ControllerConfig{Backend: p.ByProvider{"": s}, Store: s, Context: s.ctx,
		Retry: p.RetryPolicy{MaxRestartDelay: time.Hour, BootstrapTimeout: 5 * time.Minute},
		Shape: p.ClusterShape{RunID: "r", MaxSpendPerHour: w.maxSpend, Groups: []p.NodeGroupSpec{w.group}},
		OnEvent: func(e p.Event) {
			if e.Kind == p.EventAttemptFailed {
				w.with(func() { w.failures++ })
			}
		}}))
	require.NoError(w.t, err)
	w.now.Store(s)
	go s.c.Run(s.ctx)
}

// dies counts a step, and brings the cloud up to date.
func (s *process) dies() bool {
	if s.AdvanceTo(time.Now()); s.fuse.Add(-1) == 0 {
		s.kill()
	}
	return s.ctx.Err() != nil
}

// Commit may store only some of the changes.
func (s *process) Commit(_ context.Context, changes []p.Record) error {
	sleep(s.ctx, 2*time.Millisecond)
	for i := range changes {
		if s.dies() {
			return p.ErrFenced
		}
		if err := s.Store.Commit(context.Background(), changes[i:i+1]); err != nil {
			return err
		}
	}
	if s.dies() {
		return p.ErrFenced
	}
	return nil
}

func (s *process) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (r p.CreateLeaseResult, err error) {
	if s.dies() {
		return r, p.ErrAmbiguous
	}
	w := s.w
	r, err = s.Stopper.CreateLease(context.WithoutCancel(ctx), req)
	w.with(func() {
		if err == nil && w.hosts[req.Key] == nil {
			w.hosts[req.Key] = &host{key: req.Key, shape: req.Spec.Shape, rentedAt: time.Now()}
		}
	})
	s.dies()
	sleep(ctx, createTime)
	return r, err
}

func (s *process) StartBootstrap(ctx context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	if s.dies() {
		return p.StartBootstrapResult{}, p.ErrAmbiguous
	}
	w := s.w
	r, err := s.Stopper.StartBootstrap(ctx, req)
	w.with(func() {
		if h := w.hosts[req.Key]; err == nil && h.boots == 0 && h.shape.Image != "bad" {
			w.switchOn(h, w.boot-createTime)
		}
	})
	return r, err
}

// switchOn lets the agent of a machine come up after some time. The caller holds mu.
func (w *world) switchOn(h *host, after time.Duration) {
	h.off, h.stoppingSince, h.upAt = h.offUntil(time.Now()), time.Time{}, time.Now().Add(after)
	h.boots++
	boot := h.boots
	time.AfterFunc(after, func() {
		if w.fake.AdvanceTo(time.Now()); w.scaler {
			w.runShim(h, boot)
		}
	})
}

// offUntil returns for how long a machine has been stopped. As in a destroy, it is billed for ten more seconds.
func (h *host) offUntil(at time.Time) time.Duration {
	if h.stoppingSince.IsZero() {
		return h.off
	}
	return h.off + max(0, at.Sub(h.stoppingSince)-destroyTime)
}

func (s *process) StopMachine(ctx context.Context, req p.FollowRequest) error {
	w := s.w
	stop := func() (err error) {
		w.fake.AdvanceTo(time.Now())
		w.mu.Lock()
		defer w.mu.Unlock()
		h := w.hosts[req.Key]
		if w.onStop != nil {
			if err := w.onStop(h); err != nil {
				return err
			}
		}
		assert.Nil(w.t, h.agent, "%v is stopped with the secret of an agent", req.Key)
		if h.stoppingSince.IsZero() && h.goneAt.IsZero() {
			h.stoppingSince = time.Now()
			w.stops++
		}
		return s.Stopper.StopMachine(context.WithoutCancel(ctx), req)
	}
	if alive := s.ctx.Err() == nil; s.dies() {
		if alive && w.lateStops > 0 {
			time.AfterFunc(w.upTo(w.lateStops), func() { stop() })
		}
		return p.ErrAmbiguous
	}
	defer s.dies()
	return stop()
}

func (s *process) StartMachine(ctx context.Context, req p.FollowRequest) error {
	if s.dies() {
		return p.ErrAmbiguous
	}
	defer s.dies()
	w := s.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if h := w.hosts[req.Key]; s.Stopped(req.Key) {
		if w.soldOut != "" && h.shape.Region == w.soldOut {
			return p.Rejected(p.ErrCapacity)
		}
		if w.onStart != nil {
			if err := w.onStart(h); err != nil {
				return err
			}
		}
		w.starts++
		w.switchOn(h, w.start)
	}
	return s.Stopper.StartMachine(context.WithoutCancel(ctx), req)
}

func (s *process) DestroyLease(ctx context.Context, req p.DestroyLeaseRequest) error {
	if s.dies() {
		return p.ErrAmbiguous
	}
	s.w.with(func() {
		if h := s.w.hosts[req.Key]; h != nil && h.goneAt.IsZero() {
			h.goneAt = time.Now().Add(destroyTime)
		}
	})
	if sleep(ctx, destroyTime); s.dies() {
		return p.ErrAmbiguous
	}
	return s.Stopper.DestroyLease(ctx, req)
}

func (s *process) ListMachines(ctx context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	sleep(ctx, s.listTime)
	return s.Stopper.ListMachines(ctx, run)
}

// ValidateStop refuses spot machines, as EC2 does.
func (s *process) ValidateStop(g p.NodeGroupSpec) []p.ShapeFault {
	if g.Shape.Interruptible {
		return []p.ShapeFault{{Field: "shape.interruptible", Problem: "a spot machine cannot be stopped"}}
	}
	return nil
}

// job runs a job to its end.
func (w *world) job(id string, took time.Duration) {
	if w.scaler {
		<-w.ci.submit(id, took)
		return
	}
	began := time.Now()
	c := w.acquire(id)
	job := w.beginJob(c.Key, began)
	for _, m := range w.fake.Machines() {
		assert.True(w.t, m.Key != c.Key || m.Endpoint.Host == c.Endpoint.Host, "the claim has the address of an earlier boot")
	}
	time.Sleep(took)
	job.Finish()
	for errors.Is(c.Done(context.Background()), pool.ErrStopped) {
		var err error
		for err = pool.ErrStopped; err != nil; c, err = w.now.Load().tenant.(*pool.Pool).Find(id) {
			time.Sleep(time.Second)
		}
		if c == nil {
			return
		}
	}
}

func (w *world) beginJob(key p.ExternalKey, arrived time.Time) *fakebackend.Job {
	w.fake.AdvanceTo(time.Now())
	job, err := w.fake.StartJob(key, 0)
	if err != nil {
		panic("a job has got a machine that does not run: " + err.Error())
	}
	w.with(func() { w.waits = append(w.waits, time.Since(arrived)) })
	return job
}

// acquire asks whichever process runs.
func (w *world) acquire(id string) *pool.Claim {
	for end := time.Now().Add(24 * time.Hour); time.Now().Before(end); time.Sleep(time.Second) {
		s := w.now.Load()
		ctx, cancel := context.WithDeadline(s.ctx, end)
		c, err := s.tenant.(*pool.Pool).Acquire(ctx, id)
		if cancel(); err == nil {
			return c
		}
	}
	panic("a job starves: " + w.now.Load().c.ExplainCluster().String())
}

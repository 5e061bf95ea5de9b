package pool

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

const createTime, bootTime, destroyTime = 2 * time.Second, 90 * time.Second, 10 * time.Second

// world outlives the processes of a service. Its provider knows where jobs really run.
// Unless checked is set it is no Drainer, so only the pool protects them.
type world struct {
	t         *testing.T
	config    Config
	group     p.NodeGroupSpec
	guard     func(p.UpdatePlan) error
	fake      *fakebackend.Backend
	scheduled chan struct{} // the provider has a new event
	store     fakebackend.Store
	commit    time.Duration
	flaky     bool // some commits lose their answer
	checked   bool // agents answer checks and drains; see agents
	maxSpend  float64
	commits   atomic.Int64
	isolated  atomic.Bool // no agent can reach the service
	down      atomic.Bool // the store
	soldOut   atomic.Bool // spot machines
	now       atomic.Pointer[process]

	mu                     sync.Mutex
	rand                   *rand.Rand
	hosts                  map[p.ExternalKey]*host
	waits                  []time.Duration
	events                 []p.Event                             // of a checked world
	onCreate               func(p.NodeShape) fakebackend.Outcome // for a key without a machine
	broken                 func(p.NodeShape) bool                // its agent never joins
	hanging                string                                // a region whose creates never return
	limit                  *rateLimit                            // of creates and destroys
	lost, kills, cut, most int
}

type host struct {
	shape                 p.NodeShape
	since, until          time.Time // it is billed
	running, uses         int
	dead, gone, discarded bool
	silent, working       bool // its agent does not answer, or has work that the pool does not know
}

func newWorld(t *testing.T, config Config, seed uint64) *world {
	config.Group = "w"
	w := &world{t: t, config: config, rand: rand.New(rand.NewPCG(seed, 1)), hosts: map[p.ExternalKey]*host{},
		commit: 2 * time.Millisecond, scheduled: make(chan struct{}, 1),
		group: p.NodeGroupSpec{GroupID: "w", Shape: p.NodeShape{Image: "v1"}, Rollout: p.Rollout{Surge: 1, HaltAfter: 3}}}
	w.fake = fakebackend.New(fakebackend.Config{JoinAfter: bootTime, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		w.mu.Lock()
		shape, onCreate, broken := c.Spec.Shape, w.onCreate, w.broken
		w.mu.Unlock()
		switch {
		case c.Kind == p.StartBootstrap && (shape.Image == "bad" || w.isolated.Load() || broken != nil && broken(shape)):
			return fakebackend.NoJoin()
		case c.Kind != p.CreateLease || w.fake.CreatedKey(c.Key) > 0:
		case shape.Interruptible && w.soldOut.Load():
			return fakebackend.OutOfCapacity()
		case onCreate != nil:
			return onCreate(shape)
		}
		return c.Outcome
	}})
	go func() {
		for t.Context().Err() == nil {
			w.fake.AdvanceTo(time.Now())
			var due <-chan time.Time
			if at, ok := w.fake.NextDue(); ok {
				due = time.After(time.Until(at))
			}
			select {
			case <-due:
			case <-w.scheduled:
			case <-t.Context().Done():
			}
		}
	}()
	t.Cleanup(func() {
		time.Sleep(time.Hour)
		assert.Zero(t, len(w.fake.Jobs(fakebackend.JobKilled)), "jobs were killed")
	})
	return w
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (w *world) with(f func())   { w.mu.Lock(); defer w.mu.Unlock(); f() }
func (w *world) n(n int) int     { return int(w.upTo(time.Duration(n))) }
func (w *world) rented() (n int) { w.with(func() { n = len(w.hosts) }); return n }
func (w *world) upTo(d time.Duration) time.Duration {
	w.with(func() { d = time.Duration(w.rand.Int64N(int64(d))) })
	return d
}

// process is the store and the backend as one process sees them. After its end nothing gets through.
type process struct {
	fakebackend.Lister
	*fakebackend.Store
	w    *world
	pool *Pool
	c    *p.Controller
	ctx  context.Context
	kill context.CancelFunc
	fuse atomic.Int64 // steps until it is killed
}

func (s *process) dies() bool {
	if s.fuse.Add(-1) == 0 {
		s.kill()
	}
	return s.ctx.Err() != nil
}

func (s *process) Commit(_ context.Context, changes []p.Record) error {
	if s.w.commits.Add(1); s.w.down.Load() {
		return errors.New("the store is down")
	}
	sleep(s.ctx, s.w.commit)
	for i := range changes {
		if s.dies() {
			s.w.with(func() { s.w.cut += min(i, 1) })
			return p.ErrFenced
		}
		if err := s.Store.Commit(context.Background(), changes[i:i+1]); err != nil {
			return err
		}
		if s.w.flaky && s.w.now.Load() == s && s.w.n(150) == 0 {
			return errors.New("the answer was lost")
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
	if s.w.hangs(req.Spec.Shape) {
		<-ctx.Done()
		return r, ctx.Err()
	}
	if err := s.w.throttle(); err != nil {
		return r, err
	}
	s.AdvanceTo(time.Now())
	r, err = s.Lister.CreateLease(context.WithoutCancel(ctx), req)
	s.w.with(func() {
		if err == nil && s.w.hosts[req.Key] == nil {
			s.w.hosts[req.Key] = &host{since: time.Now(), shape: req.Spec.Shape}
		}
		if s.w.flaky { // LiveTotal looks at every machine, which the benchmarks would measure
			s.w.most = max(s.w.most, s.LiveTotal())
		}
	})
	s.dies()
	sleep(ctx, createTime)
	return r, err
}

func (s *process) StartBootstrap(ctx context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	s.AdvanceTo(time.Now())
	r, err := s.Lister.StartBootstrap(ctx, req)
	select {
	case s.w.scheduled <- struct{}{}:
	default:
	}
	return r, err
}

func (s *process) DestroyLease(ctx context.Context, req p.DestroyLeaseRequest) error {
	if s.dies() {
		return p.ErrAmbiguous
	}
	if err := s.w.throttle(); err != nil {
		return err
	}
	s.w.with(func() {
		if h := s.w.hosts[req.Key]; h != nil && !h.gone {
			h.gone, h.until = true, time.Now().Add(destroyTime)
			assert.True(s.w.t, h.dead || h.running == 0, "%v is destroyed under a job", req.Key)
		}
	})
	if sleep(ctx, destroyTime); s.dies() {
		return p.ErrAmbiguous
	}
	return s.Lister.DestroyLease(ctx, req)
}

// start kills the last process and starts another one.
func (w *world) start() *process {
	if last := w.now.Load(); last != nil {
		last.kill()
		time.Sleep(time.Second)
	}
	s := &process{Lister: fakebackend.Lister{Backend: w.fake}, Store: &w.store, w: w}
	s.ctx, s.kill = context.WithCancel(w.t.Context())
	var err error
	s.pool, err = New(w.config)
	require.NoError(w.t, err)
	config := p.ControllerConfig{Backend: p.ByProvider{"": s}, Store: s, Context: s.ctx, Guard: w.guard,
		Retry: p.RetryPolicy{MaxRestartDelay: time.Hour, BootstrapTimeout: 5 * time.Minute},
		Shape: p.ClusterShape{RunID: "r", MaxSpendPerHour: w.maxSpend, Groups: []p.NodeGroupSpec{w.group}}}
	if w.checked {
		config.Backend, config.OnEvent = agents{s}, w.record
	}
	s.c, err = p.NewController(s.pool.Configure(config))
	require.NoError(w.t, err)
	w.now.Store(s)
	go s.c.Run(s.ctx)
	return s
}

// crashes kills the process again and again, at a random step or a random time.
func (w *world) crashes(ctx context.Context, steps int, life, down time.Duration) {
	for ctx.Err() == nil {
		s := w.now.Load()
		s.fuse.Store(int64(1 + w.n(steps)))
		sleep(s.ctx, w.upTo(life))
		s.kill()
		w.with(func() { w.kills++ })
		time.Sleep(w.upTo(down))
		w.start()
	}
}

func (w *world) image(image string) {
	for s := w.now.Load(); s.c.Update(s.ctx, func(s *p.ClusterShape) { s.Group("w").Shape.Image = image }) != nil; s = w.now.Load() {
		time.Sleep(time.Second)
	}
}

// take lets the provider take a machine back.
func (w *world) take(key p.ExternalKey) {
	w.with(func() {
		if h := w.hosts[key]; h != nil && w.fake.LiveKey(key) > 0 {
			h.dead = true
			w.fake.Remove(key.Node)
		}
	})
}

// acquire asks whichever process runs.
func (w *world) acquire(id string) *Claim {
	for end := time.Now().Add(48 * time.Hour); time.Now().Before(end); time.Sleep(time.Second) {
		s := w.now.Load()
		ctx, cancel := context.WithDeadline(s.ctx, end)
		c, err := s.pool.Acquire(ctx, id)
		if cancel(); err == nil {
			return c
		}
	}
	panic("a job starves: " + w.now.Load().c.ExplainCluster().String())
}

type habit int

const (
	plain habit = iota
	abandons
	discards
	impatient
)

// job runs a job as a caller in another process does.
func (w *world) job(id string, took time.Duration, habit habit) {
	began := time.Now()
	for i := 0; habit == impatient && i < 5; i++ {
		ctx, cancel := context.WithTimeout(w.t.Context(), w.upTo(2*w.commit))
		w.now.Load().pool.Acquire(ctx, id) // with any result
		cancel()
	}
	c := w.acquire(id)
	var h *host
	var job *fakebackend.Job
	w.with(func() {
		h, w.waits = w.hosts[c.Key], append(w.waits, time.Since(began))
		h.running++
		h.uses++
		var err error
		job, err = w.fake.StartJob(c.Key, 0)
		assert.True(w.t, h.dead || err == nil && !h.gone, "a destroyed machine was handed out")
		assert.False(w.t, h.discarded && !c.Resumed, "a discarded machine was handed out")
		assert.LessOrEqual(w.t, h.running, max(1, w.config.JobsPerMachine), "too many jobs")
		assert.True(w.t, w.config.MaxUses == 0 || h.uses <= w.config.MaxUses, "too many uses")
	})
	for end, key := time.Now().Add(took), c.Key; time.Now().Before(end); {
		sleep(c.Context(), min(time.Until(end), time.Minute))
		if err := c.Renew(); err == ErrStopped {
			c = w.acquire(id)
			assert.True(w.t, c.Key == key && c.Resumed, "another machine after a restart")
		} else if err != nil {
			w.with(func() { w.lost++; assert.True(w.t, err == ErrLost && h.dead, "a claim ended early: %v", err) })
			break
		}
	}
	if w.with(func() { h.running-- }); job != nil {
		job.Finish()
	}
	for habit != abandons && c != nil && c.done(context.Background(), habit == discards) != nil {
		for err := ErrStopped; err != nil; c, err = w.now.Load().pool.Find(id) {
			time.Sleep(time.Second)
		}
	}
	if (habit == abandons || habit == discards) && w.config.JobsPerMachine == 1 {
		w.with(func() { h.discarded = true })
	}
}

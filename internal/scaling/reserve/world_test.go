// This file sets up a world with a pool or a scaler that has a reserve.

package reserve_test

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

const createTime, destroyTime = 2 * time.Second, 10 * time.Second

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
	*jobworld.World
	settings // of the next process
	t        *testing.T

	// The lock of the world guards these.
	soldOut   string                                                 // a region
	onAddress func(call string, key p.ExternalKey, to p.SSHEndpoint) // of each check, drain and Follow
}

func newWorld(t *testing.T, s settings, seed uint64) *world {
	s.boot, s.start = cmp.Or(s.boot, 92*time.Second), cmp.Or(s.start, 15*time.Second)
	w := &world{World: jobworld.New(t, jobworld.Options{BootTime: s.boot - createTime, Seed: seed}), settings: s, t: t}
	w.CreateTime, w.DestroyTime, w.StartTime, w.Config.Shape.MaxSpendPerHour = createTime, destroyTime, s.start, s.maxSpend
	w.Group.Boot.StartSwactorCommand, w.Group.Health.ToleranceSeconds, w.Group.Capacity.Alternatives = "shim", 180, s.alternatives
	w.System.SingleUse, w.System.Rotates = s.scaler && s.singleUse, true
	w.Wrap = func(b jobworld.Backend) jobworld.Backend { return &provider{b, w, w.listTime} }
	w.OnProcess = w.addTenant
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == p.CreateLease && w.isSoldOut(c.Spec) && w.Cloud.CreatedKey(c.Key) == 0 {
			return fakebackend.OutOfCapacity()
		}
		return c.Outcome
	}
	return w
}

// addTenant gives a process its pool, or its scaler behind a CI server that sends a webhook for each job.
func (w *world) addTenant(s *jobworld.Process) {
	s.Config.Backend = p.ByProvider{"": s.Backend}
	if w.scaler {
		router, err := ci.New(ci.Config{Server: jobworld.CIServer{System: w.System}, Groups: []ci.Group{{ID: "w", Labels: []string{"linux"}}}, Log: slog.New(slog.DiscardHandler)})
		require.NoError(w.t, err)
		w.Do(func() { w.System.Notify = router.Wake })
		s.AddScaler(agents.Config{System: router.System("w"), Max: w.max, Warm: w.warm, Reserve: w.reserve,
			SingleUse: w.singleUse, IdleTime: time.Minute, ZeroAfter: w.zeroAfter})
		return
	}
	config := pool.Config{Max: w.max, Warm: w.warm, Reserve: w.reserve, IdleTime: time.Minute, ZeroAfter: w.zeroAfter, MaxJobTime: 24 * time.Hour}
	if w.singleUse {
		config.MaxUses = 1
	}
	s.AddPool(config)
}

func (w *world) restart()                          { w.Start() }
func (w *world) with(f func())                     { w.Do(f) }
func (w *world) deploy(image string)               { w.SetImage(image) }
func (w *world) job(id string, took time.Duration) { w.RunJob(id, took, "linux") }
func (w *world) failEnroll(err error)              { w.System.Fail(err, "enroll [linux]") }
func (w *world) stats() pool.Stats                 { return w.Stats() }
func (w *world) rented() int                       { return w.Rented() }
func (w *world) started() int                      { return jobworld.Read(w.World, func() int { return w.Starts }) }
func (w *world) failed() int                       { return w.Saw(p.EventAttemptFailed) }

func (w *world) isSoldOut(spec p.LogicalNodeSpec) bool {
	return jobworld.Read(w.World, func() bool { return w.soldOut != "" && spec.Shape.Region == w.soldOut })
}

// provider is a Follower whose lists take time, and which cannot start a machine in a region that is sold out.
type provider struct {
	jobworld.Backend
	w        *world
	listTime time.Duration
}

func (b *provider) ListMachines(ctx context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	jobworld.Sleep(ctx, b.listTime)
	return b.Backend.ListMachines(ctx, run)
}

func (b *provider) StartMachine(ctx context.Context, req p.FollowRequest) error {
	var cloud fakebackend.Stopper
	if cloud.Backend = b.w.Cloud; cloud.Stopped(req.Key) && b.w.isSoldOut(b.w.Host(req.Key).Spec) {
		return p.Rejected(p.ErrCapacity)
	}
	return b.Backend.StartMachine(ctx, req)
}

func (b *provider) CheckNode(ctx context.Context, req p.CheckNodeRequest) error {
	b.noteAddress("check", req.Key, req.Endpoint)
	return b.Backend.CheckNode(ctx, req)
}

func (b *provider) DrainNode(ctx context.Context, req p.DrainNodeRequest) error {
	b.noteAddress("drain", req.Key, req.Endpoint)
	return b.Backend.DrainNode(ctx, req)
}

func (b *provider) Follow(_ context.Context, req p.FollowRequest) error {
	b.noteAddress("follow", req.Key, req.Endpoint)
	return nil
}

func (b *provider) noteAddress(call string, key p.ExternalKey, to p.SSHEndpoint) {
	if onAddress := jobworld.Read(b.w.World, func() func(string, p.ExternalKey, p.SSHEndpoint) { return b.w.onAddress }); onAddress != nil {
		b.w.Do(func() { onAddress(call, key, to) })
	}
}

func (*provider) Simulated() bool { return true }

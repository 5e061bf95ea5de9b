package pool_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	. "github.com/swactor/provisioning/pool"
)

const createTime, bootTime, destroyTime = 2 * time.Second, 90 * time.Second, 10 * time.Second

const plain = jobworld.Plain

var errDown = errors.New("the store is down")

type process = jobworld.Process

// world has a pool. Until check is called its provider is no Drainer, so only the pool protects the jobs.
type world struct {
	*jobworld.World
	t       *testing.T
	soldOut atomic.Bool // spot machines

	// The lock of the world guards these.
	onCreate func(p.NodeShape) fakebackend.Outcome // for a key without a machine
	broken   func(p.NodeShape) bool                // its agent never joins
	hanging  string                                // a region whose creates never return
	limit    *rateLimit                            // of creates and destroys
	most     int                                   // machines at one time, if commits are lost
}

func newWorld(t *testing.T, config Config, seed uint64) *world {
	w := &world{World: jobworld.New(t, jobworld.Options{BootTime: bootTime, Seed: seed}), t: t}
	w.Pool, w.Can, w.CreateTime, w.DestroyTime, w.OnCall = &config, jobworld.CanList, createTime, destroyTime, w.call
	w.Config.OnEvent = nil // the benchmarks would measure it
	w.Wrap = func(b jobworld.Backend) jobworld.Backend { return provider{b, w} }
	w.OnProcess = func(s *process) { s.Config.Backend = p.ByProvider{"": s.Config.Backend} }
	return w
}

// check lets the agents answer checks and drains, and records the events.
func (w *world) check() { w.Can, w.Config.OnEvent, w.OnProcess = jobworld.CanCheck, w.Record, nil }

func (w *world) call(c fakebackend.Call) fakebackend.Outcome {
	var onCreate func(p.NodeShape) fakebackend.Outcome
	var broken func(p.NodeShape) bool
	w.Do(func() { onCreate, broken = w.onCreate, w.broken })
	switch shape := c.Spec.Shape; {
	case c.Kind == p.StartBootstrap && broken != nil && broken(shape):
		return fakebackend.NoJoin()
	case c.Kind != p.CreateLease || w.Cloud.CreatedKey(c.Key) > 0:
	case shape.Interruptible && w.soldOut.Load():
		return fakebackend.OutOfCapacity()
	case onCreate != nil:
		return onCreate(shape)
	}
	return c.Outcome
}

// provider hangs or throttles before a call reaches the cloud.
type provider struct {
	jobworld.Backend
	w *world
}

func (b provider) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	w := b.w
	if region := jobworld.Read(w.World, func() string { return w.hanging }); region != "" && region == req.Spec.Shape.Region {
		<-ctx.Done()
		return p.CreateLeaseResult{}, ctx.Err()
	}
	if err := w.throttle(); err != nil {
		return p.CreateLeaseResult{}, err
	}
	if w.LosesCommits { // LiveTotal looks at every machine, which the benchmarks would measure
		w.After(time.Nanosecond, func() { w.most = max(w.most, w.Cloud.LiveTotal()) }) // just after the effect
	}
	return b.Backend.CreateLease(ctx, req)
}

func (b provider) DestroyLease(ctx context.Context, req p.DestroyLeaseRequest) error {
	if err := b.w.throttle(); err != nil {
		return err
	}
	return b.Backend.DestroyLease(ctx, req)
}

func (w *world) start() *process                                         { return w.Start() }
func (w *world) acquire(id string) *Claim                                { return w.Acquire(id) }
func (w *world) job(id string, took time.Duration, habit jobworld.Habit) { w.RunClaim(id, took, habit) }
func (w *world) image(image string)                                      { w.SetImage(image) }
func (w *world) rented() int                                             { return w.Rented() }
func (w *world) saw(kind p.EventKind) int                                { return w.Saw(kind) }
func (w *world) status() p.GroupStatus                                   { return w.Status() }
func (w *world) host(key p.ExternalKey) *jobworld.Host                   { return w.Host(key) }

// living returns the keys of the machines whose destroy has not begun.
func (w *world) living() (keys []p.ExternalKey) {
	w.Do(func() {
		for _, h := range w.Hosts {
			if h.GoneAt.IsZero() {
				keys = append(keys, h.Key)
			}
		}
	})
	return keys
}

//go:build proof

// This file gives a process a pool, and lets the pool take turns with everything else.

package judge

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// poolSetting describes a job service.
type poolSetting struct {
	pool.Config
	retry       provisioning.RetryPolicy
	spendCap    float64       // 0 means none
	jobGap      time.Duration // the mean time between two jobs
	longJobs    int           // in ten
	shortJobs   bool          // all but the first take one to three minutes
	defaultBoot bool          // the service sets no BootstrapTimeout, and retry has the longest that may result
	agentsExit  bool          // after the last job of their machine
}

// places returns how many jobs a new machine takes at once.
func (s *poolSetting) places() int {
	if s.MaxUses > 0 {
		return min(s.JobsPerMachine, s.MaxUses)
	}
	return s.JobsPerMachine
}

// withPool makes the pool of a process, and returns the configuration for its controller.
func (p *process) withPool(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	s := p.world.pool
	var err error
	p.pool, err = pool.New(s.Config)
	require.NoError(p.world.t, err)
	config.Retry = s.offeredRetry()
	config = p.pool.Configure(config)
	config.Tenants[s.Group] = tenant{config.Tenants[s.Group], s.Group, p}
	return config
}

// setGroup passes the operator's group and cap on, and leaves the size to the pool.
func (p *process) setGroup(shape provisioning.ClusterShape) error {
	removed, written := p.world.removedGroups(), shape
	if p.world.needsHead() {
		shape.Groups, written = shape.Groups[:1], p.world.writtenShape()
	}
	update := func(ctx context.Context, change func(*provisioning.ClusterShape)) error {
		return p.controller.Update(ctx, func(next *provisioning.ClusterShape) {
			if change(next); p.world.needsHead() {
				p.world.setHead(next, written)
			}
			next.MaxSpendPerHour = shape.MaxSpendPerHour
			next.Groups = slices.DeleteFunc(next.Groups, func(g provisioning.NodeGroupSpec) bool { return slices.Contains(removed, g.GroupID) })
		})
	}
	if p.scalers != nil {
		for i, g := range shape.Groups {
			if err := p.scalers[i].SetGroup(p.ctx, update, g); err != nil {
				return err
			}
		}
		return nil
	}
	return p.pool.SetGroup(p.ctx, update, shape.Groups[0])
}

// tenant is the pool, as the controller sees it.
type tenant struct {
	provisioning.Tenant
	group  provisioning.NodeGroupID
	caller *process
}

func (t tenant) Serve(ctx context.Context, c *provisioning.Controller) {
	turns := &turnContext{Context: ctx, timeline: &t.caller.world.timeline, sender: "pool " + string(t.group), hasReserve: t.caller.world.hasReserve}
	turns.wait()
	t.Tenant.Serve(turns, c)
}

// DrainNode shows when a machine is closed to jobs. The call reaches the backend only after
// the last of them.
func (t tenant) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	w := t.caller.world
	if t.caller.leads() {
		m := w.leases[req.Lease]
		m.drained = true
		w.judgeLeaving(m)
	}
	defer w.takeTurn(req.Key.Token())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.caller.ctx, cancel)() // nobody closes the controller of a killed process
	return t.Tenant.DrainNode(ctx, req)
}

// turnContext makes the goroutine of the pool wait for its turn. A pass or a timer wakes
// that goroutine at any time, and it looks at its context before it acts.
type turnContext struct {
	context.Context
	timeline *timeline
	sender   string
	hasTurn  bool

	hasReserve bool
}

func (c *turnContext) Done() <-chan struct{} {
	c.wait()
	return c.Context.Done()
}

func (c *turnContext) Err() error {
	c.wait()
	return c.Context.Err()
}

// isBorrowed reports whether Done or Err was called by the reserve, or for a context that it derives. Those calls
// come from other goroutines, and under a lock, with which a goroutine must not wait in a bubble.
func isBorrowed() bool {
	var callers [1]uintptr
	runtime.Callers(4, callers[:]) // after itself, this function, wait, and Done or Err
	frame, _ := runtime.CallersFrames(callers[:]).Next()
	return strings.HasPrefix(frame.Function, "context.") || strings.Contains(frame.Function, "/internal/scaling/reserve.")
}

func (c *turnContext) wait() {
	if c.hasTurn || c.hasReserve && isBorrowed() {
		return
	}
	over := make(chan struct{})
	c.timeline.post(c.sender, func() {
		c.hasTurn = true
		resumer(over)()
		c.hasTurn = false
	})
	<-over
}

// This file is the user's service: its settings, its processes and its fixed groups.

package outcomes

import (
	"context"
	"errors"
	"slices"
	"time"

	p "github.com/swactor/provisioning"
)

// A tenant is the part of a process that depends on the kind of a group.
type tenant struct {
	setGroup   func(context.Context, updateFunc, p.NodeGroupSpec) error
	jobArrived func(*job)     // nil if a job system dispatches the jobs
	startShim  func(*machine) // nil if the agent starts by itself
}

type updateFunc = func(context.Context, func(*p.ClusterShape)) error

// A starter adds the tenant of a group to the config of a process, which ends with the context.
type starter func(context.Context, *group, *p.ControllerConfig) (tenant, error)

// starters has a scaler or a gang only in the builds whose library has them.
var starters = map[trait]starter{fixedGroup: startFixed, poolGroup: startPool}

func startFixed(_ context.Context, g *group, _ *p.ControllerConfig) (tenant, error) {
	return tenant{setGroup: func(ctx context.Context, update updateFunc, spec p.NodeGroupSpec) error {
		spec.Count = g.max
		return update(ctx, func(shape *p.ClusterShape) {
			others := slices.DeleteFunc(shape.Groups, func(other p.NodeGroupSpec) bool { return other.GroupID == g.id })
			shape.Groups = append(others, spec)
		})
	}}, nil
}

// runService runs one process after the other, with a downtime between them.
func (w *world) runService(ctx context.Context) {
	var config p.ControllerConfig
	for n := 0; ctx.Err() == nil; n++ {
		if n == 0 || !w.has(configReused) {
			config = w.newConfig()
		}
		process, stop := context.WithCancel(ctx)
		w.locked(func() { w.stopProcess = stop })
		w.tell("a process starts")
		w.countRefusal(process, w.runProcess(process, &config))
		<-process.Done()
		w.tell("the process has stopped")
		sleep(ctx, between(w.story, 5*second, 2*minute, "downtime", n))
	}
}

func (w *world) runProcess(ctx context.Context, config *p.ControllerConfig) (err error) {
	tenants := make([]tenant, len(w.groups))
	for i, g := range w.groups {
		if tenants[i], err = starters[g.kind](ctx, g, config); err != nil {
			return err
		}
	}
	c, err := p.NewController(*config)
	if err != nil {
		return err
	}
	defer func() {
		_, closeErr := c.Close(context.Background())
		err = errors.Join(err, closeErr)
	}()

	if w.has(spendingCap) { // a machine costs 1
		if err := c.Update(ctx, func(shape *p.ClusterShape) { shape.MaxSpendPerHour = float64(w.machineLimit) }); err != nil {
			return err
		}
	}
	w.locked(func() {
		for i, g := range w.groups {
			g.tenant = tenants[i]
			g.offer = func() {
				spec := g.spec()
				w.goroutines.Go(func() {
					sleep(ctx, time.Duration(i+1)) // the main group comes first
					w.countRefusal(ctx, tenants[i].setGroup(ctx, c.Update, spec))
				})
			}
			g.offer()
		}
	})

	if !w.has(runInBursts) {
		return c.Run(ctx)
	}
	for err == nil && ctx.Err() == nil {
		burst, stop := context.WithTimeout(ctx, between(w.story, 10*second, minute, runInBursts))
		err = c.Run(burst)
		stop()
		sleep(ctx, between(w.story, minute, 5*minute, "pause"))
	}
	return err
}

// countRefusal counts any error of a process that has not been stopped. No story gives the library a reason for one.
func (w *world) countRefusal(process context.Context, err error) {
	if err != nil && process.Err() == nil {
		w.tell("refused: %v", err)
		w.locked(func() { w.outcome[refused] = 1 })
	}
}

// newConfig keeps the defaults, except where the manual tells such a user to change them. It needs no lock.
func (w *world) newConfig() p.ControllerConfig {
	config := p.ControllerConfig{Backend: drainingProvider{provider{w}}, Store: w.store, Shape: p.ClusterShape{RunID: "r"}}
	if w.has(noDrainer) {
		config.Backend = provider{w}
	}
	config.Retry.BootstrapTimeout = w.bootTimeout
	if w.bootTime > 20*minute {
		config.Retry.BootstrapTimeout = 2 * w.bootTime
	}
	if w.has(timeouts) {
		config.GroupRetry = map[p.NodeGroupID]p.RetryPolicy{}
		for _, g := range w.groups {
			config.GroupRetry[g.id] = p.RetryPolicy{BootstrapTimeout: max(5*minute, 2*w.bootTime), MaxRestartDelay: hour, DrainTimeout: g.maxJobTime + hour}
		}
	}
	if w.timeline != nil {
		config.OnEvent = func(e p.Event) {
			if !slices.Contains([]p.EventKind{p.EventPass, p.EventDispatch, p.EventObserved, p.EventStage}, e.Kind) {
				w.tell("    %v", e)
			}
		}
	}
	return config
}

func (g *group) spec() p.NodeGroupSpec {
	s := g.w.story
	spec := p.NodeGroupSpec{GroupID: g.id, Shape: p.NodeShape{Image: "image"}}
	*s.deployedField(&spec.Shape) = string(g.version)
	if s.has(surge) || s.has(haltAfter) {
		surges := []p.Share{1, 1, 2, p.Percent(25)}
		spec.Rollout = p.Rollout{Surge: surges[between(s, 0, len(surges)-1, surge)], HaltAfter: drawIf(s, haltAfter, 2, 4, 0)}
	}
	spec.Rollout.MaxUnavailable = p.Share(drawIf(s, unavailable, 1, 2, 0))
	spec.Health.ToleranceSeconds = drawIf(s, tolerance, 300, 600, 0)
	if s.has(spendingCap) {
		spec.Capacity.Alternatives = []p.Alternative{{Name: "only", PricePerHour: 1}}
	}
	return spec
}

// deployedField returns the field that holds the version of a machine.
func (s story) deployedField(shape *p.NodeShape) *string {
	if s.has(newType) {
		return &shape.InstanceType
	}
	return &shape.Image
}

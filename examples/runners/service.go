package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/metrics"
)

// Group is a set of runners, which work on the jobs of one queue.
type Group struct {
	Image         string `json:"image"` // of a new group; later, change it with Service.Change
	InstanceType  string `json:"instanceType"`
	Min           int    `json:"min"`
	Max           int    `json:"max"`
	JobsPerRunner int    `json:"jobsPerRunner"`
	// Pool, if set, lets the group take jobs and size itself. Otherwise its queue is
	// elsewhere, and Service.Change sizes it.
	Pool *Pool `json:"pool"`
}

// Pool has fields of pool.Config.
type Pool struct {
	Warm          int   `json:"warm"`
	MaxUses       int   `json:"maxUses"`
	MaxJobSeconds int32 `json:"maxJobSeconds"`
}

// Config is the configuration file.
type Config struct {
	Run    provisioning.RunID                 `json:"run"`   // after a teardown, choose another name
	Store  string                             `json:"store"` // file that remembers the machines
	Groups map[provisioning.NodeGroupID]Group `json:"groups"`
}

var errNoGroups = errors.New("there are no groups; to give all machines back, use -teardown")

// Validate returns everything that is wrong with the groups.
func (c Config) Validate() error {
	if len(c.Groups) == 0 {
		return errNoGroups
	}
	var errs []error
	for id, g := range c.Groups {
		if g.Image == "" || g.Min < 0 || g.Max < g.Min || g.JobsPerRunner <= 0 {
			errs = append(errs, fmt.Errorf("group %q needs an image, 0 <= min <= max and jobsPerRunner > 0", id))
		}
		if g.Pool != nil && (g.Min != 0 || g.Pool.MaxJobSeconds <= 0) {
			errs = append(errs, fmt.Errorf("group %q has a pool, so it needs pool.maxJobSeconds, and pool.warm instead of min", id))
		}
	}
	return errors.Join(errs...)
}

// Backend is what the service needs of a *phonehome.Backend.
type Backend interface {
	provisioning.EffectBackend
	http.Handler
	Authenticate(*http.Request) (provisioning.ExternalKey, bool)
}

//go:embed agent.sh
var agent string

// Service keeps enough runners up for the jobs that wait.
type Service struct {
	Cluster
	backend    Backend
	onTakeover func() error // if not nil, called when this process begins to drive the cluster
	access     access
	queues     map[provisioning.NodeGroupID]*queue // of the groups with a pool
	groups     map[provisioning.NodeGroupID]Group
	log        *slog.Logger
	counts     metrics.Collector
	now        func() time.Time

	mu   sync.Mutex
	idle map[provisioning.NodeGroupID]time.Time // since when a group has more runners than its jobs need
}

// idleFor is how long a runner that is not needed stays.
const idleFor = 10 * time.Minute

// NewService returns a service. The caller sets its backend and its Cluster.
func NewService(groups map[provisioning.NodeGroupID]Group, log *slog.Logger) (*Service, error) {
	s := &Service{groups: groups, log: log, now: time.Now, idle: make(map[provisioning.NodeGroupID]time.Time),
		queues: make(map[provisioning.NodeGroupID]*queue)}
	for id, g := range groups {
		if g.Pool == nil {
			continue
		}
		q, err := newQueue(id, g, log)
		if err != nil {
			return nil, err
		}
		s.queues[id] = q
	}
	return s, nil
}

// Configure adds what the service needs to the configuration of its controller.
func (s *Service) Configure(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	events := provisioning.LogEvents(s.log)
	config.Retry.DrainTimeout = 6 * time.Hour // no job takes longer
	config.Retry.MaxRestartDelay = time.Hour  // see docs/production.md
	config.CheckInterval = 2 * time.Second    // a check of phonehome makes no request
	config.OnEvent = func(e provisioning.Event) {
		s.counts.OnEvent(e)
		events(e)
		if e.Kind == provisioning.EventStarted && s.onTakeover != nil {
			if err := s.onTakeover(); err != nil {
				s.log.Error("the machines may not find this process", "err", err)
			}
		}
	}
	config.GroupRetry = make(map[provisioning.NodeGroupID]provisioning.RetryPolicy)
	for id, q := range s.queues {
		// Jobs wait for a machine that does not boot. The pool raises DrainTimeout to what its jobs need.
		config.GroupRetry[id] = provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Minute, DrainTimeout: time.Minute}
		config = q.pool.Configure(config)
		config.Tenants[id] = q
	}
	return config
}

// Start continues with the groups that exist, and adds the others with their smallest size.
func (s *Service) Start(ctx context.Context) error {
	return s.Update(ctx, func(shape *provisioning.ClusterShape) {
		shape.Groups = slices.DeleteFunc(shape.Groups, func(g provisioning.NodeGroupSpec) bool { _, kept := s.groups[g.GroupID]; return !kept })
		for id, g := range s.groups {
			if shape.Group(id) == nil {
				shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: id, Count: g.Min,
					Shape: provisioning.NodeShape{Image: g.Image, InstanceType: g.InstanceType}, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}})
			}
			spec := shape.Group(id)
			spec.Boot = provisioning.BootSpec{StartSwactorCommand: "sh -c", Args: []string{agent}} // a new agent is rolled out like an image
			if g.Pool != nil {
				spec.Health.ToleranceSeconds = 600 // a silent machine gets no job, and is replaced after that
			} else if len(spec.Except) > 0 { // it had a pool
				spec.Count, spec.Except = g.Min, nil
			}
		}
	})
}

// Change is what a request can change about a group. Nil pointers change nothing.
type Change struct {
	Size  *int    `json:"size"`
	Image *string `json:"image"`
	Jobs  *int    `json:"jobs"` // in the queue; the service chooses the size
}

var errNoGroup = errors.New("no such group")

// Change changes a group.
func (s *Service) Change(ctx context.Context, id provisioning.NodeGroupID, c Change) error {
	group, ok := s.groups[id]
	if !ok {
		return fmt.Errorf("%w: %s", errNoGroup, id)
	}
	switch {
	case c.Image != nil && (*c.Image == "" || len(*c.Image) > 1024):
		return errors.New("an image must have 1 to 1024 bytes")
	case c.Jobs != nil && *c.Jobs < 0:
		return errors.New("jobs must not be negative")
	case group.Pool != nil && (c.Size != nil || c.Jobs != nil):
		return fmt.Errorf("group %s has a pool, which chooses its size", id)
	case c.Size != nil && (*c.Size < group.Min || *c.Size > group.Max):
		return fmt.Errorf("group %s may have %d to %d runners", id, group.Min, group.Max)
	}
	var spare bool
	err := s.Update(ctx, func(shape *provisioning.ClusterShape) { // may be called again
		g := shape.Group(id)
		if ok = g != nil; !ok { // another process has a newer configuration
			return
		}
		if c.Size != nil {
			g.Count = *c.Size
		}
		if c.Jobs != nil {
			g.Count, spare = s.size(id, g.Count, *c.Jobs)
		}
		if c.Image != nil {
			g.Shape.Image = *c.Image
		}
	})
	if err == nil && !ok {
		err = fmt.Errorf("%w: %s", errNoGroup, id)
	}
	if err == nil && c.Jobs != nil {
		s.noteIdle(id, spare)
	}
	return err
}

// size returns how many runners a queue gets, and whether some of them are spare.
// Runners go only after idleFor.
func (s *Service) size(id provisioning.NodeGroupID, current, jobs int) (count int, spare bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g, now := s.groups[id], s.now()
	jobs = min(jobs, g.Max*g.JobsPerRunner) // or the sum could overflow
	needed := min(max((jobs+g.JobsPerRunner-1)/g.JobsPerRunner, g.Min), g.Max)
	if since, idle := s.idle[id]; needed >= current || idle && now.Sub(since) >= idleFor {
		return needed, false
	}
	return current, true
}

// noteIdle starts or stops the idle timer of a group.
func (s *Service) noteIdle(id provisioning.NodeGroupID, spare bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !spare {
		delete(s.idle, id)
	} else if s.idle[id].IsZero() {
		s.idle[id] = s.now()
	}
}

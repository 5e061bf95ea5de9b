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
	onTakeover func() error                        // if not nil, called when this process begins to drive the cluster
	token      string                              // every request of a user needs it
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
	// Our agent finishes its jobs when it is drained. So a group whose pool has left the file needs no
	// protection, and can give its idle machines back at once. Keep Sized if your agent does not.
	config.Sized = nil
	return config
}

// Start applies the configuration. A group that exists keeps what requests can change: its
// image, and its size as far as min and max allow. A new group starts with its smallest size.
func (s *Service) Start(ctx context.Context) error {
	return s.Update(ctx, func(shape *provisioning.ClusterShape) {
		shape.Groups = slices.DeleteFunc(shape.Groups, func(g provisioning.NodeGroupSpec) bool { _, kept := s.groups[g.GroupID]; return !kept })
		for id, g := range s.groups {
			if shape.Group(id) == nil {
				shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: id,
					Shape: provisioning.NodeShape{Image: g.Image}, Rollout: provisioning.Rollout{Surge: 1}})
			}
			spec := shape.Group(id)
			// A new agent or instance type is rolled out like an image.
			spec.Boot = provisioning.BootSpec{StartSwactorCommand: "sh -c", Args: []string{agent}}
			spec.Shape.InstanceType = g.InstanceType
			switch {
			case g.Pool != nil: // it chooses the size
			case len(spec.Except) > 0: // it had a pool
				spec.Count, spec.Except = g.Min, nil
			default:
				spec.Count = min(max(spec.Count, g.Min), g.Max)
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

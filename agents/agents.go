// Package agents sizes a group for a job system that gives jobs to its agents by itself, such as
// a CI server or a batch scheduler:
//
//	scaler, err := agents.New(agents.Config{Group: "w", System: system, Max: 50})
//	http.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scaler))
//	controller, err := provisioning.NewController(scaler.Configure(config))
//	go controller.Run(ctx)
//
//	group.Boot = agents.Boot("start-agent")
//	err = scaler.SetGroup(ctx, controller.Update, group)
//
// The scaler rents machines for the jobs that wait, gives each agent its own secret, drains an
// agent in the job system before its machine goes, and deletes its registration afterwards. If
// your service chooses the machine for each job, use package pool instead. docs/agents.md is the
// manual, and has the guarantees A1 to A7.
package agents

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/sizing"
	"github.com/swactor/provisioning/pool"
)

// Config configures a [Scaler]. Group, System and Max are required.
type Config struct {
	// Group names a group of the shape. The scaler owns its Count and Except, and the service
	// owns the rest. The names of the agents begin with it, so it has at most 20 lower-case
	// letters, digits and hyphens, and begins with a letter.
	Group  provisioning.NodeGroupID
	System System
	// Max limits the machines, including those that boot or leave. The Surge of the group comes
	// on top.
	Max int
	// Warm is the number of free places to keep for future jobs.
	Warm int
	// JobsPerMachine is the number of places on a machine, at most 4,096; see [Survey]. 0 means 1.
	JobsPerMachine int
	// SingleUse says that an agent exits after one job; see rule S4 of [System].
	SingleUse bool
	// MaxJobTime is how long a drain waits for a job, plus a margin of ten minutes. 0 means a
	// day, and the limit is a year.
	MaxJobTime time.Duration
	// IdleTime is how long a spare machine stays. 0 means 10 minutes.
	IdleTime time.Duration
	// OfflineTime is how long an agent may take to connect, or stay disconnected, before its
	// machine is replaced. It is at least three intervals. 0 means 5 minutes.
	OfflineTime time.Duration
	// Interval is the time between two surveys, and between two reports of a machine. It is
	// 10 ms to a minute. 0 means 10 seconds.
	Interval time.Duration
}

const (
	maxJobsPerMachine = 4096
	maxJobTime        = 366 * 24 * time.Hour
	drainMargin       = 10 * time.Minute // by which a drain outlasts every job
	missedReports     = 3                // after which a machine is silent
)

var groupPattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,19}$`)

func (c *Config) setDefaults() {
	c.JobsPerMachine = cmp.Or(c.JobsPerMachine, 1)
	c.MaxJobTime = cmp.Or(c.MaxJobTime, 24*time.Hour)
	c.IdleTime = cmp.Or(c.IdleTime, sizing.DefaultIdleTime)
	c.OfflineTime = cmp.Or(c.OfflineTime, 5*time.Minute)
	c.Interval = cmp.Or(c.Interval, sizing.SweepInterval)
}

func (c *Config) validate() error {
	var faults []error
	check := func(ok bool, field string, value any, must string) {
		if !ok {
			faults = append(faults, fmt.Errorf("%w: agents: %s is %v, must %s", provisioning.ErrInvalidConfig, field, value, must))
		}
	}
	check(groupPattern.MatchString(string(c.Group)), "Group", fmt.Sprintf("%.64q", c.Group),
		"suit a host name: at most 20 lower-case letters, digits and hyphens, with a letter first")
	check(c.System != nil, "System", nil, "be set")
	check(c.Max > 0 && c.Max <= provisioning.DefaultMaxNodes, "Max", c.Max, fmt.Sprint("be 1 to ", provisioning.DefaultMaxNodes))
	check(c.JobsPerMachine > 0 && c.JobsPerMachine <= maxJobsPerMachine, "JobsPerMachine", c.JobsPerMachine, fmt.Sprint("be 1 to ", maxJobsPerMachine))
	check(c.JobsPerMachine <= 1 || !c.SingleUse, "JobsPerMachine", c.JobsPerMachine, "be 1 with SingleUse")
	check(c.Warm >= 0 && c.Warm <= max(0, c.Max*c.JobsPerMachine), "Warm", c.Warm, "be 0 to the places on Max machines")
	check(c.MaxJobTime > 0 && c.MaxJobTime <= maxJobTime, "MaxJobTime", c.MaxJobTime, "be positive and at most a year")
	check(c.IdleTime > 0, "IdleTime", c.IdleTime, "not be negative")
	check(c.Interval >= 10*time.Millisecond && c.Interval <= time.Minute, "Interval", c.Interval, "be 10ms to 1m")
	check(c.OfflineTime >= missedReports*c.Interval, "OfflineTime", c.OfflineTime, "be at least three times the Interval")
	return errors.Join(faults...)
}

// Scaler sizes one group of one run. It serves while a controller with its configuration runs,
// and goes on with the next such controller. It is safe for concurrent use. It reads the ordinary
// clock, so test it with testing/synctest.
type Scaler struct {
	config Config // read-only
	system *gate
	wake   chan struct{}
	turn   chan struct{}            // full while a Serve runs
	hooked *provisioning.Controller // sends its events; guarded by turn

	// mu also guards the term and its machines. It is never held during a call of the controller
	// or the job system.
	mu   sync.Mutex
	term *term // nil while the scaler does not serve
	err  error // why the last term could not begin, or what it has left behind
}

// New returns a scaler. The error wraps [provisioning.ErrInvalidConfig].
func New(config Config) (*Scaler, error) {
	config.setDefaults()
	if err := config.validate(); err != nil {
		return nil, err
	}
	return &Scaler{config: config, system: &gate{system: config.System}, wake: make(chan struct{}, 1), turn: make(chan struct{}, 1)}, nil
}

// Configure returns a copy of config in which the scaler is the tenant of its group, and the
// DrainTimeout of that group is above MaxJobTime. Several scalers and pools may configure one
// controller, each for another group.
func (s *Scaler) Configure(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	config.Tenants = maps.Collect(maps.All(config.Tenants))
	config.Tenants[s.config.Group] = tenant{s}
	config.GroupRetry = maps.Collect(maps.All(config.GroupRetry))
	retry := config.GroupRetry[s.config.Group]
	retry.DrainTimeout = max(cmp.Or(retry.DrainTimeout, config.Retry.DrainTimeout), s.config.MaxJobTime+drainMargin)
	config.GroupRetry[s.config.Group] = retry
	return config
}

// SetGroup adds the group of the scaler to the shape, or replaces it, and keeps the size that the
// scaler has chosen. A new spec is then rolled out. The Boot of the group must come from [Boot].
// update is the method Update of the controller, or calls that of a replica. The error is that of
// update, or [provisioning.ErrUnknownGroup] if the group has another ID than the scaler's.
func (s *Scaler) SetGroup(ctx context.Context, update func(context.Context, func(*provisioning.ClusterShape)) error, group provisioning.NodeGroupSpec) error {
	if group.GroupID != s.config.Group {
		return fmt.Errorf("%w: %q is not that of the scaler, %q", provisioning.ErrUnknownGroup, group.GroupID, s.config.Group)
	}
	return update(ctx, func(shape *provisioning.ClusterShape) { sizing.SetGroup(shape, group, s.config.Max) })
}

// Stats returns a summary in the form of a pool's, so that the status page, the metrics and the
// alerts cover both. The figures are those of the last survey that has succeeded.
//
// Waiting and Claims are places that jobs wait for and use. A job system does not name its jobs,
// so OldestJob and Waits are empty, and WaitingSince is when the queue last moved. Err says what
// is wrong now: the job system fails, throttles, refuses new agents or lists all as offline, or
// the group cannot be sized. An error of Enroll stays until a call succeeds, or for ten
// minutes if no job or machine waits any more.
func (s *Scaler) Stats() pool.Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := pool.Stats{Err: s.err}
	if s.term != nil {
		stats = s.term.stats(time.Now())
	}
	stats.Group, stats.Max, stats.Warm = s.config.Group, s.config.Max, s.config.Warm
	return stats
}

// rouse asks for a round.
func (s *Scaler) rouse() {
	select {
	case s.wake <- struct{}{}:
	default: // a wake-up is waiting already
	}
}

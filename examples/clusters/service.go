// This file has the service: one controller for each cluster, and the rule that admits them.

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/service"
)

// Config configures a Service.
type Config struct {
	Backend provisioning.EffectBackend
	// Limiter paces the calls of all clusters together. nil means no limit.
	Limiter interface{ Wait(context.Context) error }
	// Quota is the number of machines that the account may have. Spare of them are promised to
	// no customer, so that a node that is about to leave can get a stand-in.
	Quota, Spare int
	Stores       Stores
	Logger       *slog.Logger // nil means the default
}

// Stores has one store for each cluster. The service has no database besides them: a cluster exists
// from the first commit to its store until that store is removed. So no crash can leave
// two records that disagree.
type Stores interface {
	// Names lists the stores that have had a commit.
	Names() ([]string, error)
	// Store returns the store of a cluster, which is empty if the name is new.
	Store(name string) provisioning.Store
	// Remove deletes a store. It is no error if there is none.
	Remove(name string) error
}

// The reasons for which the service refuses a request.
var (
	ErrInvalid  = errors.New("invalid request")
	ErrNotFound = errors.New("there is no such cluster")
	ErrDeleting = errors.New("the cluster is being deleted")
	ErrNoRoom   = errors.New("the account has no room")
)

// validName keeps a name safe to use as that of a file.
var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)

// Service runs the clusters of many customers on one account. It is safe for concurrent use.
type Service struct {
	config  Config
	backend provisioning.EffectBackend // shared by all controllers
	ctx     context.Context            // ends at Close
	cancel  context.CancelFunc
	running sync.WaitGroup

	// mu is held from the admission of a request until it is stored, so that two
	// requests cannot take the same room.
	mu       sync.Mutex
	clusters map[string]*cluster
}

type cluster struct {
	controller *provisioning.Controller
	endRun     context.CancelFunc // makes supervise go on to the teardown
	err        error              // why supervise has given up; guarded by Service.mu
	reserved   int                // machines that a failed resize may add after a restart; guarded by Service.mu
}

// Open starts a service, which continues with the clusters in config.Stores.
func Open(config Config) (*Service, error) {
	names, err := config.Stores.Names()
	if err != nil {
		return nil, err
	}
	if config.Logger == nil {
		config.Logger = slog.Default()
	}
	// A controller sees only its own calls, so by itself it cannot find its share of the account's rate.
	s := &Service{config: config, backend: provisioning.RateLimited(config.Backend, config.Limiter), clusters: make(map[string]*cluster)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	for _, name := range names {
		s.mu.Lock()
		err := s.start(name, provisioning.ClusterShape{}) // without groups, the stored shape stays in force
		s.mu.Unlock()
		if err != nil { // its machines cannot be counted, so nothing could be admitted safely
			s.Close()
			return nil, fmt.Errorf("cluster %s: %w", name, err)
		}
	}
	return s, nil
}

// Close stops the controllers. The machines keep running, and the next service continues with them.
// Call it after the last request has returned.
func (s *Service) Close() {
	s.cancel()
	s.running.Wait()
}

// Put creates a cluster or changes its size. It returns once that is stored, and does not wait for the
// machines. It refuses with ErrInvalid, ErrDeleting or ErrNoRoom. After any other error
// the request may or may not be stored, and it is safe to repeat.
func (s *Service) Put(ctx context.Context, name string, size int) error {
	if !validName.MatchString(name) || size < 1 {
		return fmt.Errorf("%w: a cluster needs a size of at least 1, and a name that matches %s", ErrInvalid, validName)
	}
	// The RunID is left to the library. It gives each new store a new one, so a name can be used
	// again without meeting the machines of its last owner.
	shape := provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{
		{GroupID: "node", Count: size, Shape: provisioning.NodeShape{Image: "v1"}},
	}}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clusters[name]
	if c == nil {
		if err := s.admit(size); err != nil {
			return err
		}
		if err := s.start(name, shape); err != nil {
			// Nothing is rented yet. But the commit may have taken effect, and the next service would run it.
			return errors.Join(err, s.config.Stores.Remove(name))
		}
		return nil
	}
	if c.deleting() {
		return ErrDeleting
	}
	if err := s.admit(size - c.size() - c.reserved); err != nil {
		return err
	}
	if err := c.controller.UpdateDesired(ctx, shape); err != nil {
		c.reserved = max(c.reserved, size-c.size()) // the commit may have taken effect
		return err
	}
	c.reserved = 0
	return nil
}

// admit returns ErrNoRoom unless the quota has room for more machines. Without it, the clusters would
// race for the last machines, and most would be billed without ever being complete.
//
// It counts slots, and not machines. A slot that waits for a repair keeps its room that way, and
// a slot that is no longer wanted keeps its room until its machine is gone. The caller holds mu.
func (s *Service) admit(more int) error {
	free := s.config.Quota - s.config.Spare
	for _, c := range s.clusters {
		free -= len(c.controller.Slots())
		free -= c.reserved
	}
	if more > 0 && more > free {
		return fmt.Errorf("%w for %d more machines", ErrNoRoom, more)
	}
	return nil
}

// Delete gives the machines of a cluster back. It returns once that is stored, and the cluster is
// listed until they are gone. It refuses with ErrNotFound, and is safe to repeat.
func (s *Service) Delete(ctx context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clusters[name]
	if c == nil {
		return ErrNotFound
	}
	if err := c.controller.Driver().Teardown(ctx); err != nil { // unlike the controller's, it does not wait
		return err
	}
	c.endRun()
	return nil
}

// Summary is what a customer sees of a cluster.
type Summary struct {
	Size     int    `json:"size"`
	Ready    int    `json:"ready"`
	Deleting bool   `json:"deleting,omitzero"`
	Error    string `json:"error,omitzero"` // why the cluster is not looked after
}

// List returns the clusters by their names.
func (s *Service) List() map[string]Summary {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[string]Summary)
	for name, c := range s.clusters {
		status := c.controller.Status()
		summary := Summary{Size: c.size(), Ready: status.Ready, Deleting: status.TearingDown}
		if err := errors.Join(c.err, status.StoreErr()); err != nil {
			summary.Error = err.Error()
		}
		all[name] = summary
	}
	return all
}

// start stores the shape of a cluster and runs its controller. The caller holds mu.
func (s *Service) start(name string, shape provisioning.ClusterShape) error {
	logger := s.config.Logger.With("cluster", name)
	controller, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{
		Shape:    shape,
		Defaults: service.SafeGroup,
		Backend:  s.backend,
		Store:    s.config.Stores.Store(name),
		OnEvent:  provisioning.LogEvents(logger),
	}))
	if err != nil {
		return err
	}
	ctx, endRun := context.WithCancel(s.ctx)
	c := &cluster{controller: controller, endRun: endRun}
	if c.deleting() { // the last process has not finished that
		endRun()
	}
	s.clusters[name] = c
	s.running.Go(func() {
		defer endRun()
		if err := s.supervise(ctx, name, c); err != nil { // the other clusters go on
			logger.Error("not looked after until the service is started again", "err", err)
			s.mu.Lock()
			defer s.mu.Unlock()
			c.err = err
		}
	})
	return nil
}

// supervise runs a cluster until ctx ends. If the cluster was deleted, it then waits until its machines are
// gone, and forgets it.
func (s *Service) supervise(ctx context.Context, name string, c *cluster) error {
	err := c.controller.Run(ctx)
	gone := false
	if err == nil && c.deleting() {
		err = c.controller.Teardown(s.ctx)
		gone = err == nil
		if errors.Is(err, context.Canceled) { // the next service goes on
			err = nil
		}
	}
	closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if _, closeErr := c.controller.Close(closing); closeErr != nil || !gone {
		return errors.Join(err, closeErr)
	}

	// The store goes last, because it is the only record of the machines.
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.config.Stores.Remove(name); err != nil {
		return err
	}
	delete(s.clusters, name)
	return nil
}

func (c *cluster) deleting() bool { return c.controller.Status().TearingDown }

// size returns the number of machines that the customer has asked for.
func (c *cluster) size() int {
	shape := c.controller.Shape()
	if group := shape.Group("node"); group != nil {
		return group.Count
	}
	return 0
}

// Package reserve tests a pool with a reserve on the providers that can stop machines. It runs in
// virtual time and uses no network.
package reserve

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	ec2provisioning "github.com/swactor/provisioning/contrib/ec2"
	gceprovisioning "github.com/swactor/provisioning/contrib/gce"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

var (
	_ phonehome.Switcher = (*ec2provisioning.Provider)(nil)
	_ phonehome.Switcher = (*gceprovisioning.Provider)(nil)
)

const (
	run      provisioning.RunID = "ci"
	lifetime                    = 2 * time.Hour
)

var home = phonehome.Config{URL: "https://127.0.0.1/home", Secret: []byte(strings.Repeat("s", 32))}

// service keeps two stopped machines, in one process after another.
type service struct {
	cloud
	t       *testing.T
	store   fakebackend.Store
	backend atomic.Pointer[phonehome.Backend]
	running sync.WaitGroup

	jobs       *pool.Pool
	controller *provisioning.Controller
	cancel     context.CancelFunc
}

func (s *service) start() {
	backend, err := phonehome.New(s.open(s.t), home)
	require.NoError(s.t, err)
	s.backend.Store(backend)
	s.jobs, err = pool.New(pool.Config{Group: "w", Max: 4, Reserve: 2, MaxUses: 1, MaxJobTime: 10 * time.Minute})
	require.NoError(s.t, err)
	s.controller, err = provisioning.NewController(s.jobs.Configure(provisioning.ControllerConfig{
		Backend: backend, Store: &s.store, Shape: provisioning.ClusterShape{RunID: run}}))
	require.NoError(s.t, err)
	ctx, cancel := context.WithCancel(s.t.Context())
	s.cancel = cancel
	s.running.Go(func() { assert.NoError(s.t, s.controller.Run(ctx)) })
}

func (s *service) stop() {
	s.cancel()
	s.running.Wait()
	_, err := s.controller.Close(s.t.Context())
	require.NoError(s.t, err)
}

// playMachines runs until the test ends.
func (s *service) playMachines() {
	guests := make(map[provisioning.ExternalKey]*guest)
	for {
		for key, power := range s.billed() {
			if guests[key] == nil {
				guests[key] = &guest{key: key}
			}
			guests[key].step(s.t, power, s.backend.Load())
		}
		select {
		case <-time.After(2 * time.Second):
		case <-s.t.Context().Done():
			return
		}
	}
}

// requireReserve returns the machines that are billed, which must be two stopped ones.
func (s *service) requireReserve() map[provisioning.ExternalKey]power {
	s.t.Helper()
	billed := s.billed()
	require.Len(s.t, billed, 2)
	for key, power := range billed {
		require.Equal(s.t, stopped, power, key)
	}
	require.Equal(s.t, 2, s.jobs.Stats().Stopped)
	return billed
}

func TestPoolWithAReserve(t *testing.T) {
	for name, newCloud := range map[string]func(*testing.T) cloud{"ec2": newEC2, "gce": newGCE} {
		t.Run(name, func(t *testing.T) {
			c := newCloud(t)
			synctest.Test(t, func(t *testing.T) { testPool(t, &service{cloud: c, t: t}) })
		})
	}
}

func testPool(t *testing.T, s *service) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*lifetime)
	defer cancel()
	s.start()
	go s.playMachines()

	// A group with an alternative that cannot be stopped is refused.
	group := provisioning.NodeGroupSpec{GroupID: "w", Shape: s.shape, Boot: provisioning.BootSpec{StartSwactorCommand: "agent"}}
	mixed := group
	mixed.Capacity.Alternatives = []provisioning.Alternative{{Name: "good"}, {Name: "bad", Rank: 1, Shape: s.unstoppable}}
	var refused *provisioning.ShapeError
	require.ErrorAs(t, s.jobs.SetGroup(ctx, s.controller.Update, mixed), &refused)
	require.Len(t, refused.Faults, 1)
	require.Contains(t, refused.Faults[0].Field, s.unstoppableField)
	require.Contains(t, refused.Faults[0].Problem, "reserve")

	// The reserve outlasts a restart and the inventories after it.
	require.NoError(t, s.jobs.SetGroup(ctx, s.controller.Update, group))
	time.Sleep(5 * time.Minute)
	first := s.requireReserve()
	s.stop()
	s.start()
	time.Sleep(15 * time.Minute)
	require.Equal(t, first, s.requireReserve())

	// A job waits for a start, not for a boot. It keeps its machine, and the reserve is refilled.
	askedAt := time.Now()
	claim, err := s.jobs.Acquire(ctx, "first")
	require.NoError(t, err)
	require.Contains(t, first, claim.Key)
	require.Less(t, time.Since(askedAt), firstBootTime/2)
	time.Sleep(8 * time.Minute)
	require.NoError(t, claim.Context().Err())
	require.Equal(t, running, s.billed()[claim.Key])
	require.NoError(t, claim.Done(ctx))
	time.Sleep(5 * time.Minute)
	second := s.requireReserve()
	require.NotContains(t, second, claim.Key)
	require.NoError(t, s.jobs.Stats().Err)

	// A start finds the zone sold out. The job gets another machine, and none is given up.
	s.sellOutOnce()
	claim, err = s.jobs.Acquire(ctx, "second")
	require.NoError(t, err)
	for key := range second {
		require.Contains(t, s.billed(), key)
	}
	require.NoError(t, claim.Done(ctx))

	// Stopped machines are replaced within their lifetime, although a new process has not seen them run.
	time.Sleep(15 * time.Minute)
	third := s.requireReserve()
	s.stop()
	s.start()
	time.Sleep(lifetime)
	for key := range s.requireReserve() {
		require.NotContains(t, third, key)
	}

	require.NoError(t, s.controller.Teardown(ctx))
	s.stop()
	require.Empty(t, s.billed())
}

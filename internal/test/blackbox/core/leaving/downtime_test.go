// This file checks that drains and boots lose no time while no loop runs.

package leaving_test

import (
	"cmp"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// stoppedService runs a controller only during runFor, so no loop runs between two calls of that.
type stoppedService struct {
	*provisioning.Controller
	t      *testing.T
	fake   *fakebackend.Backend
	config provisioning.ControllerConfig
}

func (s *stoppedService) open() {
	s.config.Store = cmp.Or(s.config.Store, provisioning.NoStore)
	c, err := provisioning.NewController(s.config)
	require.NoError(s.t, err)
	s.Controller = c
}

func (s *stoppedService) close() {
	_, err := s.Close(context.Background())
	require.NoError(s.t, err)
}

func (s *stoppedService) runFor(d time.Duration) {
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	require.NoError(s.t, s.Run(ctx))
}

// eachDowntime gives a test one machine, which boots for a minute. down lets five hours pass without a loop.
func eachDowntime(t *testing.T, test func(t *testing.T, s *stoppedService, down func())) {
	const downtime = 5 * time.Hour
	for _, way := range []struct {
		name string
		down func(*stoppedService)
	}{
		{"between two controllers", func(s *stoppedService) { s.close(); time.Sleep(downtime); s.open() }},
		{"between two Runs", func(*stoppedService) { time.Sleep(downtime) }},
		{"between Run and Close", func(s *stoppedService) { time.Sleep(downtime); s.close(); s.open() }},
	} {
		t.Run(way.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &stoppedService{t: t, fake: fakebackend.New(fakebackend.Config{Start: time.Now(), JoinAfter: time.Minute})}
				go s.fake.Run(t.Context())
				s.config = provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: s.fake}, Store: &fakebackend.Store{},
					Retry: provisioning.RetryPolicy{DrainTimeout: time.Hour},
					Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}}}
				s.open()
				defer s.close()
				test(t, s, func() { way.down(s) })
			})
		})
	}
}

func TestABootKeepsItsTimeWhileNoLoopRuns(t *testing.T) {
	verify.Slow(t)
	eachDowntime(t, func(t *testing.T, s *stoppedService, down func()) {
		s.runFor(30 * time.Second)
		require.Equal(t, 1, s.fake.Created("w-0"))
		require.False(t, s.Status().Converged)
		down()
		s.runFor(5 * time.Minute)
		assert.True(t, s.Status().Converged)
		assert.Equal(t, 1, s.fake.Created("w-0"), "a machine that has booted in time is replaced")
	})
}

func TestADrainKeepsItsTimeWhileNoLoopRuns(t *testing.T) {
	verify.Slow(t)
	eachDowntime(t, func(t *testing.T, s *stoppedService, down func()) {
		s.runFor(5 * time.Minute)
		job, err := s.fake.StartJob(s.fake.Machines()[0].Key, 0)
		require.NoError(t, err)
		_, err = s.Replace("w-0", "to see its drain")
		require.NoError(t, err)
		s.runFor(10 * time.Minute)
		down()
		s.runFor(45 * time.Minute)
		assert.Equal(t, fakebackend.JobRunning, job.State(), "after 55 minutes of its hour")
		s.runFor(10 * time.Minute)
		assert.Equal(t, fakebackend.JobKilled, job.State(), "after 65 minutes")
	})
}

// The second Run has nothing to do until the deadline of the boot. That is time with a loop, although it has no pass.
func TestAnIdleLoopIsNoDowntime(t *testing.T) {
	for _, gap := range []time.Duration{0, 10 * time.Minute} {
		t.Run(gap.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &stoppedService{t: t, fake: fakebackend.New(fakebackend.Config{Start: time.Now()})}
				s.fake.Script("w-0", provisioning.StartBootstrap, fakebackend.NoJoin())
				go s.fake.Run(t.Context())
				s.config = provisioning.ControllerConfig{Backend: struct{ provisioning.EffectBackend }{s.fake}, // without lists, which cause passes
					Retry: provisioning.RetryPolicy{BootstrapTimeout: 30 * time.Minute},
					Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}}}
				s.open()
				defer s.close()
				s.runFor(time.Minute)
				hung := s.fake.Machines()[0].Key
				time.Sleep(gap)
				s.runFor(28*time.Minute - gap) // the gap counts for a boot that hangs
				require.Equal(t, 1, s.fake.LiveKey(hung), "after 29 minutes")
				s.runFor(3 * time.Minute)
				require.Zero(t, s.fake.LiveKey(hung), "after 32 minutes")
			})
		})
	}
}

// A machine may put its end off, and nobody has listened to it. So the provider is asked before the job is ended.
func TestAnEndThatPassesWhileNoLoopRunsIsLookedUp(t *testing.T) {
	verify.Slow(t)
	eachDowntime(t, func(t *testing.T, s *stoppedService, down func()) {
		s.runFor(5 * time.Minute)
		key := s.fake.Machines()[0].Key
		job, err := s.fake.StartJob(key, 0)
		require.NoError(t, err)
		s.LeaseEnds(key.Token(), 4*time.Hour)
		s.runFor(time.Minute)
		n, _ := s.Driver().Node(key.Node)
		require.NotZero(t, n.Record.Loss.LeaseEndsAt)
		down()
		s.runFor(10 * time.Minute)
		assert.Equal(t, fakebackend.JobRunning, job.State())
	})
}

// The agent answers after two minutes of its ten. The drain beside it makes Close run a pass.
func TestASuspicionKeepsItsToleranceWhileNoLoopRuns(t *testing.T) {
	verify.Slow(t)
	eachDowntime(t, func(t *testing.T, s *stoppedService, down func()) {
		require.NoError(t, s.Update(t.Context(), func(shape *provisioning.ClusterShape) { shape.Group("w").Count = 2 }))
		s.runFor(5 * time.Minute)
		busy, silent := s.fake.Machines()[0].Key, s.fake.Machines()[1].Key
		_, err := s.fake.StartJob(busy, 0)
		require.NoError(t, err)
		_, err = s.Replace(busy.Node, "to have a drain")
		require.NoError(t, err)
		s.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: silent.Node, Attempt: silent.Attempt, In: 10 * time.Minute})
		s.runFor(time.Minute)
		require.Equal(t, 1, s.Status().SeemLost)
		down()
		s.runFor(time.Minute)
		s.Deliver(provisioning.Observation{Kind: provisioning.NodeAlive, Node: silent.Node, Attempt: silent.Attempt})
		s.runFor(20 * time.Minute)
		assert.Equal(t, 1, s.fake.Created(silent.Node))
	})
}

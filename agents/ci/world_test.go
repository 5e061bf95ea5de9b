package ci_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

const bootTime = 2 * time.Minute

// farm is a world with a router, a scaler for each of its groups, and single-use agents. An idle agent
// needs five seconds to find a job, and jobs never end. Change the first fields before start.
type farm struct {
	*jobworld.World
	t          *testing.T
	groups     []ci.Group
	sizes      map[provisioning.NodeGroupID]agents.Config // Max is 10 by default
	shape      func(*provisioning.ClusterShape)
	wrap       func(agents.System) agents.System
	createTime time.Duration // until the provider decides

	router  *ci.Router
	scalers map[provisioning.NodeGroupID]*agents.Scaler
	log     jobworld.Buffer

	// The lock of the world guards these.
	refuses  func(provisioning.LogicalNodeSpec) fakebackend.Outcome // the answer to a create
	refusals int
	warning  error
	slow     time.Duration // of a survey, after it has read the queue
	cutOff   int           // how many surveys were canceled before the server answered
}

func inFarm(t *testing.T, test func(*farm)) {
	synctest.Test(t, func(t *testing.T) {
		f := &farm{World: jobworld.New(t, jobworld.Options{BootTime: bootTime, Phonehome: true}), t: t, groups: threeGroups(),
			sizes: map[provisioning.NodeGroupID]agents.Config{}, shape: func(*provisioning.ClusterShape) {}, wrap: func(s agents.System) agents.System { return s }}
		f.CreateTime, f.DestroyTime, f.CommitTime, f.Lag, f.ConnectTime = 0, 0, 0, 5*time.Second, 5*time.Second
		f.Config, f.System.SingleUse, f.OnCall, f.OnProcess = provisioning.ControllerConfig{}, true, f.onCall, f.addScalers
		defer f.Stop()
		test(f)
	})
}

func (f *farm) onCall(c fakebackend.Call) fakebackend.Outcome {
	if c.Kind != provisioning.CreateLease {
		return c.Outcome
	}
	time.Sleep(f.createTime)
	return jobworld.Read(f.World, func() fakebackend.Outcome {
		if f.refuses != nil && f.refuses(c.Spec) != fakebackend.OK() {
			f.refusals++
			return f.refuses(c.Spec)
		}
		return c.Outcome
	})
}

// addScalers gives a process its router and its groups. A group with a negative Max gets no scaler.
func (f *farm) addScalers(s *jobworld.Process) {
	var err error
	f.router, err = ci.New(ci.Config{Server: server{jobworld.CIServer{System: f.System}, f}, Groups: f.groups, Log: slog.New(slog.NewTextHandler(&f.log, nil))})
	require.NoError(f.t, err)
	f.scalers, s.Config.Shape = map[provisioning.NodeGroupID]*agents.Scaler{}, provisioning.ClusterShape{RunID: "farm"}
	for _, g := range f.groups {
		size, has := f.sizes[g.ID]
		if !has {
			size.Max = 10
		} else if size.Max < 0 {
			continue
		}
		size.Group, size.System = g.ID, f.wrap(f.router.System(g.ID))
		f.scalers[g.ID] = s.AddScaler(size)
		s.Config.Shape.Groups = append(s.Config.Shape.Groups, provisioning.NodeGroupSpec{GroupID: g.ID, Boot: agents.Boot("agent")})
	}
	f.shape(&s.Config.Shape)
}

func (f *farm) run(d time.Duration)  { f.Run(d) }
func (f *farm) change(change func()) { f.Do(change) }

// start begins the next process.
func (f *farm) start() {
	f.Stop()
	f.Start()
	f.run(time.Second)
}

func (f *farm) submit(labels ...string) {
	for _, job := range jobsFor(labels...) {
		f.Enqueue(jobworld.NewJob(job.ID, 1000*time.Hour, job.Labels...))
	}
}

// rented counts the machines that each group has ever had.
func (f *farm) rented() counts {
	all := counts{}
	f.change(func() {
		for _, h := range f.Hosts {
			all[h.Spec.GroupID]++
		}
	})
	return all
}

// server has surveys that are slow or carry a warning. Like GitHub, it drains an agent by deleting it.
type server struct {
	jobworld.CIServer
	f *farm
}

func (server) Describe() (int, bool) { return 1, true }

func (s server) Drain(ctx context.Context, name string) error { return s.Remove(ctx, name) }

func (s server) Survey(ctx context.Context) (ci.Survey, error) {
	survey, err := s.CIServer.Survey(ctx)
	if err != nil {
		return survey, err
	}
	slow := jobworld.Read(s.f.World, func() time.Duration { survey.Warning = s.f.warning; return s.f.slow })
	if !jobworld.Sleep(ctx, slow) {
		s.f.change(func() { s.f.cutOff++ })
		return ci.Survey{}, ctx.Err()
	}
	return survey, nil
}

// This file adds scalers to the stories, with the job system that they ask.

package outcomes

import (
	"context"
	"errors"
	"net/http"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

func init() { starters[scalerGroup] = startScaler }

// A jobSystem shows the jobs and the agents of a group to a scaler.
type jobSystem struct {
	w       *world
	group   *group
	agents  map[string]*machine // by name; nil from the enrollment until a machine has got the name
	handler http.Handler        // of the latest process, for the shims
}

func startScaler(_ context.Context, g *group, config *p.ControllerConfig) (tenant, error) {
	if g.jobSystem == nil {
		g.jobSystem = &jobSystem{w: g.w, group: g, agents: map[string]*machine{}}
	}
	system := g.jobSystem.(*jobSystem)
	scaler, err := agents.New(agents.Config{
		Group: g.id, System: system, Max: g.max, Warm: g.warm, JobsPerMachine: g.places, SingleUse: g.singleUse, MaxJobTime: g.maxJobTime,
		Interval: minute, // with the default, a story would take several times as much CPU time
	})
	if err != nil {
		return tenant{}, err
	}
	*config = scaler.Configure(*config)
	g.w.locked(func() { system.handler = agents.Handler(identifyShim, scaler) })

	return tenant{
		setGroup: func(ctx context.Context, update updateFunc, spec p.NodeGroupSpec) error {
			spec.Boot = agents.Boot("agent")
			if g.w.has(ownScript) {
				spec.Boot = p.BootSpec{StartSwactorCommand: "/opt/start"}
			}
			return scaler.SetGroup(ctx, update, spec)
		},
		startShim: func(m *machine) {
			g.w.goroutines.Go(func() { (&shim{system: system, machine: m}).run(g.w.ctx) })
		},
	}, nil
}

// call calls f with the lock, unless the job system is down.
func (s *jobSystem) call(ctx context.Context, subject string, f func() error) (err error) {
	if !sleep(ctx, s.w.stagger(s.group.id, subject)) {
		return ctx.Err()
	}
	s.w.locked(func() {
		if s.w.outages[systemDown] > 0 {
			err = errors.New("502 Bad Gateway")
		} else {
			err = f()
		}
	})
	return err
}

func (s *jobSystem) Survey(ctx context.Context) (survey agents.Survey, err error) {
	err = s.call(ctx, "survey", func() error {
		survey = agents.Survey{Waiting: len(s.group.queue) + s.group.blocked, Agents: map[string]agents.State{}, Free: map[string]int{}}
		for name, m := range s.agents {
			switch {
			case m != nil && m.fate == finished: // a single-use agent removes itself
				delete(s.agents, name)
			case m != nil && len(m.jobs) > 0:
				survey.Agents[name], survey.Free[name] = agents.Busy, s.group.places-len(m.jobs)
			case m != nil && m.takesJobs():
				if survey.Agents[name] = agents.Idle; s.group.blocked > 0 && s.w.has(unfitJobs) {
					survey.Free[name] = 0
				}
			default:
				survey.Agents[name] = agents.Offline
			}
		}
		return nil
	})
	return survey, err
}

func (s *jobSystem) Enroll(ctx context.Context, name string) (map[string]string, error) {
	return nil, s.call(ctx, name, func() error {
		s.agents[name] = nil
		return nil
	})
}

func (s *jobSystem) Drain(ctx context.Context, name string) error {
	return s.call(ctx, name, func() error { return s.drain(name) })
}

func (s *jobSystem) Remove(ctx context.Context, name string) error {
	return s.call(ctx, name, func() error {
		err := s.drain(name)
		if err == nil {
			delete(s.agents, name)
		}
		return err
	})
}

func (s *jobSystem) drain(name string) error {
	if m := s.agents[name]; m != nil {
		return m.drain()
	}
	return nil
}

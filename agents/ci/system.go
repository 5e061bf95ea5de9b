// This file is the server as one group sees it.

package ci

import (
	"context"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/core"
)

type system struct {
	router *Router
	id     provisioning.NodeGroupID
}

func (s system) Describe() (jobsPerMachine int, singleUse bool) {
	if server, ok := s.router.server.(agents.Describer); ok {
		return server.Describe()
	}
	return 1, false
}

func (s system) Survey(ctx context.Context) (agents.Survey, error) {
	g, err := s.router.group(s.id)
	if err != nil {
		return agents.Survey{}, err
	}
	var found result
	if call := core.SurveyOf(ctx); call != nil {
		found, err = s.router.share(ctx, s.id, call)
	} else {
		found, err = s.router.surveyAlone(ctx)
	}
	if err != nil {
		return agents.Survey{}, err
	}
	survey := agents.Survey{Agents: found.Agents, Waiting: found.waiting[s.id], Free: make(map[string]int)}
	for name := range found.Labels {
		if found.Agents[name] == agents.Idle && found.lacksLabel(name, g.Labels) {
			survey.Free[name] = 0
		}
	}
	return survey, nil
}

// surveyAlone serves a caller that is no running scaler, such as agentstest.Check or the last sweep of a
// teardown. It gets a fresh survey, in which each job counts for the first group that it fits.
func (r *Router) surveyAlone(ctx context.Context) (result, error) {
	survey, err := r.survey(ctx)
	if err != nil {
		return result{}, err
	}
	return r.route(survey, func(Group) Supply { return Supply{} }), nil
}

func (r *Router) survey(ctx context.Context) (survey Survey, err error) {
	err = r.throttle.call(func() (err error) {
		survey, err = r.server.Survey(ctx)
		return err
	})
	return survey, err
}

func (s system) Enroll(ctx context.Context, name string) (variables map[string]string, err error) {
	g, err := s.router.group(s.id)
	if err != nil {
		return nil, err
	}
	err = s.router.throttle.call(func() (err error) {
		variables, err = s.router.server.Enroll(ctx, name, g.typed)
		return err
	})
	return variables, err
}

func (s system) Drain(ctx context.Context, name string) error {
	return s.router.throttle.call(func() error { return s.router.server.Drain(ctx, name) })
}

func (s system) Remove(ctx context.Context, name string) error {
	return s.router.throttle.call(func() error { return s.router.server.Remove(ctx, name) })
}

func (s system) ReportLoss(ctx context.Context, name string) error {
	server, ok := s.router.server.(agents.LossReporter)
	if !ok {
		return nil
	}
	return s.router.throttle.call(func() error { return server.ReportLoss(ctx, name) })
}

// This file is the agents.System of an organization's just-in-time runners.

package main

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/google/go-github/v93/github"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// scope says which jobs the service runs.
type scope struct {
	org         string
	repos       []string // only their jobs count; the runner group must allow them
	runnerGroup int64
	labels      []string // all labels of a runner, also self-hosted
}

type system struct {
	client *github.Client
	scope  scope
	queue  *queue

	mu    sync.Mutex
	known map[string]bool // the names that were registered at the last survey, or since
}

func newSystem(client *github.Client, scope scope, queue *queue) *system {
	return &system{client: client, scope: scope, queue: queue, known: map[string]bool{}}
}

func (s *system) Survey(ctx context.Context) (agents.Survey, error) {
	runners, err := s.allRunners(ctx)
	if err != nil {
		return agents.Survey{}, err
	}
	survey := agents.Survey{Waiting: s.queue.waitingFor(s.scope.labels), Agents: map[string]agents.State{}}
	working := s.queue.working()
	for name, runner := range runners {
		switch {
		case runner.GetBusy() || working[name]: // users have seen "busy" be false during a job
			survey.Agents[name] = agents.Busy
		case runner.GetStatus() == "online":
			survey.Agents[name] = agents.Idle
		default:
			survey.Agents[name] = agents.Offline
		}
	}
	return survey, nil
}

// Enroll registers a runner for one job, and returns the variable from which it reads its configuration.
func (s *system) Enroll(ctx context.Context, name string) (map[string]string, error) {
	jit, _, err := s.client.Actions.CreateOrgJITConfig(ctx, s.scope.org,
		github.CreateJITConfigRequest{Name: name, RunnerGroupID: s.scope.runnerGroup, Labels: s.scope.labels})
	switch statusOf(err) {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusUnprocessableEntity:
		return nil, provisioning.Rejected(err) // a wrong token, runner group or label
	}
	if err != nil {
		return nil, markThrottled(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[name] = true
	return map[string]string{"ACTIONS_RUNNER_INPUT_JITCONFIG": jit.GetEncodedJITConfig()}, nil
}

// Drain deletes the registration, which is the only way to stop new jobs. A job may arrive after
// the look at the runner. Then only GitHub's refusal to delete a busy runner protects it.
func (s *system) Drain(ctx context.Context, name string) error {
	found, _, err := s.list(ctx, &name)
	if err != nil || found[name] == nil {
		return err
	}
	if found[name].GetBusy() || s.queue.working()[name] {
		return provisioning.ErrStillWorking
	}
	_, err = s.client.Actions.RemoveOrganizationRunner(ctx, s.scope.org, found[name].GetID())
	switch statusOf(err) {
	case http.StatusNotFound:
		return nil
	case http.StatusUnprocessableEntity:
		return provisioning.ErrStillWorking
	}
	return markThrottled(err)
}

// Remove is the same as Drain, which deletes the registration.
func (s *system) Remove(ctx context.Context, name string) error { return s.Drain(ctx, name) }

// allRunners returns the runners of the organization. A deletion between two pages hides another
// runner, which would then seem to have done its job. So with several pages, each absence is
// confirmed by name. A process that knows no names yet reads the list twice instead.
func (s *system) allRunners(ctx context.Context) (map[string]*github.Runner, error) {
	s.mu.Lock()
	known := maps.Clone(s.known)
	s.mu.Unlock()
	runners, paged, err := s.list(ctx, nil)
	if err != nil {
		return nil, err
	}
	var filters []*string
	if paged && len(known) < pageSize {
		filters = append(filters, nil)
	}
	for name := range known {
		if paged && runners[name] == nil {
			filters = append(filters, &name)
		}
	}
	for _, filter := range filters {
		more, _, err := s.list(ctx, filter)
		if err != nil {
			return nil, err
		}
		maps.Copy(runners, more)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.known, func(name string, _ bool) bool { return known[name] })
	for name := range runners {
		s.known[name] = true
	}
	return runners, nil
}

// list returns the runners with a name, or all for nil, and whether they took several pages.
func (s *system) list(ctx context.Context, name *string) (runners map[string]*github.Runner, paged bool, err error) {
	runners = map[string]*github.Runner{}
	for page := 1; page != 0; {
		list, response, err := s.client.Actions.ListOrganizationRunners(ctx, s.scope.org,
			&github.ListRunnersOptions{Name: name, ListOptions: github.ListOptions{Page: page, PerPage: pageSize}})
		if err != nil {
			return nil, false, markThrottled(err)
		}
		for _, runner := range list.Runners {
			runners[runner.GetName()] = runner
		}
		paged, page = page > 1, response.NextPage
	}
	return runners, paged, nil
}

// statusOf returns the HTTP status of a refusal, or 0. go-github has other errors for rate limits.
func statusOf(err error) int {
	if refusal, ok := errors.AsType[*github.ErrorResponse](err); ok {
		return refusal.Response.StatusCode
	}
	return 0
}

// throttleOf reports whether err is that of a rate limit, and how long to wait.
func throttleOf(err error) (wait time.Duration, throttled bool) {
	if limit, ok := errors.AsType[*github.RateLimitError](err); ok {
		return max(time.Until(limit.Rate.Reset.Time), time.Second), true
	}
	if limit, ok := errors.AsType[*github.AbuseRateLimitError](err); ok {
		return max(limit.GetRetryAfter(), time.Minute), true
	}
	if statusOf(err) == http.StatusTooManyRequests {
		return time.Minute, true
	}
	return 0, false
}

func markThrottled(err error) error {
	if wait, throttled := throttleOf(err); throttled {
		return provisioning.RetryAfter(provisioning.Throttled(err), wait)
	}
	return err
}

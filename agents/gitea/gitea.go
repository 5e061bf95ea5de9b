// Package gitea is an [agents.System] for Gitea Actions. Each machine gets an ephemeral runner,
// which takes one job, so the scaler uses each machine once.
//
// The package is tested with the real server of Gitea 1.25.5, but with a stand-in for its runner.
// What follows about act_runner is read from its source, version 0.2.13, and has not been run.
//
// The service registers each runner, so no machine sees the token that registers others. The
// agent gets GITEA_INSTANCE_URL, GITEA_RUNNER_UUID and GITEA_RUNNER_TOKEN. Its start script writes
// them to the runner's file .runner, as "address", "uuid" and "token", together with "labels" and
// "ephemeral": true. Then it runs "act_runner daemon".
//
// Gitea cannot keep jobs from a runner, so a job may arrive just after a drain. The runner has to
// finish that job at SIGTERM: set its runner.shutdown_timeout, which is 0 by default, to the time
// of your longest job.
package gitea

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// Config configures a [System]. All fields but Client are required.
type Config struct {
	// URL is where the service and the machines reach Gitea, such as https://git.example.com.
	URL string
	// Token is an access token of an administrator, with the scope write:admin.
	Token string
	// Labels are the labels of the runners. A job counts if they include all of its runs-on. If
	// two groups have all labels of a job, both rent a machine for it.
	Labels []string
	// Client makes the requests. nil means http.DefaultClient.
	Client *http.Client
}

// System is the queue of all repositories of a server. It is safe for concurrent use.
type System struct{ config Config }

// New returns a system. The error wraps [provisioning.ErrInvalidConfig].
func New(config Config) (*System, error) {
	u, err := url.Parse(config.URL)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.User != nil { // machines get the URL
		return nil, fmt.Errorf("%w: gitea: URL must begin with https:// or http:// and a host, without a user", provisioning.ErrInvalidConfig)
	}
	if config.Token == "" || len(config.Labels) == 0 {
		return nil, fmt.Errorf("%w: gitea: Token and Labels are required", provisioning.ErrInvalidConfig)
	}
	config.URL, config.Labels = strings.TrimSuffix(config.URL, "/"), slices.Clone(config.Labels)
	config.Client = cmp.Or(config.Client, http.DefaultClient)
	return &System{config}, nil
}

// Describe says that a runner takes a single job.
func (*System) Describe() (jobsPerMachine int, singleUse bool) { return 1, true }

// Survey returns all runners of the server, and the number of queued jobs that fit the labels.
func (s *System) Survey(ctx context.Context) (agents.Survey, error) {
	runners, err := s.runners(ctx)
	if err != nil {
		return agents.Survey{}, err
	}
	jobs, err := s.jobs(ctx, queued, inProgress)
	if err != nil {
		return agents.Survey{}, err
	}
	survey := agents.Survey{Agents: map[string]agents.State{}}
	for _, r := range runners {
		state := agents.Idle
		if r.Status == offline {
			state = agents.Offline
		}
		survey.Agents[r.Name] = max(survey.Agents[r.Name], state) // a name can be registered twice
	}
	for _, j := range jobs {
		if j.Status == inProgress && j.Runner != "" { // the runner's own field "busy" is false until it reports on the job
			survey.Agents[j.Runner] = agents.Busy
		} else if j.Status == queued && s.hasAll(j.Labels) {
			survey.Waiting++
		}
	}
	return survey, nil
}

func (s *System) hasAll(labels []string) bool {
	return !slices.ContainsFunc(labels, func(label string) bool { return !slices.Contains(s.config.Labels, label) })
}

// Enroll registers an ephemeral runner, and returns its credentials.
func (s *System) Enroll(ctx context.Context, name string) (map[string]string, error) {
	var shared struct{ Token string }
	if err := s.call(ctx, http.MethodPost, runnersPath+"/registration-token", nil, &shared); err != nil {
		return nil, err
	}
	var own struct{ Runner struct{ UUID, Token string } }
	if err := s.call(ctx, http.MethodPost, registerPath, registration{name, shared.Token, s.config.Labels, true}, &own); err != nil {
		return nil, err
	}
	if own.Runner.Token == "" {
		return nil, errors.New("gitea: the answer to the registration has no token")
	}
	return map[string]string{"GITEA_INSTANCE_URL": s.config.URL, "GITEA_RUNNER_UUID": own.Runner.UUID, "GITEA_RUNNER_TOKEN": own.Runner.Token}, nil
}

// Drain returns [provisioning.ErrStillWorking] while the runner has a job. It cannot stop new jobs.
func (s *System) Drain(ctx context.Context, name string) error {
	jobs, err := s.jobs(ctx, inProgress)
	if slices.ContainsFunc(jobs, func(j job) bool { return j.Runner == name }) {
		return provisioning.ErrStillWorking
	}
	return err
}

// Remove deletes all runners of the name. It returns [provisioning.ErrStillWorking] if one has a
// job, because Gitea would delete the runner and then refuse the job's result.
func (s *System) Remove(ctx context.Context, name string) error {
	runners, err := s.runners(ctx)
	if err != nil {
		return err
	}
	for _, r := range runners {
		if r.Name != name {
			continue
		}
		if err := s.Drain(ctx, name); err != nil {
			return err
		}
		if err := s.call(ctx, http.MethodDelete, fmt.Sprint(runnersPath, "/", r.ID), nil, nil); err != nil && !errors.Is(err, errNotFound) {
			return err
		}
	}
	return nil
}

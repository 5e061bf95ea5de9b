// Package gitea connects package agents to Gitea Actions. Each machine gets an ephemeral runner,
// which takes one job, so the scaler uses each machine once. Give a [Server] to a ci.Router, start the
// runners with [Boot], and if you like, serve a [Webhook]. example_test.go has the whole service.
//
// The tests use the real server of Gitea 1.25.5, but a stand-in for its runner.
//
// The service registers each runner, so no machine sees a token with which it could register more runners. A start
// script of your own finds the runner's credentials in GITEA_INSTANCE_URL, GITEA_RUNNER_UUID and GITEA_RUNNER_TOKEN.
// GITEA_RUNNER_JSON has them together with the labels, as the content of the runner's file .runner.
//
// Gitea has no way to stop sending jobs to a runner, so a job may arrive just after a drain, and the runner has to
// finish it after SIGTERM. A start script of your own must therefore set runner.shutdown_timeout, which is 0 by
// default, to the duration of your longest job.
package gitea

import (
	"context"
	"fmt"
	"net/http"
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
	// Labels are the labels of the runners, in the forms of [Server.Label]. A job counts if they
	// include all of its runs-on. If two systems have all labels of a job, both rent a machine for it.
	Labels []string
	// Client makes the requests. nil means http.DefaultClient.
	Client *http.Client
}

// System is the queue of all repositories of a server, for a single group. For several groups or a
// smaller scope, use a [Server]. It is safe for concurrent use.
type System struct {
	server *Server
	labels []string
}

// New returns a system. The error wraps [provisioning.ErrInvalidConfig].
func New(config Config) (*System, error) {
	server, err := NewServer(ServerConfig{URL: config.URL, Token: config.Token, Client: config.Client})
	if err != nil {
		return nil, err
	}
	if len(config.Labels) == 0 {
		return nil, fmt.Errorf("%w: gitea: Labels are required", provisioning.ErrInvalidConfig)
	}
	s := &System{server: server}
	for _, label := range config.Labels {
		s.labels = append(s.labels, strings.TrimSpace(label))
	}
	return s, nil
}

// Describe says that a runner takes a single job.
func (*System) Describe() (jobsPerMachine int, singleUse bool) { return 1, true }

// Survey returns all runners of the server, and the number of queued jobs that fit the labels. A job
// without labels fits, because Gitea gives it to any runner.
func (s *System) Survey(ctx context.Context) (agents.Survey, error) {
	all, err := s.server.Survey(ctx)
	if err != nil {
		return agents.Survey{}, err
	}
	survey := agents.Survey{Agents: all.Agents}
	for _, job := range all.Waiting {
		if !slices.ContainsFunc(job.Labels, s.lacks) {
			survey.Waiting++
		}
	}
	return survey, nil
}

func (s *System) lacks(name string) bool {
	return !slices.ContainsFunc(s.labels, func(label string) bool { return s.server.nameOf(label) == name })
}

// Enroll registers an ephemeral runner, and returns its credentials.
func (s *System) Enroll(ctx context.Context, name string) (map[string]string, error) {
	return s.server.Enroll(ctx, name, s.labels)
}

// Drain is [Server.Drain].
func (s *System) Drain(ctx context.Context, name string) error { return s.server.Drain(ctx, name) }

// Remove is [Server.Remove].
func (s *System) Remove(ctx context.Context, name string) error { return s.server.Remove(ctx, name) }

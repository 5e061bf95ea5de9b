package agentstest_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
)

// server is a job system with at most one job, and at most one flaw.
type server struct {
	flaw      string
	singleUse bool
	agents    map[string]agents.State
	closed    map[string]bool
	queued    int
}

func (s *server) Survey(context.Context) (agents.Survey, error) {
	survey := agents.Survey{Waiting: s.queued, Agents: maps.Clone(s.agents)}
	for name, state := range s.agents {
		switch {
		case state == agents.Busy && s.flaw == "lists a busy agent as idle":
			survey.Agents[name] = agents.Idle
		case state == agents.Busy && s.flaw == "counts a job that runs":
			survey.Waiting++
		case state == agents.Idle && s.closed[name] && s.flaw != "lists a closed agent as idle" && s.flaw != "cannot close":
			survey.Agents[name] = agents.Offline
		}
	}
	if s.flaw == "overlooks the queue" {
		survey.Waiting = 0
	}
	return survey, nil
}

func (s *server) Enroll(_ context.Context, name string) (map[string]string, error) {
	if s.singleUse && s.flaw != "leaves the registration to the agent" {
		s.agents[name] = agents.Offline
	}
	return nil, nil
}

func (s *server) Drain(_ context.Context, name string) error {
	if state := s.agents[name]; state == agents.Idle || state == agents.Busy && s.flaw != "closes only an idle agent" {
		s.closed[name] = true
	}
	switch state := s.agents[name]; {
	case state == agents.Absent && s.flaw == "refuses an unknown name":
		return errors.New("404")
	case state == agents.Busy && s.flaw != "drains a busy agent", state == agents.Idle && s.flaw == "never ends a drain":
		return provisioning.ErrStillWorking
	}
	return nil
}

func (s *server) Remove(_ context.Context, name string) error {
	maps.DeleteFunc(s.agents, func(other string, _ agents.State) bool {
		return other == name && s.flaw != "removes nothing" || strings.HasPrefix(other, name) && s.flaw == "removes by prefix"
	})
	return nil
}

func (s *server) start(_ context.Context, name string, _ map[string]string) (func(), error) {
	if s.agents[name] = agents.Idle; s.queued > 0 {
		s.agents[name], s.queued = agents.Busy, 0
	}
	return func() {}, nil
}

func (s *server) submit(context.Context) (func(), error) {
	s.queued++
	for name, state := range s.agents {
		if state == agents.Idle && (!s.closed[name] || s.flaw == "gives jobs to a closed agent" || s.flaw == "cannot close") {
			s.agents[name], s.queued = agents.Busy, 0
			break
		}
	}
	return s.finish, nil
}

func (s *server) finish() {
	s.queued = 0
	for name, state := range s.agents {
		if state == agents.Busy {
			if s.agents[name] = agents.Idle; s.singleUse && s.flaw != "keeps a used agent" {
				delete(s.agents, name)
			}
		}
	}
}

func check(t *testing.T, s *server) (err error) {
	s.agents, s.closed = map[string]agents.State{}, map[string]bool{}
	synctest.Test(t, func(t *testing.T) {
		err = agentstest.Check(t.Context(), agentstest.Subject{System: s, SingleUse: s.singleUse, Start: s.start,
			Submit: s.submit, CannotClose: s.flaw == "cannot close"})
	})
	return err
}

func TestASoundSystemPasses(t *testing.T) {
	for _, s := range []*server{{}, {singleUse: true}, {flaw: "cannot close"}, {flaw: "cannot close", singleUse: true}} {
		require.NoError(t, check(t, s))
		require.Empty(t, s.agents)
	}
}

func TestCheckNamesTheRule(t *testing.T) {
	for flaw, rule := range map[string]string{
		"overlooks the queue":                  "J1",
		"counts a job that runs":               "J1",
		"lists a busy agent as idle":           "J1",
		"drains a busy agent":                  "J2",
		"never ends a drain":                   "J2",
		"refuses an unknown name":              "J3",
		"removes nothing":                      "J3",
		"removes by prefix":                    "J3",
		"leaves the registration to the agent": "J4",
		"keeps a used agent":                   "J4",
	} {
		s := &server{flaw: flaw, singleUse: true}
		require.ErrorContains(t, check(t, s), "agentstest: "+rule+": ", flaw)
		require.Zero(t, s.queued, flaw)
		require.True(t, len(s.agents) == 0 || flaw == "removes nothing", flaw)
	}
}

// A job that an agent takes after its drain is destroyed with the machine.
func TestADrainMustCloseTheAgent(t *testing.T) {
	for _, c := range []struct {
		server
		want string
	}{
		{server{flaw: "closes only an idle agent"}, "J2: Drain must close a busy agent"},
		{server{flaw: "lists a closed agent as idle", singleUse: true}, "J2: an agent that Drain has closed must be offline"},
		{server{flaw: "gives jobs to a closed agent"}, "J2: a drained agent must get no job"},
		{server{flaw: "gives jobs to a closed agent", singleUse: true}, "J2: a drained agent must get no job"},
	} {
		require.ErrorContains(t, check(t, &c.server), c.want, c.flaw)
		require.Zero(t, c.queued, c.flaw)
		require.Empty(t, c.agents, c.flaw)
	}
}

func TestAnIncompleteSubjectIsRefused(t *testing.T) {
	require.ErrorIs(t, agentstest.Check(t.Context(), agentstest.Subject{System: &server{}}), provisioning.ErrInvalidConfig)
}

package githubprovisioning

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
	"github.com/swactor/provisioning/agents/ci"
)

func ofRepository(c *Config) { c.Organization, c.Repositories = "", []string{"acme/app"} }

// setups are the ways to authenticate, for both owners of runners.
var setups = map[string][]func(*Config){
	"a token and an organization": nil, "a token and a repository": {ofRepository},
	"an App and an organization": {asApp}, "an App and a repository": {asApp, ofRepository},
}

func surveyOf(t *testing.T, server *Server) ci.Survey {
	survey, err := server.actions.Survey(t.Context())
	require.NoError(t, err)
	return survey
}

// surveyFor surveys as a scaler does, and returns the last survey.
func surveyFor(t *testing.T, server *Server, d time.Duration) ci.Survey {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
		surveyOf(t, server)
	}
	return surveyOf(t, server)
}

func TestTheSystemFollowsTheRules(t *testing.T) {
	for name, changes := range setups {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newGitHub(t)
				assignAll := func() {
					for _, r := range s.runners {
						s.assign(r)
					}
				}
				assert.NoError(t, agentstest.Check(t.Context(), agentstest.Subject{System: s.connect(changes...).Router().System("big"), SingleUse: true, Timeout: 5 * time.Minute,
					Start: func(_ context.Context, _ string, vars map[string]string) (func(), error) {
						var r *fakeRunner
						s.locked(func() { r = s.runner(vars["ACTIONS_RUNNER_INPUT_JITCONFIG"]); r.online = true; assignAll() })
						return func() { s.locked(func() { r.online = false }) }, nil
					},
					Submit: func(context.Context) (func(), error) {
						var j *fakeJob
						s.locked(func() { j = s.addJob("app", queued); assignAll() })
						return func() {
							s.locked(func() {
								if r := s.runner(j.runner); r != nil {
									s.complete(r)
								}
								j.status = completed
							})
						}, nil
					}}))
				s.locked(func() {
					usesOrg := slices.ContainsFunc(slices.Collect(maps.Keys(s.calls)), func(route string) bool { return strings.Contains(route, "/orgs/") })
					assert.Equal(t, strings.HasSuffix(name, "organization"), usesOrg)
				})
			})
		})
	}
}

func TestAJobThatArrivesDuringADrainGoesOn(t *testing.T) {
	s := newGitHub(t)
	r := s.addRunner("a")
	s.afterList = func() { r.job = s.addJob("app", inProgress) }
	assert.ErrorIs(t, s.connect().actions.Drain(t.Context(), "a"), provisioning.ErrStillWorking)
	assert.Equal(t, 1, s.calls[deleteRoute])
	assert.Len(t, s.runners, 1)
}

func TestADrainBelievesNeitherAnOldListNorAnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		server := s.connect()
		must(server.actions.Enroll(t.Context(), "a", []string{"big"}))
		surveyOf(t, server)
		s.locked(func() { s.runner("a").job = s.addJob("app", inProgress) })
		announce(server, (&fakeJob{id: 99, run: 99, repo: "app", runner: "a", status: completed}).event())
		require.Equal(t, agents.Absent, surveyOf(t, server).Agents["a"])
		assert.ErrorIs(t, server.actions.Drain(t.Context(), "a"), provisioning.ErrStillWorking)
		assert.Equal(t, agents.Busy, surveyFor(t, server, 10*time.Second).Agents["a"], "the next list brings it back")
	})
}

func TestARunningJobKeepsARunnerThatGitHubListsAsIdle(t *testing.T) {
	s := newGitHub(t)
	s.staleBusy = true
	server, r := s.connect(), s.addRunner("a", "big")
	r.online = true
	s.addJob("app", queued)
	announce(server, s.assign(r).event())
	assert.Equal(t, agents.Busy, surveyOf(t, server).Agents["a"])
	assert.ErrorIs(t, server.actions.Drain(t.Context(), "a"), provisioning.ErrStillWorking)
	s.locked(func() { assert.Zero(t, s.killed) })
}

func TestADeletionBetweenPagesHidesNoRunner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		for i := range 250 {
			s.addRunner(fmt.Sprint("r", i)).online = true
		}
		server := s.connect()
		// In a new process, then with few enough to look them up by name, and then with too many.
		for _, deleted := range []int{1, 1, 20} {
			var hidden []*fakeRunner
			s.locked(func() {
				hidden = slices.Clone(s.runners[pageSize : pageSize+deleted])
				s.afterList = func() { s.runners = s.runners[deleted:] }
			})
			survey := surveyOf(t, server)
			s.locked(func() { require.Nil(t, s.afterList) })
			for _, r := range hidden {
				assert.Equal(t, agents.Idle, survey.Agents[r.name])
			}
			time.Sleep(maxListAge)
		}
	})
}

func TestTheRunnersOfOthersAreNotLookedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		server := s.connect()
		surveyOf(t, server)
		s.locked(func() {
			for i := range 150 {
				s.addRunner(fmt.Sprint("other", i))
			}
		})
		require.Len(t, surveyFor(t, server, maxListAge).Agents, 150)
		s.locked(func() { s.runners, s.calls[runnersRoute] = s.runners[1:], 0 })
		require.Len(t, surveyFor(t, server, maxListAge).Agents, 149)
		s.locked(func() { assert.Equal(t, 2, s.calls[runnersRoute]) })
	})
}

// The list is read before the change, and arrives after it.
func TestAListUnderWayUndoesNoRegistrationOrDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, arrive := newGitHub(t), make(chan struct{})
		s.addRunner("old")
		server := s.connect(func(c *Config) {
			c.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
				answer, err := s.RoundTrip(r)
				if strings.HasSuffix(r.URL.Path, "/runners") && !r.URL.Query().Has("name") {
					<-arrive
				}
				return answer, err
			})
		})
		surveys := make(chan ci.Survey)
		go func() { surveys <- must(server.actions.Survey(t.Context())) }()
		time.Sleep(time.Second)
		must(server.actions.Enroll(t.Context(), "new", []string{"big"}))
		require.NoError(t, server.actions.Drain(t.Context(), "old"))
		close(arrive)
		assert.Equal(t, map[string]agents.State{"new": agents.Offline}, (<-surveys).Agents)
	})
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestARegistrationWhoseAnswerIsLostIsRemoved(t *testing.T) {
	s := newGitHub(t)
	server := s.connect(func(c *Config) {
		c.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
			answer, err := s.RoundTrip(r)
			if r.Method == "POST" {
				return nil, context.DeadlineExceeded
			}
			return answer, err
		})
	})
	for range 2 { // the second time, the name is known to be gone
		_, err := server.actions.Enroll(t.Context(), "a", []string{"big"})
		require.Error(t, err)
		require.Len(t, s.runners, 1)
		require.NoError(t, server.actions.Remove(t.Context(), "a"))
		require.Empty(t, s.runners)
	}
}

func TestASurveyFailsOnceTheListIsOld(t *testing.T) {
	for name, answer := range map[string]func(http.ResponseWriter){
		"an outage":           func(w http.ResponseWriter) { w.WriteHeader(502) },
		"an empty answer":     func(http.ResponseWriter) {},
		"another object":      func(w http.ResponseWriter) { fmt.Fprint(w, `{"status": "maintenance"}`) },
		"the page of a login": func(w http.ResponseWriter) { fmt.Fprint(w, "<html>") },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newGitHub(t)
			s.latency = time.Second
			s.addRunner("a")
			server := s.connect()
			surveyOf(t, server)
			s.locked(func() { s.intercept = func(w http.ResponseWriter, _ *http.Request) bool { answer(w); return true } })
			time.Sleep(maxListAge)
			_, err := server.actions.Survey(t.Context())
			assert.Error(t, err, name)
			assert.Error(t, server.actions.Drain(t.Context(), "a"), name)
		})
	}
}

func TestAJobThatARunnerHasJustTakenRentsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		r := s.addRunner("a", "Big")
		s.addJob("app", queued, "gpu")
		s.addJob("app", queued)
		s.addJob("app", queued)
		server := s.connect()
		require.Len(t, surveyFor(t, server, time.Minute).Waiting, 3)
		time.Sleep(time.Minute)
		s.locked(func() { r.online = true; s.assign(r) }) // its event is lost
		survey := surveyOf(t, server)
		require.False(t, server.actions.queue.isWorking("a"), "no poll has seen it")
		assert.Equal(t, []ci.Job{{ID: "acme/app job 2", Labels: []string{"gpu"}}, {ID: "acme/app job 4", Labels: []string{"big"}}}, survey.Waiting)
		assert.Equal(t, survey.Waiting, surveyFor(t, server, 30*time.Second).Waiting)
	})
}

func TestJobsForGitHubsOwnRunnersAreLeftOut(t *testing.T) {
	s := newGitHub(t)
	server := s.connect(func(c *Config) { c.Groups[0].Labels = []string{"Ubuntu-24.04"} })
	for i, label := range []string{"ubuntu-latest", "windows-2025", "macos-15-xlarge", "ubuntu-24.04-arm", "ubuntu-24.04", "ubuntu-24.04-big", "linxu"} {
		announce(server, (&fakeJob{id: int64(i + 1), run: 1, repo: "app", status: queued, labels: []string{label}}).event())
	}
	var labels []string
	for _, j := range surveyOf(t, server).Waiting {
		labels = append(labels, j.Labels...)
	}
	assert.Equal(t, []string{"ubuntu-24.04", "ubuntu-24.04-big", "linxu"}, labels)
}

func TestRequestsEndWithTheSurveys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		server := s.connect()
		time.Sleep(time.Hour)
		require.Empty(t, s.calls)
		surveyOf(t, server)
		time.Sleep(time.Hour)
		s.locked(func() { assert.Equal(t, 1+len(activeStatuses), s.mostUsed+s.unchanged) })
		surveyOf(t, server)
		server.Close()
		_, err := server.actions.Survey(t.Context())
		assert.ErrorIs(t, err, errClosed)
	})
}

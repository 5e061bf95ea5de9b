package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
)

func TestTheSystemFollowsTheRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, jobs := newServer(t), newQueue()
		go (&poller{client: s.client(), scope: acme, queue: jobs}).run(t.Context())
		assignAll := func() {
			for _, r := range s.runners {
				s.assign(r)
			}
		}
		assert.NoError(t, agentstest.Check(t.Context(), agentstest.Subject{System: newSystem(s.client(), acme, jobs), SingleUse: true, Timeout: 5 * time.Minute,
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
	})
}

func TestTheWebhookTakesOnlySignedEventsOfItsRepositories(t *testing.T) {
	event := (&fakeJob{id: 1, repo: "APP", status: queued, labels: []string{"big"}}).event()
	signed := func(body []byte) *http.Request { return delivery("/", "workflow_job", body, secret) }
	unsigned, changed := signed(event), signed(bytes.ReplaceAll(event, []byte(`"id":1`), []byte(`"id":2`)))
	changed.Header = unsigned.Header.Clone()
	unsigned.Header.Del("X-Hub-Signature-256")
	padded := func(size int) []byte { return append(bytes.Repeat([]byte(" "), size-len(event)), event...) }
	for name, c := range map[string]struct {
		request       *http.Request
		code, waiting int
	}{
		"signed":               {signed(event), 200, 1},
		"at the limit":         {signed(padded(maxEvent)), 200, 1},
		"too large":            {signed(padded(maxEvent + 1)), 413, 0},
		"unsigned":             {unsigned, 401, 0},
		"changed":              {changed, 401, 0},
		"another secret":       {delivery("/", "workflow_job", event, []byte("other")), 401, 0},
		"a ping":               {delivery("/", "ping", event, secret), 200, 0},
		"a form":               {signed([]byte("payload=%7B%7D")), 400, 0},
		"no job":               {signed([]byte("{}")), 400, 0},
		"another repository":   {signed(bytes.ReplaceAll(event, []byte("APP"), []byte("site"))), 200, 0},
		"another organization": {signed(bytes.ReplaceAll(event, []byte("Acme"), []byte("other"))), 200, 0},
	} {
		jobs := newQueue()
		assert.Equal(t, c.code, deliver(webhook{acme, secret, jobs}, c.request), name)
		assert.Equal(t, c.waiting, jobs.waitingFor(acme.labels), name)
	}
}

func TestALateEventDoesNotQueueAJobAgain(t *testing.T) {
	jobs := newQueue()
	for _, step := range []struct {
		status           status
		waiting, working int
	}{{waiting, 0, 0}, {queued, 1, 0}, {inProgress, 0, 1}, {queued, 0, 1}, {completed, 0, 0}, {inProgress, 0, 0}, {queued, 0, 0}} {
		j := fakeJob{id: 1, repo: "app", runner: "a", status: step.status, labels: []string{"big"}}
		require.Equal(t, 200, deliver(webhook{acme, secret, jobs}, delivery("/", "workflow_job", j.event(), secret)))
		assert.Equal(t, step.waiting, jobs.waitingFor(acme.labels), step.status)
		assert.Len(t, jobs.working(), step.working, step.status)
	}
}

func TestAPollFindsQueuedJobsInAllActiveRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, jobs := newServer(t), newQueue()
		for _, first := range []status{queued, inProgress, waiting} {
			run := s.addJob("app", first).run
			s.addJob("app", queued).run = run
		}
		matrix := s.addJob("app", queued).run
		for range pageSize {
			s.addJob("app", queued).run = matrix
		}
		s.addJob("app", "pending").run = matrix
		s.addJob("app", queued).labels = []string{"big", "gpu"}
		p := poller{client: s.client(), scope: acme, queue: jobs}
		require.NoError(t, p.poll(t.Context(), "app"))
		assert.Equal(t, 4+pageSize+1, jobs.waitingFor(acme.labels))

		s.jobs = nil // all are canceled, and the events are lost
		time.Sleep(2 * listLag)
		require.NoError(t, p.poll(t.Context(), "app"))
		assert.Empty(t, jobs.jobs)
	})
}

func TestPollsLeaveAReserveOfTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		s.used, s.resetAt = hourlyLimit-reserve-10, time.Now().Add(time.Hour)
		go (&poller{client: s.client(), scope: acme, queue: newQueue()}).run(t.Context())
		time.Sleep(59 * time.Minute)
		s.locked(func() { assert.Equal(t, hourlyLimit-reserve+1, s.used) })
		time.Sleep(time.Hour)
		s.locked(func() { assert.InDelta(t, 2000*59/60, s.used, 2) })
	})
}

func TestAJobThatArrivesDuringADrainGoesOn(t *testing.T) {
	s := newServer(t)
	r := s.addRunner("a")
	s.afterList = func() { r.job = s.addJob("app", inProgress) }
	assert.ErrorIs(t, newSystem(s.client(), acme, newQueue()).Drain(t.Context(), "a"), provisioning.ErrStillWorking)
	assert.Equal(t, 1, s.calls["DELETE /orgs/{org}/actions/runners/{runner_id}"])
	assert.Len(t, s.runners, 1)
}

func TestADeletionBetweenPagesHidesNoRunner(t *testing.T) {
	s := newServer(t)
	for i := range 150 {
		s.addRunner(fmt.Sprint("r", i)).online = true
	}
	system := newSystem(s.client(), acme, newQueue())
	for range 2 { // in a new process, and in one that knows the names
		hidden := s.runners[pageSize].name
		s.afterList = func() { s.runners = s.runners[1:] }
		assert.Equal(t, agents.Idle, must(system.Survey(t.Context())).Agents[hidden])
	}
}

func TestRefusalsTellTheScalerWhatToDo(t *testing.T) {
	s, wrong := newServer(t), acme
	wrong.runnerGroup = 2
	_, err := newSystem(s.client(), wrong, newQueue()).Enroll(t.Context(), "a")
	assert.ErrorIs(t, err, provisioning.ErrRejected)

	s.used = hourlyLimit // GitHub answers 403 then too
	_, err = newSystem(s.client(), acme, newQueue()).Enroll(t.Context(), "a")
	assert.ErrorIs(t, err, provisioning.ErrThrottled)
	assert.NotErrorIs(t, err, provisioning.ErrRejected)
}

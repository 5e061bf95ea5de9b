// This file has the CI server of the world, and plays the shim and the agent of each machine.

package reserve_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
)

// ciServer sends a webhook for each job, and gives it to an idle agent at once. world.mu guards it.
type ciServer struct {
	w      *world
	agents map[string]*agent
	idle   []*agent // the next job goes to the first, so the agents take turns
	queue  []*ciJob
}

type ciJob struct {
	id      string
	arrived time.Time
	took    time.Duration
	done    chan struct{}
}

type agent struct {
	name   string
	host   *host // nil until it has connected
	state  agents.State
	closed bool
	exited chan struct{}
}

func (s *ciServer) submit(id string, took time.Duration) (done chan struct{}) {
	job := &ciJob{id, time.Now(), took, make(chan struct{})}
	s.w.with(func() { s.queue = append(s.queue, job); s.assign() })
	s.w.now.Load().router.Wake()
	return job.done
}

func (s *ciServer) assign() {
	s.idle = slices.DeleteFunc(s.idle, func(a *agent) bool { return a.closed || !a.host.goneAt.IsZero() })
	for ; len(s.queue) > 0 && len(s.idle) > 0; s.queue, s.idle = s.queue[1:], s.idle[1:] {
		s.idle[0].state = agents.Busy
		go s.run(s.idle[0], s.queue[0])
	}
}

func (s *ciServer) run(a *agent, job *ciJob) {
	work := s.w.beginJob(a.host.key, job.arrived)
	time.Sleep(job.took)
	work.Finish()
	close(job.done)
	s.w.with(func() {
		if !s.w.singleUse {
			s.offer(a)
			return
		}
		delete(s.agents, a.name)
		close(a.exited)
	})
}

func (s *ciServer) offer(a *agent) {
	a.state, s.idle = agents.Idle, append(s.idle, a)
	s.assign()
}

func (*ciServer) Label(typed string) (string, error) { return typed, nil }

func (s *ciServer) Survey(context.Context) (ci.Survey, error) {
	survey := ci.Survey{Agents: map[string]agents.State{}}
	s.w.with(func() {
		for name, a := range s.agents {
			if survey.Agents[name] = a.state; a.state == agents.Idle && (a.closed || !a.host.goneAt.IsZero()) {
				survey.Agents[name] = agents.Offline
			}
		}
		for _, job := range s.queue {
			survey.Waiting = append(survey.Waiting, ci.Job{ID: job.id, Labels: []string{"linux"}})
		}
	})
	return survey, nil
}

func (s *ciServer) Enroll(_ context.Context, name string, _ []string) (map[string]string, error) {
	if err := locked(s.w, func() error { return s.w.enrollErr }); err != nil {
		return nil, err
	}
	s.w.with(func() { s.agents[name] = &agent{name: name, state: agents.Offline, exited: make(chan struct{})} })
	return map[string]string{"TOKEN": "secret"}, nil
}

func (s *ciServer) Drain(_ context.Context, name string) (err error) {
	s.w.with(func() {
		if a := s.agents[name]; a != nil {
			if a.closed = true; a.state == agents.Busy {
				err = p.ErrStillWorking
			}
		}
	})
	return err
}

func (s *ciServer) Remove(ctx context.Context, name string) error {
	err := s.Drain(ctx, name)
	if err == nil {
		s.w.with(func() { delete(s.agents, name) })
	}
	return err
}

type shimKey struct{}

func keyOfShim(r *http.Request) (p.ExternalKey, bool) {
	return r.Context().Value(shimKey{}).(p.ExternalKey), true
}

var agentName = regexp.MustCompile(`AGENT_NAME='(.*)'`)

// runShim reports for one boot of a machine. The agent of the image "mute" never connects, and any other at once.
func (w *world) runShim(h *host, boot int) {
	var exited chan struct{}
	runs := func() bool { return h.boots == boot && h.stoppingSince.IsZero() && h.goneAt.IsZero() }
	for report := "state=waiting"; w.t.Context().Err() == nil && locked(w, runs); {
		s, answer := w.now.Load(), httptest.NewRecorder()
		request := &http.Request{Method: http.MethodPost, URL: &url.URL{}, Body: io.NopCloser(strings.NewReader(report)),
			Header: http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}}
		s.shims.ServeHTTP(answer, request.WithContext(context.WithValue(s.ctx, shimKey{}, h.key)))
		order, pause := "", time.Second
		if words := strings.Fields(answer.Body.String()); answer.Code == http.StatusOK && s.ctx.Err() == nil {
			seconds, _ := strconv.Atoi(words[1])
			order, pause = words[0], time.Duration(seconds)*time.Second
		}
		switch order {
		case "exit":
			p.BootstrapSink{Node: h.key.Node, Attempt: h.key.Attempt, Deliver: s.c.Deliver}.Exited("0")
			return
		case "run":
			w.with(func() {
				h.agent = w.ci.agents[agentName.FindStringSubmatch(answer.Body.String())[1]]
				if h.agent.host, exited = h, h.agent.exited; h.shape.Image != "mute" {
					w.ci.offer(h.agent)
				}
			})
			report = "state=running"
			continue
		}
		select {
		case <-exited:
			report, exited = "state=exited&status=0", nil
		case <-time.After(pause):
		}
	}
}

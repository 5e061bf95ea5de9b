//go:build unix

// This file has the case of a scaler, with a job system and machines that speak the protocols of
// phonehome and the shim.

package stack

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
)

var home = phonehome.Config{URL: "https://service.invalid/home", Secret: []byte(strings.Repeat("s", 32))}

// scaler keeps n/10 single-use machines busy with jobs of 15 minutes, which end one after the other.
// It measures five minutes of that.
func scaler(s *service, n int) {
	const jobTime, window = 15 * time.Minute, 5 * time.Minute
	machines := n / 10
	ctx, cancel := context.WithCancel(s.t.Context())
	fleet := &runners{cloud: &s.cloud, ctx: ctx, states: map[string]agents.State{}}
	backend, err := phonehome.New(fleet, home)
	require.NoError(s.t, err)
	sizer, err := agents.New(agents.Config{Group: "g", System: fleet, Max: 2 * machines, SingleUse: true})
	require.NoError(s.t, err)
	fleet.loop, fleet.shim = backend, agents.Handler(backend.Authenticate, sizer)
	s.Controller, err = p.NewController(sizer.Configure(p.ControllerConfig{Backend: backend, Store: disk{new(fakebackend.Store)}, Journal: &s.journal,
		Shape: p.ClusterShape{RunID: "run", Groups: []p.NodeGroupSpec{{GroupID: "g", Boot: agents.Boot("agent"),
			Rollout: p.Rollout{Surge: 1, HaltAfter: 3}, Health: p.Health{ToleranceSeconds: 600}}}}}))
	require.NoError(s.t, err)
	go s.Run(ctx)
	defer func() { cancel(); time.Sleep(time.Hour) }()

	gap := jobTime / time.Duration(machines)
	feed := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(gap) {
			fleet.with(func() { fleet.queue = append(fleet.queue, jobTime) })
		}
	}
	fleet.with(func() {
		for i := range machines {
			fleet.queue = append(fleet.queue, time.Duration(i+1)*gap)
		}
	})
	feed(3 * time.Minute)
	before := fleet.jobsDone()
	s.cost(func() { feed(window) })
	require.InDelta(s.t, int(window/gap), fleet.jobsDone()-before, float64(machines)/10+1)
	require.NoError(s.t, sizer.Stats().Err)
}

// runners is a provider and the job system of its machines.
type runners struct {
	*cloud
	ctx        context.Context
	loop, shim http.Handler

	lock   sync.Mutex
	queue  []time.Duration
	states map[string]agents.State
	done   int
}

func (r *runners) with(f func()) {
	r.lock.Lock()
	defer r.lock.Unlock()
	f()
}

func (r *runners) jobsDone() (done int) {
	r.with(func() { done = r.done })
	return done
}

func (r *runners) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	created, err := r.cloud.CreateLease(ctx, req)
	go r.play(req.Key)
	return created, err
}

// play is one machine, whose two scripts report every ten seconds.
func (r *runners) play(key p.ExternalKey) {
	header := http.Header{"Authorization": {"Bearer " + home.Credential(key)}, "Content-Type": {"application/x-www-form-urlencoded"}}
	post := func(to http.Handler, form string) string {
		answer := httptest.NewRecorder()
		to.ServeHTTP(answer, &http.Request{Method: http.MethodPost, URL: &url.URL{}, Header: header, Body: io.NopCloser(strings.NewReader(form))})
		return answer.Body.String()
	}
	var name string
	var endsAt time.Time
	time.Sleep(80*time.Second + time.Duration(key.Attempt*7919%20_000)*time.Millisecond)
	for state := "ready"; r.ctx.Err() == nil && r.find(key) == nil; time.Sleep(10 * time.Second) {
		switch {
		case post(r.loop, "agent=a&state="+state) == "drain\n" && state == "ready":
			state = "ended&status=143"
		case state != "ready":
		case name == "":
			_, name, _ = strings.Cut(post(r.shim, "state=waiting"), "AGENT_NAME='")
			name, _, _ = strings.Cut(name, "'")
		case r.works(name, &endsAt):
			post(r.shim, "state=running")
		case strings.HasPrefix(post(r.shim, "state=exited&status=0"), "exit"):
			state = "ended&status=0"
		}
	}
}

// works lets an agent take a job or finish it, and reports whether the agent still runs.
func (r *runners) works(name string, endsAt *time.Time) (runs bool) {
	r.with(func() {
		switch state := r.states[name]; {
		case state == agents.Idle && len(r.queue) > 0:
			r.states[name], *endsAt, r.queue = agents.Busy, time.Now().Add(r.queue[0]), r.queue[1:]
		case state == agents.Busy && !time.Now().Before(*endsAt):
			delete(r.states, name)
			r.done++
		}
		runs = endsAt.IsZero() || r.states[name] == agents.Busy
	})
	return runs
}

func (r *runners) Survey(context.Context) (survey agents.Survey, _ error) {
	r.with(func() { survey = agents.Survey{Waiting: len(r.queue), Agents: maps.Clone(r.states)} })
	return survey, nil
}

func (r *runners) Enroll(_ context.Context, name string) (map[string]string, error) {
	r.with(func() { r.states[name] = agents.Idle })
	return nil, nil
}

func (r *runners) Drain(ctx context.Context, name string) error { return r.Remove(ctx, name) }

func (r *runners) Remove(_ context.Context, name string) (err error) {
	r.with(func() {
		if r.states[name] == agents.Busy {
			err = p.ErrStillWorking
		} else {
			delete(r.states, name)
		}
	})
	return err
}

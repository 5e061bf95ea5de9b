package ci_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
)

const bootTime = 2 * time.Minute

var home = phonehome.Config{URL: "https://service.invalid/home", Secret: []byte(strings.Repeat("s", 32))}

// farm is a service, its machines and a CI server with single-use agents, in virtual time. Its exported
// methods are those of the server. Change the first fields before start.
type farm struct {
	t          *testing.T
	groups     []ci.Group
	sizes      map[provisioning.NodeGroupID]agents.Config // Max is 10 by default
	shape      func(*provisioning.ClusterShape)
	wrap       func(agents.System) agents.System
	retry      provisioning.RetryPolicy
	createTime time.Duration

	cloud      *fakebackend.Backend
	store      fakebackend.Store
	router     *ci.Router
	scalers    map[provisioning.NodeGroupID]*agents.Scaler
	controller *provisioning.Controller
	routes     *http.ServeMux

	mu       sync.Mutex
	log      strings.Builder
	refuses  func(provisioning.LogicalNodeSpec) fakebackend.Outcome // the answer to a create
	refusals int
	hosts    []*host // that were ever rented
	queue    []ci.Job
	runners  map[string]*runner
	calls    map[string]int
	fault    func(call string) error
	warning  error
	slow     time.Duration // of a survey, after it has read the queue
}

type runner struct {
	labels []string
	state  agents.State
}

type host struct {
	key      provisioning.ExternalKey
	spec     provisioning.LogicalNodeSpec
	rentedAt time.Time
	script   string // the report of phonehome
	agent    string // its name
}

func inFarm(t *testing.T, test func(*farm)) {
	synctest.Test(t, func(t *testing.T) {
		f := &farm{t: t, groups: threeGroups(), sizes: map[provisioning.NodeGroupID]agents.Config{}, runners: map[string]*runner{}, calls: map[string]int{},
			shape: func(*provisioning.ClusterShape) {}, wrap: func(s agents.System) agents.System { return s }}
		f.cloud = fakebackend.New(fakebackend.Config{OnCall: f.onCall})
		defer f.stop()
		test(f)
	})
}

func (f *farm) change(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *farm) onCall(c fakebackend.Call) fakebackend.Outcome {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.Kind != provisioning.CreateLease {
		return c.Outcome
	}
	if f.refuses != nil && f.refuses(c.Spec) != fakebackend.OK() {
		f.refusals++
		return f.refuses(c.Spec)
	}
	f.hosts = append(f.hosts, &host{key: c.Key, spec: c.Spec, rentedAt: time.Now(), script: "state=starting"})
	return c.Outcome
}

type slowCloud struct {
	fakebackend.Lister
	createTime time.Duration
}

func (c slowCloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	time.Sleep(c.createTime)
	return c.Lister.CreateLease(ctx, req)
}

func (f *farm) Write(text []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(text)
}

// start begins a process. A group with a negative Max gets no scaler.
func (f *farm) start() {
	f.stop()
	backend, err := phonehome.New(slowCloud{fakebackend.Lister{Backend: f.cloud}, f.createTime}, home)
	require.NoError(f.t, err)
	f.router, err = ci.New(ci.Config{Server: f, Groups: f.groups, Log: slog.New(slog.NewTextHandler(f, nil))})
	require.NoError(f.t, err)
	config := provisioning.ControllerConfig{Backend: backend, Store: &f.store, Retry: f.retry, Shape: provisioning.ClusterShape{RunID: "farm"}}
	f.scalers = map[provisioning.NodeGroupID]*agents.Scaler{}
	var scalers []*agents.Scaler
	for _, g := range f.groups {
		size, has := f.sizes[g.ID]
		if !has {
			size.Max = 10
		} else if size.Max < 0 {
			continue
		}
		size.Group, size.System = g.ID, f.wrap(f.router.System(g.ID))
		scaler, err := agents.New(size)
		require.NoError(f.t, err)
		config, scalers, f.scalers[g.ID] = scaler.Configure(config), append(scalers, scaler), scaler
		config.Shape.Groups = append(config.Shape.Groups, provisioning.NodeGroupSpec{GroupID: g.ID, Boot: agents.Boot("agent")})
	}
	f.shape(&config.Shape)
	f.controller, err = provisioning.NewController(config)
	require.NoError(f.t, err)
	f.routes = http.NewServeMux()
	f.routes.Handle("POST /home", backend)
	f.routes.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scalers...))
	go f.controller.Run(f.t.Context())
	f.run(time.Second)
}

func (f *farm) stop() {
	if f.controller != nil {
		_, err := f.controller.Close(context.Background())
		require.NoError(f.t, err)
	}
}

func (f *farm) submit(labels ...string) {
	f.change(func() { f.queue = append(f.queue, jobsFor(labels...)...) })
}

// read returns something that the server or the provider changes.
func read[T any](f *farm, value func() T) T {
	f.mu.Lock()
	defer f.mu.Unlock()
	return value()
}

// rented counts the machines that each group has ever had.
func (f *farm) rented() counts {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := counts{}
	for _, h := range f.hosts {
		all[h.spec.GroupID]++
	}
	return all
}

func (f *farm) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(min(5*time.Second, time.Until(end)))
		f.cloud.AdvanceTo(time.Now())
		synctest.Wait()
		f.mu.Lock()
		hosts := slices.Clone(f.hosts)
		f.mu.Unlock()
		for _, h := range hosts {
			if time.Since(h.rentedAt) >= bootTime && f.cloud.LiveKey(h.key) > 0 {
				f.play(h)
			}
		}
		synctest.Wait()
	}
}

var namePattern = regexp.MustCompile(`AGENT_NAME='(.*)'`)

// play makes the reports of a machine, and lets its agent take the oldest job that fits. Jobs never end.
// The agent of the image "broken" exits at once.
func (f *farm) play(h *host) {
	switch order := strings.TrimSpace(f.post(h, "/home", "agent=a&"+h.script)); {
	case order == "run" && h.script == "state=starting":
		h.script = "state=ready"
	case order == "drain", order == "stop":
		h.script = "state=ended&status=143"
	}
	switch {
	case h.script != "state=ready":
		return
	case h.agent == "":
		if name := namePattern.FindStringSubmatch(f.post(h, "/home/agents", "state=waiting")); name != nil {
			h.agent = name[1]
		}
		return
	case h.spec.Shape.Image == "broken":
		f.post(h, "/home/agents", "state=exited&status=1")
		return
	}
	f.post(h, "/home/agents", "state=running")
	f.change(func() {
		r := f.runners[h.agent]
		if r == nil || r.state == agents.Busy {
			return
		}
		r.state = agents.Idle
		lacks := func(label string) bool { return !slices.Contains(r.labels, label) }
		if i := slices.IndexFunc(f.queue, func(j ci.Job) bool { return !slices.ContainsFunc(j.Labels, lacks) }); i >= 0 {
			r.state, f.queue = agents.Busy, slices.Delete(f.queue, i, i+1)
		}
	})
}

func (f *farm) post(h *host, path, body string) string {
	request, answer := httptest.NewRequest("POST", path, strings.NewReader(body)), httptest.NewRecorder()
	request.Header = http.Header{"Authorization": {"Bearer " + home.Credential(h.key)}, "Content-Type": {"application/x-www-form-urlencoded"}}
	f.routes.ServeHTTP(answer, request)
	return answer.Body.String()
}

func (f *farm) call(name string, effect func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.calls[name]++; f.fault != nil {
		if err := f.fault(name); err != nil {
			return err
		}
	}
	return effect()
}

func (f *farm) Describe() (int, bool) { return 1, true }

func (f *farm) Label(typed string) (string, error) { return strings.ToLower(typed), nil }

func (f *farm) Survey(ctx context.Context) (s ci.Survey, err error) {
	var slow time.Duration
	err = f.call("survey", func() error {
		s, slow = ci.Survey{Agents: map[string]agents.State{}, Labels: map[string][]string{}, Waiting: slices.Clone(f.queue), Warning: f.warning}, f.slow
		for name, r := range f.runners {
			s.Agents[name], s.Labels[name] = r.state, r.labels
		}
		return nil
	})
	select {
	case <-time.After(slow):
		return s, err
	case <-ctx.Done():
		return ci.Survey{}, ctx.Err()
	}
}

func (f *farm) Enroll(_ context.Context, name string, labels []string) (map[string]string, error) {
	return nil, f.call(fmt.Sprint("enroll ", labels), func() error {
		f.runners[name] = &runner{labels: strings.Fields(strings.ToLower(strings.Join(labels, " "))), state: agents.Offline}
		return nil
	})
}

func (f *farm) Drain(_ context.Context, name string) error {
	return f.call("drain", func() error {
		if r := f.runners[name]; r != nil && r.state == agents.Busy {
			return provisioning.ErrStillWorking
		}
		delete(f.runners, name)
		return nil
	})
}

func (f *farm) Remove(ctx context.Context, name string) error { return f.Drain(ctx, name) }

// This file plays a job system and the machines of a scaler in virtual time. The machines speak
// the protocols of the release's phonehome script and shim, as its manual describes them.

package compat

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
)

// world is what outlives the service. It passes to the next build with the cloud.
type world struct {
	Image   string // in the configuration of the service
	Trouble trouble
	Hosts   map[p.ProviderLeaseID]*host
	Agents  map[string]*registration
	Queue   []string
}

type trouble string

const (
	enrollFails  trouble = "Enroll fails"
	agentsAreOff trouble = "new agents do not connect"
	jobsAreHid   trouble = "the job system calls busy agents idle"
)

type registration struct {
	Online, Closed bool
	Job            string
}

// host is a machine. Its states are the words of the reports.
type host struct {
	Key    p.ExternalKey
	Script string // starting, ready or ended
	Shim   string // waiting, running or exited; empty if no shim runs
	Agent  string // its name
}

// farmKind is the configuration of a service.
type farmKind struct {
	name      string
	warm      int
	singleUse bool
	fixed     bool // it also has fixedGroup
	inShape   bool // its ControllerConfig has both groups; otherwise that has none
}

var fixedGroup = p.NodeGroupSpec{GroupID: "fixed", Count: 1, Shape: p.NodeShape{Image: "db"}, Boot: p.BootSpec{StartSwactorCommand: "db"}}

func scaledGroup(image string) p.NodeGroupSpec {
	boot := agents.Boot("agent")
	boot.Env[agents.ProbeVariable] = "pgrep job"
	return p.NodeGroupSpec{GroupID: "w", Shape: p.NodeShape{Image: image}, Boot: boot,
		Rollout: p.Rollout{Surge: 1, HaltAfter: 3}, Health: p.Health{ToleranceSeconds: 600}}
}

// farm is a service with a scaler for the group "w", and its world.
type farm struct {
	*service
	farmKind
	scaler *agents.Scaler
	routes *http.ServeMux

	mu sync.Mutex
	world
}

var farmHome = phonehome.Config{URL: "https://home.invalid/home", Secret: []byte(accountSecret)}

const reportPause = 10 * time.Second

func (s *service) farm() *farm { return s.pool.(*farm) }

func newFarm(s *service, kind farmKind) p.ControllerConfig {
	f := &farm{service: s, farmKind: kind, routes: http.NewServeMux(),
		world: world{Image: "v1", Hosts: map[p.ProviderLeaseID]*host{}, Agents: map[string]*registration{}}}
	if s.cloud.World != nil {
		s.must(json.Unmarshal(s.cloud.World, &f.world))
	}
	backend, err := phonehome.New(hoster{s.cloud, f}, farmHome)
	s.must(err)
	f.scaler, err = agents.New(agents.Config{Group: "w", System: jobSystem{f}, Max: farmMax, Warm: kind.warm, SingleUse: kind.singleUse, MaxJobTime: 6 * time.Hour})
	s.must(err)
	f.routes.Handle("POST /home", backend)
	f.routes.Handle("POST /home/agents", agents.Handler(backend.Authenticate, f.scaler))
	s.pool = f
	shape := p.ClusterShape{RunID: "farm"}
	if kind.inShape {
		shape.Groups = []p.NodeGroupSpec{fixedGroup, scaledGroup("v1")}
	}
	return f.scaler.Configure(p.ControllerConfig{Backend: backend, Shape: shape, Retry: p.RetryPolicy{MaxRestartDelay: time.Hour}})
}

// start does what the service does before Run, and lets the machines report to it.
func (f *farm) start() {
	if !f.Status().TearingDown {
		f.deploy(f.Image)
		if shape := f.Shape(); f.fixed && shape.Group(fixedGroup.GroupID) == nil {
			f.must(f.Update(f.ctx, func(c *p.ClusterShape) { c.Groups = append(c.Groups, fixedGroup) }))
		}
	}
	defer f.lock()()
	for lease, h := range f.Hosts {
		f.boot(lease, h)
	}
}

func (f *farm) deploy(image string) {
	f.Image = image
	f.must(f.scaler.SetGroup(f.ctx, f.Update, scaledGroup(image)))
}

// leave stores the world for the next build.
func (f *farm) leave() {
	defer f.lock()()
	text, err := json.Marshal(f.world)
	f.must(err)
	f.cloud.World = text
}

func (f *farm) lock() func()        { f.mu.Lock(); return f.mu.Unlock }
func (f *farm) suffer(what trouble) { defer f.lock()(); f.Trouble = what }
func (f *farm) submit(jobs ...string) {
	defer f.lock()()
	f.Queue = append(f.Queue, jobs...)
}

// jobOf returns the job that runs on a machine, or "". The caller holds mu.
func (f *farm) jobOf(h *host) string {
	if r := f.Agents[h.Agent]; r != nil {
		return r.Job
	}
	return ""
}

// placed returns the machine of each running job.
func (f *farm) placed() map[string]p.ProviderLeaseID {
	defer f.lock()()
	leases := map[string]p.ProviderLeaseID{}
	for lease, h := range f.Hosts {
		if job := f.jobOf(h); job != "" {
			leases[job] = lease
		}
	}
	return leases
}

// endJobs ends the jobs that run. A single-use agent then loses its registration and exits.
func (f *farm) endJobs() {
	defer f.lock()()
	for _, h := range f.Hosts {
		if f.jobOf(h) == "" {
			continue
		}
		if f.Agents[h.Agent].Job = ""; f.singleUse {
			delete(f.Agents, h.Agent)
			h.Shim = "exited"
		}
	}
}

// kill ends the agent of a machine. The caller holds mu.
func (f *farm) kill(h *host, how string) {
	if job := f.jobOf(h); job != "" {
		f.t.Errorf("job %s is killed: %s %s", job, h.Key.Node, how)
	}
	if r := f.Agents[h.Agent]; r != nil {
		r.Online, r.Job = false, ""
	}
	h.Script, h.Shim = "ended", ""
}

// post returns the answer to a report of a machine, or "" if the service refuses it.
func (f *farm) post(key p.ExternalKey, route, form string) string {
	request := httptest.NewRequestWithContext(f.ctx, "POST", route, strings.NewReader(form))
	request.Header.Set("Authorization", "Bearer "+farmHome.Credential(key))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	answer := httptest.NewRecorder()
	if f.routes.ServeHTTP(answer, request); answer.Code != http.StatusOK {
		return ""
	}
	return answer.Body.String()
}

// boot runs the script and the shim of a machine until it is destroyed.
func (f *farm) boot(lease p.ProviderLeaseID, h *host) {
	for _, step := range []func(*host) time.Duration{f.stepScript, f.stepShim} {
		go func() {
			for pause := reportPause; ; {
				select {
				case <-time.After(pause):
				case <-f.ctx.Done():
					return
				}
				f.mu.Lock()
				exists := f.Hosts[lease] == h
				f.mu.Unlock()
				if !exists {
					return
				}
				pause = step(h)
			}
		}()
	}
}

func (f *farm) stepScript(h *host) time.Duration {
	f.mu.Lock()
	form := "agent=a" + h.Key.Token() + "&state=" + h.Script + "&status="
	if h.Script == "ended" {
		form += "0"
	}
	f.mu.Unlock()
	order := strings.TrimSpace(f.post(h.Key, "/home", form))
	defer f.lock()()
	switch {
	case order == "run" && h.Script == "starting":
		if h.Script = "ready"; strings.HasPrefix(string(h.Key.Node), "w-") {
			h.Shim = "waiting"
		}
	case order == "drain", order == "stop":
		f.kill(h, "gets the order "+order)
	}
	return reportPause
}

// stepShim lets the agent connect and take a job, and reports on it.
func (f *farm) stepShim(h *host) time.Duration {
	f.mu.Lock()
	if r := f.Agents[h.Agent]; r != nil && h.Shim == "running" {
		r.Online = r.Online || f.Trouble != agentsAreOff
		if r.Online && !r.Closed && r.Job == "" && len(f.Queue) > 0 {
			r.Job, f.Queue = f.Queue[0], f.Queue[1:]
		}
	}
	probe := "&probe=1"
	if f.jobOf(h) != "" {
		probe = "&probe=0"
	}
	form := map[string]string{"waiting": "state=waiting", "running": "state=running" + probe, "exited": "state=exited&status=0" + probe}[h.Shim]
	f.mu.Unlock()
	if form == "" {
		return reportPause
	}
	answer := f.post(h.Key, "/home/agents", form)
	if answer == "" {
		return reportPause
	}
	first, variables, _ := strings.Cut(answer, "\n")
	order, seconds, _ := strings.Cut(first, " ")
	pause, err := time.ParseDuration(seconds + "s")
	if err != nil || pause <= 0 || !strings.HasSuffix(answer, "\n# end\n") {
		f.t.Errorf("the shim cannot read the answer %q", answer)
		return reportPause
	}
	defer f.lock()()
	switch {
	case order == "run" && h.Shim == "waiting":
		_, name, _ := strings.Cut(variables, "export AGENT_NAME='")
		h.Agent, _, _ = strings.Cut(name, "'")
		h.Shim = "running"
	case order == "exit" && h.Shim == "exited":
		h.Script, h.Shim = "ended", ""
	}
	return pause
}

// hoster is the cloud with machines that run something.
type hoster struct {
	*cloud
	farm *farm
}

func (c hoster) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	result, err := c.cloud.CreateLease(ctx, req)
	defer c.farm.lock()()
	if err == nil && c.farm.Hosts[result.Lease] == nil {
		c.farm.Hosts[result.Lease] = &host{Key: req.Key, Script: "starting"}
		c.farm.boot(result.Lease, c.farm.Hosts[result.Lease])
	}
	return result, err
}

func (c hoster) DestroyLease(ctx context.Context, req p.DestroyLeaseRequest) error {
	defer c.farm.lock()()
	if h := c.farm.Hosts[req.Lease]; h != nil {
		c.farm.kill(h, "is destroyed")
		delete(c.farm.Hosts, req.Lease)
	}
	return c.cloud.DestroyLease(ctx, req)
}

// jobSystem is an agents.System.
type jobSystem struct{ *farm }

func (s jobSystem) seesJob(name string) bool {
	return s.Agents[name] != nil && s.Agents[name].Job != "" && s.Trouble != jobsAreHid
}

func (s jobSystem) Survey(context.Context) (agents.Survey, error) {
	defer s.lock()()
	survey := agents.Survey{Waiting: len(s.Queue), Agents: map[string]agents.State{}}
	for name, r := range s.Agents {
		switch {
		case s.seesJob(name):
			survey.Agents[name] = agents.Busy
		case r.Online && !r.Closed:
			survey.Agents[name] = agents.Idle
		default:
			survey.Agents[name] = agents.Offline
		}
	}
	return survey, nil
}

func (s jobSystem) Enroll(_ context.Context, name string) (map[string]string, error) {
	defer s.lock()()
	if s.Trouble == enrollFails {
		return nil, errors.New("status 500")
	}
	if slices.ContainsFunc(slices.Collect(maps.Values(s.Hosts)), func(h *host) bool { return h.Agent == name }) {
		s.t.Errorf("%s is enrolled a second time", name)
	}
	s.Agents[name] = &registration{}
	return map[string]string{"TOKEN": "secret"}, nil
}

func (s jobSystem) Drain(_ context.Context, name string) error {
	defer s.lock()()
	if r := s.Agents[name]; r != nil {
		r.Closed = true
	}
	if s.seesJob(name) {
		return p.ErrStillWorking
	}
	return nil
}

func (s jobSystem) Remove(_ context.Context, name string) error {
	defer s.lock()()
	if s.seesJob(name) {
		return p.ErrStillWorking
	}
	if r := s.Agents[name]; r != nil && r.Job != "" {
		s.t.Errorf("job %s is killed: its agent is removed", r.Job)
	}
	delete(s.Agents, name)
	return nil
}

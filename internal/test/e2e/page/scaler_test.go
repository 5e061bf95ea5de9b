//go:build chromium

package page

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

const (
	nodeNames = 8
	report    = 50 * time.Millisecond // between two reports of a machine, and two surveys
	firstLine = "slurmd: started\n"
	crashLog  = firstLine + "slurmd: error: <img src=x onerror=alert(1)> in slurm.conf\nslurmd: fatal: no GPU was found\n"
)

// scheduler is a job system that names its nodes, as Slurm's power saving does. Its jobs never end.
type scheduler struct {
	mu      sync.Mutex
	wanted  int // names
	waiting int
	nodes   map[string]agents.State
}

func (s *scheduler) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (*scheduler) Names() int                                  { return nodeNames }
func (*scheduler) Drain(context.Context, string) error         { return nil }
func (*scheduler) Remove(context.Context, string) error        { return nil }
func (*scheduler) Settle(context.Context, agents.Supply) error { return nil }

func (*scheduler) Enroll(context.Context, string) (map[string]string, error) { return nil, nil }

func (s *scheduler) Survey(ctx context.Context) (agents.Survey, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	core.SurveyOf(ctx).Unmatched = "2 for [<b>linx</b>]"
	survey := agents.Survey{Waiting: s.waiting, Agents: make(map[string]agents.State)}
	for i := range nodeNames {
		switch name := fmt.Sprint("GPU", i); {
		case s.nodes[name] != agents.Absent:
			survey.Agents[name] = s.nodes[name]
		case i < s.wanted:
			survey.Wanted = append(survey.Wanted, name)
		default:
			survey.Spare = append(survey.Spare, name)
		}
	}
	return survey, nil
}

// farm is a service that makes a new controller, backend and scaler at each reload.
type farm struct {
	t          *testing.T
	jobs       scheduler
	home       phonehome.Config
	cloud      *fakebackend.Backend
	store      fakebackend.Store
	page       *status.Page
	controller *provisioning.Controller
	machines   http.Handler // guarded by jobs.mu
	running    sync.WaitGroup

	boots, crashes chan struct{} // closing one lets a machine of the bad image take that step
}

func newFarm(t *testing.T) *farm {
	f := &farm{t: t, jobs: scheduler{nodes: make(map[string]agents.State)}, page: status.NewPage(status.Retire|status.Retry|status.RollBack, nil),
		home: phonehome.Config{URL: "https://service.invalid/home", Secret: []byte(strings.Repeat("s", 32)), BootLogs: true}}
	f.boots, f.crashes = make(chan struct{}), make(chan struct{})
	f.cloud = fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.CreateLease {
			f.running.Go(func() { f.runMachine(c.Key, c.Spec.Shape.Image) })
		}
		return c.Outcome
	}})
	t.Cleanup(func() {
		f.stop()
		f.running.Wait()
	})
	return f
}

func (f *farm) start(image string) {
	backend, err := phonehome.New(fakebackend.Lister{Backend: f.cloud}, f.home)
	require.NoError(f.t, err)
	scaler, err := agents.New(agents.Config{Group: "gpu", System: &f.jobs, Interval: report})
	require.NoError(f.t, err)
	g := group("gpu", 0)
	g.Shape.Image, g.Boot, g.Rollout = image, agents.Boot("slurmd"), provisioning.Rollout{Surge: 1, HaltAfter: 1}
	g.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1.25}}
	f.controller, err = provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{Backend: backend, Store: &f.store,
		Shape: provisioning.ClusterShape{RunID: "lab", MaxSpendPerHour: 10, Groups: []provisioning.NodeGroupSpec{g}}}))
	require.NoError(f.t, err)
	f.jobs.change(func() { f.machines = service.Machines(phonehome.Backends{backend}, scaler) })
	f.page.Show(f.controller)
	go f.controller.Run(context.Background()) // Close ends it
}

func (f *farm) stop() {
	f.page.Show(nil)
	_, err := f.controller.Close(context.Background())
	require.NoError(f.t, err)
}

// runMachine plays phonehome's script and the shim. The agent of "slurm-v2" never connects.
func (f *farm) runMachine(key provisioning.ExternalKey, image string) {
	post := func(path, kind, body string) string {
		r, w := httptest.NewRequestWithContext(f.t.Context(), "POST", path, strings.NewReader(body)), httptest.NewRecorder()
		r.Header = http.Header{"Authorization": {"Bearer " + f.home.Credential(key)}, "Content-Type": {"application/x-" + kind}}
		var machines http.Handler
		f.jobs.change(func() { machines = f.machines })
		machines.ServeHTTP(w, r)
		return strings.TrimSpace(w.Body.String())
	}
	script, shim, log, bad := "starting", "waiting", "", image == "slurm-v2"
	for ; f.t.Context().Err() == nil; time.Sleep(report) {
		if bad && !isClosed(f.boots) {
			continue
		}
		if bad && shim == "running" && isClosed(f.crashes) {
			shim, log = "exited&status=1", crashLog
		}
		switch post("/home", "www-form-urlencoded", fmt.Sprint("agent=a&state=", script, "&log=", len(log))) {
		case "run":
			script = "ready"
		case "log":
			post("/home", "phonehome-log", log)
		case "drain", "stop":
			script = "ended&status=1"
		}
		if script != "ready" {
			continue
		}
		_, name, starts := strings.Cut(post("/home/agents", "www-form-urlencoded", "state="+shim), "AGENT_NAME='")
		switch name, _, _ = strings.Cut(name, "'"); {
		case !starts:
		case bad:
			shim, log = "running", firstLine
		default:
			shim = "running"
			f.jobs.change(func() { f.jobs.nodes[name], f.jobs.waiting = agents.Busy, max(0, f.jobs.waiting-1) })
		}
	}
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A person on call follows a busy scaler through a reload with a bad image, in one tab.
func TestPageOfAScalerThroughReloads(t *testing.T) {
	f := newFarm(t)
	f.jobs.wanted, f.jobs.waiting = 5, 17
	f.start("slurm-v1")
	server := httptest.NewServer(f.page)
	defer server.Close()
	b := browser.Open(t, server.URL)
	b.Text("later = setTimeout.bind(window), setTimeout = (f, ms) => later(f, ms / 4)") // the story has many steps
	pictures := func(name string) {
		for _, width := range []int64{390, 1280} {
			b.Resize(width, 800)
			b.Sees("document.documentElement.scrollWidth <= innerWidth")
			b.Picture(fmt.Sprint("scaler-", name, "-", width))
		}
	}
	b.Sees(cells(".busy") + " === 5")
	b.Text(`new MutationObserver(() => { window.wasLost ||= !byId('lost').hidden }).observe(byId('lost'), {attributes: true})`)
	since := b.Text("data.since")
	shows(b, "groups", "Image: slurm-v1")
	shows(b, "groups", "Queue: 12 jobs")
	shows(b, "attention", "fit no group: 2 for [<b>linx</b>]")
	require.NotRegexp(t, "the oldest for|in the queue", b.Text("document.body.innerText"))
	shows(b, "counts", "spends 6.25/h of at most 10.00/h")
	require.Equal(t, "0.625", b.Text("byId('spend').value"))
	shows(b, "queue", "now: 12")
	b.Text("byId('search').value = 'gpu3', search()")
	shows(b, "matches", "agent GPU3")
	pictures("busy")

	f.stop()
	f.start("slurm-v2")
	shows(b, "groups", "slurm-v2 (desired): 0 working · slurm-v1 (fallback): 5 working")
	shows(b, "events", `The image of gpu changes from "slurm-v1" to "slurm-v2"`)
	b.Sees(cells(".booting") + " === 1")
	b.Text("byId('search').value = '', search(), document.querySelector('.cells .booting').click()")
	shows(b, "slot-facts", "no name yet")
	pictures("rollout")

	close(f.boots)
	shows(b, "logs", firstLine)
	shows(b, "slot-facts", "GPU7")
	shows(b, "slot-state", "agent not online")
	shows(b, "groups", "5 busy, 0 idle, 1 starting")
	pictures("offline")

	close(f.crashes)
	shows(b, "groups", "slurm-v2 (desired, halted): 0 working · slurm-v1 (fallback): 5 working")
	shows(b, "logs", crashLog)
	b.Text("byId('close').click()")
	f.stop()
	f.start("slurm-v2")
	b.Sees("byId('events').innerText.split('The configuration was reloaded').length === 3")
	b.Text("document.querySelector('.boot button').click()")
	shows(b, "logs", crashLog)
	pictures("halt")

	require.Equal(t, since, b.Text("data.since"))
	require.Equal(t, "0", b.Text("document.images.length"))
	require.Equal(t, "false", b.Text("Boolean(window.wasLost)"))
}

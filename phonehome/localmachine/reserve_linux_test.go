//go:build scripts

// These tests keep a reserve of one local machine, with the real scripts.

package localmachine_test

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/pool"
)

// site is what outlasts a restart of the service.
type site struct {
	t          *testing.T
	ctx        context.Context
	dir        string
	home       phonehome.Config
	provider   *localmachine.Provider
	store      fakebackend.Store
	routes     atomic.Pointer[http.ServeMux]
	controller *p.Controller
	failure    atomic.Value // of the first attempt
}

func newSite(t *testing.T) *site {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	s := &site{t: t, ctx: ctx, dir: t.TempDir()}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.routes.Load().ServeHTTP(w, r) }))
	s.home = phonehome.Config{URL: server.URL + "/home", Secret: make([]byte, 32), Interval: time.Second}
	var err error
	s.provider, err = localmachine.New(localmachine.Config{Dir: s.dir, Script: s.home.Script})
	require.NoError(t, err)
	t.Cleanup(func() {
		defer server.Close()
		defer cancel()
		require.Nil(t, s.failure.Load())
		require.NoError(t, s.controller.Teardown(ctx))
		left, err := os.ReadDir(s.dir)
		require.NoError(t, err)
		require.Empty(t, left)
	})
	return s
}

// restart ends the process that runs, if there is one, and starts the next.
func (s *site) restart(configure func(p.ControllerConfig) p.ControllerConfig, scalers ...*agents.Scaler) {
	if s.controller != nil {
		_, err := s.controller.Close(s.ctx)
		require.NoError(s.t, err)
	}
	backend, err := phonehome.New(s.provider, s.home)
	require.NoError(s.t, err)
	routes := http.NewServeMux()
	routes.Handle("/home", backend)
	routes.Handle("/home/agents", agents.Handler(backend.Authenticate, scalers...))
	s.routes.Store(routes)
	s.controller, err = p.NewController(configure(p.ControllerConfig{Backend: backend, Store: &s.store, Shape: p.ClusterShape{RunID: "r"},
		InventoryInterval: time.Second, Retry: p.RetryPolicy{InitialDelay: 200 * time.Millisecond, MaxDelay: time.Second},
		OnEvent: func(e p.Event) {
			if e.Kind == p.EventAttemptFailed {
				s.failure.CompareAndSwap(nil, e.Reason)
			}
		}}))
	require.NoError(s.t, err)
	go s.controller.Run(s.ctx)
}

func (s *site) await(holds func() bool) {
	s.t.Helper()
	for ; !holds(); time.Sleep(50 * time.Millisecond) {
		require.NoError(s.t, s.ctx.Err(), s.controller.ExplainCluster())
	}
}

// awaitStop returns the only machine once its stop is stored. A restart before that would give it up.
func (s *site) awaitStop() (key p.ExternalKey, dir string) {
	s.await(func() bool {
		memos := s.controller.Memos("reserve/")
		return len(memos) == 1 && bytes.Contains(memos[0].Value, []byte(`"stopped"`))
	})
	for m, err := range s.provider.ListMachines(s.ctx, "r") {
		require.NoError(s.t, err)
		require.True(s.t, m.Dead)
		key = m.Key
	}
	return key, filepath.Join(s.dir, key.Label(), "home")
}

func TestThePoolOfALaterProcessStartsAStoppedMachine(t *testing.T) {
	s := newSite(t)
	start := func() *pool.Pool {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, Reserve: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		s.restart(jobs.Configure)
		require.NoError(t, jobs.SetGroup(s.ctx, s.controller.Update, p.NodeGroupSpec{GroupID: "w",
			Boot: p.BootSpec{StartSwactorCommand: `sh -c 'echo boot >>boots && touch ready && exec sleep 600'`}}))
		return jobs
	}
	start()
	key, dir := s.awaitStop()

	claim, err := start().Acquire(s.ctx, "job")
	require.NoError(t, err)
	defer func() { require.NoError(t, claim.Done(s.ctx)) }()
	require.Equal(t, key, claim.Key)
	boots, err := os.ReadFile(dir + "/boots")
	require.NoError(t, err)
	require.Equal(t, "boot\nboot\n", string(boots))
}

// queue is a job system with room for one agent, which is online while the file has its name.
type queue struct {
	file   string
	hasJob atomic.Bool
}

func (q *queue) Survey(context.Context) (survey agents.Survey, _ error) {
	name, _ := os.ReadFile(q.file) // it is missing without an agent
	switch online, hasJob := len(name) > 0, q.hasJob.Load(); {
	case online && hasJob:
		survey.Agents = map[string]agents.State{string(name): agents.Busy}
	case online:
		survey.Agents = map[string]agents.State{string(name): agents.Idle}
	case hasJob:
		survey.Waiting = 1
	}
	return survey, nil
}

func (q *queue) Enroll(context.Context, string) (map[string]string, error) {
	return map[string]string{"FILE": q.file}, nil
}

func (q *queue) Drain(context.Context, string) error { return nil }

func (q *queue) Remove(context.Context, string) error { return os.RemoveAll(q.file) }

// The first machine shows that an agent can connect, and is given back. The second is stopped.
func TestTheShimComesUpAgainUnderTheScalerOfALaterProcess(t *testing.T) {
	jobs := &queue{file: filepath.Join(t.TempDir(), "taken")}
	s := newSite(t)
	start := func() *agents.Scaler {
		scaler, err := agents.New(agents.Config{Group: "w", System: jobs, Max: 1, Reserve: 1, IdleTime: time.Second, Interval: 200 * time.Millisecond})
		require.NoError(t, err)
		s.restart(scaler.Configure, scaler)
		require.NoError(t, scaler.SetGroup(s.ctx, s.controller.Update, p.NodeGroupSpec{GroupID: "w",
			Boot: agents.Boot("sh", "-c", `touch worked && printf %s "$AGENT_NAME" >"$FILE" && exec sleep 600`)}))
		return scaler
	}
	start()
	_, dir := s.awaitStop()
	require.NoFileExists(t, dir+"/worked")

	scaler := start()
	jobs.hasJob.Store(true)
	defer jobs.hasJob.Store(false)
	s.await(func() bool { return scaler.Stats().Busy == 1 })
	require.FileExists(t, dir+"/worked")
}

// This file tests how a group and its scaler come and go with the deploys of a service.

package agents_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

func TestAGroupIsRemovedBeforeItsScaler(t *testing.T) {
	inWorld(t, agents.Config{Max: 3, Warm: 1}, func(w *world) {
		w.submit(1, time.Hour)
		w.run(5 * time.Minute)
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.Groups = nil }))
		w.run(65 * time.Minute)
		require.Equal(w.t, 1, w.Done)
		require.NoError(w.t, w.stats().Err)
		w.requireEmpty()
	})
}

func TestAReloadOfTheShapeKeepsTheSize(t *testing.T) {
	inWorld(t, agents.Config{Max: 3, Warm: 2}, func(w *world) {
		w.run(5 * time.Minute)
		before := w.live()
		require.NoError(w.t, w.Controller().UpdateDesired(w.t.Context(), p.ClusterShape{Groups: []p.NodeGroupSpec{w.group}}))
		w.run(5 * time.Minute)
		require.Equal(w.t, before, w.live())
	})
}

// deployWithoutScaler starts a process that has lost the scaler. It returns the status page and the log.
func (w *world) deployWithoutScaler(groups ...p.NodeGroupSpec) (http.Handler, *jobworld.Buffer) {
	scaler, config, log := w.Scaler, w.Config, new(jobworld.Buffer)
	defer func() { w.Scaler, w.Config = scaler, config }()
	w.Scaler, w.Config = nil, p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm", Groups: groups}, OnEvent: p.LogEvents(slog.New(slog.NewTextHandler(log, nil)))}
	w.start()
	return status.Handler(w.Controller()), log
}

func fetch(page http.Handler, path string) string {
	answer := httptest.NewRecorder()
	page.ServeHTTP(answer, httptest.NewRequest("GET", path, nil))
	return answer.Body.String()
}

func TestDeletingAGroupWithItsScalerKillsNoJob(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, MaxJobTime: time.Hour}, func(w *world) {
		w.submit(1, time.Hour)
		w.run(5 * time.Minute)
		w.deployWithoutScaler()
		w.run(time.Minute)
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.Groups = nil }))
		w.run(time.Hour)
		require.Equal(w.t, 1, w.Done)
		require.ErrorContains(w.t, w.Controller().Status().NotInForce, "has lost its pool or scaler")
		w.run(15 * time.Minute)
		require.Empty(w.t, w.live())
		require.NoError(w.t, w.Controller().Status().NotInForce)
	})
}

func TestAGroupThatHasLostItsScalerNeedsAttention(t *testing.T) {
	verify.Slow(t)
	for name, groups := range map[string][]p.NodeGroupSpec{
		"no shape":        nil,
		"renamed":         {{GroupID: "w2", Boot: agents.Boot("agent")}},
		"forgot the call": {{GroupID: "w", Boot: agents.Boot("agent"), Shape: p.NodeShape{Image: "v2"}}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 3}, func(w *world) {
				w.submit(2, 30*time.Minute)
				w.run(5 * time.Minute)
				page, log := w.deployWithoutScaler(groups...)
				w.run(10 * time.Minute)
				require.Equal(w.t, w.Hosts, w.live())
				require.Len(w.t, w.Hosts, 2)
				require.Regexp(w.t, `"badge":\{[^}]*"urgency":2`, fetch(page, "/status.json"))
				require.Contains(w.t, log.String(), "level=WARN msg=TenantFailed group=w")
				require.Contains(w.t, w.Controller().ExplainCluster().String(), "has lost its pool or scaler")

				w.restart() // with the scaler
				w.run(time.Hour)
				require.NoError(w.t, w.Controller().Status().NotInForce)
				require.Equal(w.t, 2, w.Done)
				w.requireEmpty()
			})
		})
	}
}

func TestARemovedGroupIsNoErrorWhileItDrainsAfterARestart(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		w.submit(1, time.Hour)
		w.run(5 * time.Minute)
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) { s.Groups = nil }))
		w.start()
		w.run(5 * time.Minute)
		require.Len(w.t, w.live(), 1)
		require.NoError(w.t, w.stats().Err)
	})
}

// A start script in the image may have a copy of the shim, so such a command only gets a warning.
func TestABootWithoutTheShim(t *testing.T) {
	inWorld(t, agents.Config{Max: 5}, func(w *world) {
		set := func(boot p.BootSpec) error {
			return w.Process().Scaler.SetGroup(w.t.Context(), w.Controller().Update, p.NodeGroupSpec{GroupID: "w", Boot: boot})
		}
		log, shim := jobworld.CaptureLog(w.t), agents.Boot("agent")
		for _, boot := range []p.BootSpec{
			{StartSwactorCommand: "shim"}, // of a test that plays the shim
			{StartSwactorCommand: "nice", Args: append([]string{shim.StartSwactorCommand}, shim.Args...)},
		} {
			require.NoError(w.t, set(boot))
			w.run(time.Minute)
			require.Empty(w.t, log.String())
		}

		require.NoError(w.t, set(p.BootSpec{StartSwactorCommand: "/usr/local/bin/start-agent"}))
		w.Submit(1, time.Minute)
		w.run(10 * time.Minute)
		require.Equal(w.t, 1, w.Done)
		require.NoError(w.t, w.stats().Err)
		require.Regexp(w.t, `^[^\n]*level=WARN .*shim.* group=w\n$`, log.String())
	})
}

func TestAJobSystemThatFailsReachesTheLog(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		var log jobworld.Buffer
		w.Controller().OnEvent(p.LogEvents(slog.New(slog.NewTextHandler(&log, nil))))
		w.fail(errDown)
		w.run(10 * time.Minute)
		w.fail(p.Rejected(errDown), "enroll")
		w.submit(1, time.Minute)
		w.run(10 * time.Minute)
		w.fail(nil)
		w.run(10 * time.Minute)
		require.Equal(w.t, 2, strings.Count(log.String(), "level=WARN msg=TenantFailed group=w"), log.String())
		require.Equal(w.t, 2, strings.Count(log.String(), "msg=TenantRecovered group=w"))
		require.Regexp(w.t, `(?s)cannot survey the job system: connection refused.*cannot enroll`, log.String())
	})
}

// A teardown waits for jobs, so the service may well restart during one.
func TestTheManualsServiceFinishesATeardown(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // without Slurm's commands
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.DiscardHandler))
	cloud, store := fakebackend.New(fakebackend.Config{}), new(fakebackend.Store)
	backend, err := phonehome.New(fakebackend.Lister{Backend: cloud}, home)
	require.NoError(t, err)
	last, err := p.NewController(p.ControllerConfig{Backend: backend, Store: store,
		Shape: p.ClusterShape{RunID: "slurm", Groups: []p.NodeGroupSpec{{GroupID: "other", Count: 1, Boot: agents.Boot("agent")}}}})
	require.NoError(t, err)
	// runUntil runs a process until done returns true.
	runUntil := func(done func() bool, process func(context.Context) error) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		ended := make(chan error, 1)
		go func() { ended <- process(ctx) }()
		assert.Eventually(t, done, time.Minute, 10*time.Millisecond)
		stop()
		require.NoError(t, <-ended)
	}
	runUntil(func() bool { return cloud.LiveTotal() == 1 }, last.Run)
	require.NoError(t, last.Driver().Teardown(t.Context()))
	_, err = last.Close(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, cloud.LiveTotal())

	credential := home.Credential(cloud.Machines()[0].Key)
	isGone := func() bool { // the machine's job is over, and it reports that
		report := httptest.NewRequest("POST", "/home", strings.NewReader("agent=a&state=ended"))
		report.Header.Set("Authorization", "Bearer "+credential)
		backend.ServeHTTP(httptest.NewRecorder(), report)
		return cloud.LiveTotal() == 0
	}
	runUntil(isGone, func(ctx context.Context) error {
		return scaleSlurm(ctx, service.Server{Addr: "127.0.0.1:0"}, backend, store, "v1")
	})
}

func TestAScalerWritesToTheLoggerOfItsController(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		var log jobworld.Buffer
		w.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		w.start()
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(s *p.ClusterShape) {
			s.Groups[0].Boot = p.BootSpec{StartSwactorCommand: "/usr/local/bin/start-agent"}
		}))
		w.run(time.Minute)
		require.Contains(w.t, log.String(), "does not seem to run the scaler's shim")
	})
}

//go:build scripts

package agents_test

import (
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// spool is a job system in a directory. A registration is a file with the state of its agent.
type spool string

const awkwardSecret = "it's $(a) \"secret\"\n# end\n\\"

// spoolAgent takes one job, which is a file, and works until the file "finish" appears. Its
// registration always says "idle", so only the probe sees the job.
const spoolAgent = `cd "$SPOOL" && printf %s "$TOKEN" >token && grep SigIgn /proc/self/status >ignored || exit 9
echo idle >"agents/$AGENT_NAME"
until mv job "$PHONEHOME/job" 2>/dev/null; do sleep 0.2; done
until [ -e finish ]; do sleep 0.2; done
rm "agents/$AGENT_NAME" "$PHONEHOME/job" && touch done`

func (s spool) path(names ...string) string { return filepath.Join(string(s), filepath.Join(names...)) }

func (s spool) has(name string) bool {
	_, err := os.Stat(s.path(name))
	return err == nil
}

func (s spool) Survey(context.Context) (agents.Survey, error) {
	survey := agents.Survey{Agents: map[string]agents.State{}}
	files, err := os.ReadDir(s.path("agents"))
	for _, file := range files {
		survey.Agents[file.Name()] = agents.Offline
		if state, _ := os.ReadFile(s.path("agents", file.Name())); len(state) > 0 {
			survey.Agents[file.Name()] = agents.Idle
		}
	}
	if s.has("job") {
		survey.Waiting = 1
	}
	return survey, err
}

func (s spool) Enroll(_ context.Context, name string) (map[string]string, error) {
	return map[string]string{"TOKEN": awkwardSecret}, os.WriteFile(s.path("agents", name), nil, 0o600)
}

func (s spool) Drain(context.Context, string) error { return nil }

func (s spool) Remove(_ context.Context, name string) error {
	return os.RemoveAll(s.path("agents", name))
}

// localFarm has a scaler for a spool, with local machines.
type localFarm struct {
	t          *testing.T
	ctx        context.Context
	system     spool
	machines   string // their directory
	scaler     *agents.Scaler
	controller *p.Controller
	events     jobworld.Buffer
}

// startLocalFarm passes the requests of the shims through intercept.
func startLocalFarm(t *testing.T, config agents.Config, intercept func(http.Handler) http.Handler) *localFarm {
	f, routes := &localFarm{t: t, system: spool(t.TempDir()), machines: t.TempDir()}, http.NewServeMux()
	require.NoError(t, os.Mkdir(f.system.path("agents"), 0o700))
	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)
	home := phonehome.Config{URL: server.URL + "/home", Secret: home.Secret, Interval: time.Second}
	provider, err := localmachine.New(localmachine.Config{Dir: f.machines, Script: home.Script})
	require.NoError(t, err)
	backend, err := phonehome.New(provider, home)
	require.NoError(t, err)
	config.Group, config.System, config.Interval = "w", f.system, 200*time.Millisecond
	f.scaler, err = agents.New(config)
	require.NoError(t, err)
	routes.Handle("POST /home", backend)
	routes.Handle("POST /home/agents", intercept(agents.Handler(backend.Authenticate, f.scaler)))
	f.controller, err = p.NewController(f.scaler.Configure(p.ControllerConfig{Backend: backend, Store: p.NoStore, Shape: p.ClusterShape{RunID: "farm"},
		Retry: p.RetryPolicy{InitialDelay: 200 * time.Millisecond, MaxDelay: time.Second}, OnEvent: func(e p.Event) { f.events.Write([]byte(e.String() + "\n")) }}))
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	f.ctx = ctx
	go f.controller.Run(ctx)
	return f
}

func (f *localFarm) await(what string, holds func() bool) {
	for !holds() {
		require.NoError(f.t, f.ctx.Err(), "%s: %+v\n%s", what, f.scaler.Stats(), f.events.String())
		time.Sleep(50 * time.Millisecond)
	}
}

func (f *localFarm) tearDown() {
	require.NoError(f.t, f.controller.Teardown(f.ctx))
	_, err := f.controller.Close(f.ctx)
	require.NoError(f.t, err)
}

func unchanged(h http.Handler) http.Handler { return h }

func TestTheShimUnderPhonehome(t *testing.T) {
	t.Parallel()
	f := startLocalFarm(t, agents.Config{Max: 1, SingleUse: true}, unchanged)
	system, machines, scaler, await := f.system, f.machines, f.scaler, f.await
	group := p.NodeGroupSpec{GroupID: "w", Boot: agents.Boot("sh", "-c", spoolAgent)}
	group.Boot.Env["SPOOL"], group.Boot.Env[agents.ProbeVariable] = string(system), `test -e "$PHONEHOME/job"`
	require.NoError(t, scaler.SetGroup(f.ctx, f.controller.Update, group))

	require.NoError(t, os.WriteFile(system.path("job"), nil, 0o600))
	await("the probe sees the job", func() bool { return scaler.Stats().Busy == 1 })
	token, err := os.ReadFile(system.path("token"))
	require.NoError(t, err)
	require.Equal(t, awkwardSecret, string(token))
	ignored, err := os.ReadFile(system.path("ignored"))
	require.NoError(t, err)
	require.Regexp(t, `0\n$`, string(ignored), "the agent ignores SIGINT or SIGQUIT")
	require.NoError(t, filepath.WalkDir(machines, func(path string, file fs.DirEntry, err error) error {
		if err == nil && file.Type().IsRegular() {
			text, _ := os.ReadFile(path)
			require.NotContains(t, string(text), `"secret"`, path)
		}
		return err
	}))
	require.NoError(t, os.WriteFile(system.path("finish"), nil, 0o600))
	await("the node finishes", func() bool { return strings.Contains(f.events.String(), "exited after its last job") })

	// The next job runs when the teardown begins.
	require.NoError(t, os.Remove(system.path("finish")))
	require.NoError(t, os.Remove(system.path("done")))
	await("the machine goes", func() bool { return scaler.Stats().Busy == 0 })
	require.NoError(t, os.WriteFile(system.path("job"), nil, 0o600))
	await("the second job runs", func() bool { return !system.has("job") })
	time.AfterFunc(3*time.Second, func() { os.WriteFile(system.path("finish"), nil, 0o600) })
	f.tearDown()
	require.True(t, system.has("done"), "the job was killed")
	for _, dir := range []string{machines, system.path("agents")} {
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left)
	}
}

//go:build linux

package sshboot

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
)

// registry is a job system whose agents register by writing a file. It cannot keep jobs from them.
type registry struct {
	dir      string
	enrolled atomic.Int32
}

func (r *registry) Survey(context.Context) (agents.Survey, error) {
	survey := agents.Survey{Agents: map[string]agents.State{}}
	files, err := os.ReadDir(r.dir)
	for _, file := range files {
		survey.Agents[file.Name()] = agents.Idle
	}
	return survey, err
}

func (r *registry) Enroll(context.Context, string) (map[string]string, error) {
	r.enrolled.Add(1)
	return map[string]string{"REGISTRY": r.dir}, nil
}

func (r *registry) Drain(context.Context, string) error { return nil }

func (r *registry) Remove(_ context.Context, name string) error {
	return os.RemoveAll(filepath.Join(r.dir, name))
}

// The first agent fails. The second is known again after a restart of the service, and at the
// teardown it gets the time to finish a job that the job system has not seen.
func TestPackageAgentsOverSSH(t *testing.T) {
	t.Parallel()
	const agent = `mkdir "$OUT/failed" && exit 3
trap 'sleep 6; touch "$OUT/finished"; exit' TERM
touch "$REGISTRY/$AGENT_NAME"
while sleep 0.2; do :; done`
	cloud, store, system, out := newCloud(t), &fakebackend.Store{}, &registry{dir: t.TempDir()}, t.TempDir()
	var handler atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.Load().(http.Handler).ServeHTTP(w, r) }))
	defer server.Close()
	group := provisioning.NodeGroupSpec{GroupID: "w", Boot: agents.Boot("sh", "-c", agent)}
	group.Boot.Env[agents.URLVariable], group.Boot.Env["OUT"] = server.URL, out
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var failure atomic.Value
	start := func() *provisioning.Controller {
		scaler, err := agents.New(agents.Config{Group: "w", System: system, Max: 1, Warm: 1, Interval: 200 * time.Millisecond})
		require.NoError(t, err)
		handler.Store(agents.Handler(nil, scaler))
		c, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{Backend: cloud.open(Config{}), Store: store,
			Shape: provisioning.ClusterShape{RunID: keyOf(t).Run}, Retry: provisioning.RetryPolicy{InitialDelay: 200 * time.Millisecond, MaxDelay: time.Second},
			OnEvent: func(e provisioning.Event) {
				if e.Kind == provisioning.EventAttemptFailed {
					failure.Store(e.String())
				}
			}}))
		require.NoError(t, err)
		go c.Run(ctx)
		require.NoError(t, scaler.SetGroup(ctx, c.Update, group))
		require.Eventually(t, func() bool { return scaler.Stats().Idle == 1 }, 2*time.Minute, 50*time.Millisecond)
		return c
	}
	_, err := start().Close(ctx)
	require.NoError(t, err)
	require.Contains(t, failure.Load(), "status 3")

	c := start()
	for _, credential := range []string{"", "Bearer w-0.", "Bearer w-0.guess", "Bearer w-0." + string(c.Driver().NodesOf("w")[0].Record.Swactor.ID)} {
		r, answer := httptest.NewRequest(http.MethodPost, "/", strings.NewReader("state=waiting")), httptest.NewRecorder()
		r.Header.Set("Authorization", credential)
		handler.Load().(http.Handler).ServeHTTP(answer, r)
		require.Equal(t, http.StatusUnauthorized, answer.Code)
	}
	require.NoError(t, c.Teardown(ctx))
	_, err = c.Close(ctx)
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(out, "finished"))
	require.EqualValues(t, 2, system.enrolled.Load())
	left, err := os.ReadDir(system.dir)
	require.NoError(t, err)
	require.Empty(t, left)
}

package status

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/notices"
	"github.com/swactor/provisioning/internal/test/verify"
)

// secret is in every field of a shape that may have secrets.
const secret = "hunter2"

func group(id provisioning.NodeGroupID, count int) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count,
		Shape: provisioning.NodeShape{Image: "v1", ProviderLabels: map[string]string{"label": secret}},
		Boot: provisioning.BootSpec{Env: map[string]string{"PASSWORD": secret}, Args: []string{secret}, StartSwactorCommand: secret,
			VerifyCommands: []string{secret}},
		SwarmJoin: provisioning.SwarmJoinTemplate{JoinTokenRef: secret}}
}

// cluster is a controller whose machines are in memory.
type cluster struct {
	*provisioning.Controller
	t    *testing.T
	fake *fakebackend.Backend
	errs map[provisioning.LogicalNodeID]error // of CreateLease
}

// backend is the fake of a cluster with the errors of the test.
type backend struct {
	*fakebackend.Backend
	errs map[provisioning.LogicalNodeID]error
}

func (b backend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if err := b.errs[req.Key.Node]; err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	return b.Backend.CreateLease(ctx, req)
}

func newCluster(t *testing.T, config fakebackend.Config, groups ...provisioning.NodeGroupSpec) *cluster {
	c := &cluster{t: t, fake: fakebackend.New(config), errs: make(map[provisioning.LogicalNodeID]error)}
	controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: backend{c.fake, c.errs}, Retry: provisioning.RetryPolicy{Jitter: -1},
		Shape: provisioning.ClusterShape{RunID: "run", Groups: groups}})
	require.NoError(t, err)
	c.Controller = controller
	return c
}

// run runs the controller until the returned function is called.
func (c *cluster) run() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- c.Run(ctx) }()
	return func() {
		cancel()
		require.NoError(c.t, <-ended)
		c.fake.Close()
		_, err := c.Close(context.Background())
		require.NoError(c.t, err)
	}
}

// ask sends a request. The header is alternating names and values.
func ask(h http.Handler, method, path string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, path, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// answer is status.json for its readers.
type answer struct {
	Status struct {
		Ready, Desired, Billed int
		Running, Paused        bool
	}
	Attention []concern
	Slots     []cells
	History   []point
	Events    []event
}

// concern is an entry of its field attention.
type concern struct {
	Urgency, Slots       int
	Node                 provisioning.LogicalNodeID
	Text, State, Summary string
	Since                time.Time
	SinceMoved           bool
}

// badge is its field badge.
type badge struct {
	Text    string
	Urgency int
}

func read(t *testing.T, h http.Handler) (a answer) {
	w := ask(h, http.MethodGet, "/fleet/status.json")
	require.Equal(t, http.StatusOK, w.Code, w.Body)
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &a))
	return a
}

// The handler works below any path, and every answer has the strict headers.
func TestHandlerAnswersBelowAnyPath(t *testing.T) {
	c := newCluster(t, fakebackend.Config{}, group("w", 1))
	defer c.fake.Close()
	handler := Handler(c.Controller)
	mux := http.NewServeMux()
	mux.Handle("/fleet/", handler)
	mux.Handle("/", handler)
	for path, code := range map[string]int{"": 200, "status.json": 200, "slot.json?id=w-0": 200, "slot.json?id=w-1": 404, "healthz": 503, "other": 404} {
		for _, prefix := range []string{"/", "/fleet/"} {
			w := ask(mux, http.MethodGet, prefix+path)
			require.Equal(t, code, w.Code, prefix+path)
			require.Regexp(t, `^default-src 'none'; .*frame-ancestors 'none'.*script-src 'sha256-[^ ]{44}'; style-src 'sha256-[^ ]{44}'$`,
				w.Header().Get("Content-Security-Policy"))
			require.Equal(t, "nosniff", w.Header().Get("X-Content-Type-Options"))
			require.Equal(t, "DENY", w.Header().Get("X-Frame-Options"))
			require.Equal(t, "no-referrer", w.Header().Get("Referrer-Policy"))
			require.Equal(t, "no-store", w.Header().Get("Cache-Control"))
		}
	}
}

// The page is one file and never makes markup from text.
func TestPageIsOneFile(t *testing.T) {
	text := string(page)
	for _, way := range []string{"innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "http://", "https://", "src=", "@import", "style="} {
		require.NotContains(t, text, way)
	}
	require.Equal(t, 1, strings.Count(text, "<script>"))
	require.Equal(t, 1, strings.Count(text, "<style>"))
}

func TestNoSecretIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{}, group("w", 2))
		h := Handler(c.Controller)
		defer c.run()()
		require.NoError(t, c.WaitConverged(t.Context(), 1))
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
			g := s.Group("w")
			g.Boot.Env["PASSWORD"], g.Boot.Args = secret+"2", []string{secret + "2"}
			g.Shape.ProviderLabels["label"] = secret + "2"
		}))
		require.NoError(t, c.WaitConverged(t.Context(), 2))
		time.Sleep(time.Second)
		require.Contains(t, ask(h, http.MethodGet, "/status.json").Body.String(), "it is outdated: ", "the events describe the change")
		for _, path := range []string{"/", "/status.json", "/slot.json?id=w-0", "/healthz"} {
			w := ask(h, http.MethodGet, path)
			require.Equal(t, http.StatusOK, w.Code, path)
			require.NotContains(t, w.Body.String(), secret, path)
		}
	})
}

// While only the time changes, a page gets no new data.
func TestTagChangesWithTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{}, group("w", 2))
		h := Handler(c.Controller)
		defer c.run()()
		require.NoError(t, c.WaitConverged(t.Context(), 1))
		time.Sleep(2 * time.Second)
		w := ask(h, http.MethodGet, "/status.json")
		tag := w.Header().Get("ETag")
		require.Equal(t, http.StatusOK, w.Code)
		time.Sleep(5 * time.Second)
		w = ask(h, http.MethodGet, "/status.json", "If-None-Match", tag)
		require.Equal(t, http.StatusNotModified, w.Code)
		require.Zero(t, w.Body.Len())

		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = 3 }))
		require.NoError(t, c.WaitConverged(t.Context(), 2))
		time.Sleep(time.Second)
		require.Equal(t, http.StatusOK, ask(h, http.MethodGet, "/status.json", "If-None-Match", tag).Code)
	})
}

func TestAFreshStatusShowsTheLatestChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{}, group("w", 2))
		h := Handler(c.Controller)
		defer c.run()()
		require.NoError(t, c.WaitConverged(t.Context(), 1))
		before := ask(h, http.MethodGet, "/status.json").Header().Get("ETag")
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = 3 }))
		require.Equal(t, before, ask(h, http.MethodGet, "/status.json").Header().Get("ETag"))
		require.NotEqual(t, before, ask(h, http.MethodGet, "/status.json?fresh").Header().Get("ETag"))
	})
}

func TestHandlerIsReadOnly(t *testing.T) {
	c := newCluster(t, fakebackend.Config{}, group("w", 1))
	defer c.fake.Close()
	h := Handler(c.Controller)
	for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodDelete} {
		for _, path := range []string{"/", "/pause", "/replace?id=w-0"} {
			require.Equal(t, http.StatusMethodNotAllowed, ask(h, method, path).Code, "%s %s", method, path)
		}
	}
	require.False(t, c.Status().Paused)
}

func TestActions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{}, group("w", 2))
		h := HandlerWith(c.Controller, Pause|Resume|Replace|Retry)
		defer c.run()()
		require.NoError(t, c.WaitConverged(t.Context(), 1))
		require.False(t, read(t, h).Status.Paused)
		require.Equal(t, http.StatusForbidden, ask(h, http.MethodPost, "/pause", "Sec-Fetch-Site", "cross-site").Code)
		require.False(t, read(t, h).Status.Paused)
		require.Equal(t, http.StatusNoContent, ask(h, http.MethodPost, "/pause", "Sec-Fetch-Site", "same-origin").Code)
		require.True(t, read(t, h).Status.Paused, "without waiting")
		require.Equal(t, http.StatusNoContent, ask(h, http.MethodPost, "/resume").Code)
		require.False(t, read(t, h).Status.Paused)

		require.Equal(t, http.StatusNoContent, ask(h, http.MethodPost, "/replace?id=w-1").Code)
		synctest.Wait()
		time.Sleep(time.Minute)
		require.Equal(t, 2, c.fake.Created("w-1"))
		require.Equal(t, http.StatusNotFound, ask(h, http.MethodPost, "/replace?id=w-7").Code)
		require.Equal(t, http.StatusNoContent, ask(h, http.MethodPost, "/retry?id=w").Code)
		require.Equal(t, http.StatusNotFound, ask(h, http.MethodPost, "/retry?id=x").Code)
		require.Equal(t, http.StatusNotFound, ask(h, http.MethodPost, "/other").Code)
	})
}

func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{}, group("w", 1))
		h := Handler(c.Controller)
		requireHealth := func(want string) {
			t.Helper()
			require.Equal(t, want+"\n", ask(h, http.MethodGet, "/healthz").Body.String())
		}
		requireHealth("the service does not run")
		require.Equal(t, concern{Urgency: 2, Text: "the service does not run"}, read(t, h).Attention[0])
		block := make(chan struct{})
		c.OnEvent(func(e provisioning.Event) {
			if e.Kind == provisioning.EventPaused {
				<-block
			}
		})
		stop := c.run()
		require.NoError(t, c.WaitConverged(t.Context(), 1))
		requireHealth("ok")
		require.NoError(t, c.Pause(t.Context()))
		time.Sleep(time.Minute)
		requireHealth("ok")
		time.Sleep(time.Second)
		requireHealth("the event hook blocks every pass")
		close(block)
		synctest.Wait()
		requireHealth("ok")
		stop()
		requireHealth("the service does not run")
	})
	now := time.Now()
	require.EqualError(t, notices.Health(provisioning.Status{Running: true, Overdue: 2 * time.Minute}), "a pass is overdue")
	require.NoError(t, notices.Health(provisioning.Status{Running: true, Now: now, RequeueAt: now.Add(-time.Hour)}))
}

// An update of 10,000 slots is small even if neighbors differ and many have failed.
func TestUpdateIsSmall(t *testing.T) {
	verify.Slow(t)
	c := newCluster(t, fakebackend.Config{ManualBootstrap: true}, group("worker", 10_000))
	for i := range 2 * maxEvents {
		c.errs[provisioning.NewLogicalNodeID("worker", 10*i)] = provisioning.Rejected(
			fmt.Errorf("%d: %w: %s", i, provisioning.ErrCapacity, strings.Repeat("<long>", 200))) // ends the attempt
	}
	h := Handler(c.Controller)
	defer c.run()()
	joined := 0
	require.Eventually(t, func() bool {
		for n := range c.Snapshot().All() {
			if n.Record.Index%2 == 1 && n.Record.Stage == provisioning.StageBootstrapRunning {
				c.Deliver(provisioning.Observation{Kind: provisioning.SwactorJoined, Node: n.Record.Node, Attempt: n.Attempt, Session: n.ActiveBootstrap,
					Swactor: provisioning.SwactorID(n.Record.Node)})
				joined++
			}
		}
		return c.Status().Ready == 5000
	}, time.Minute, 100*time.Millisecond)
	began := time.Now()
	w := ask(h, http.MethodGet, "/status.json")
	t.Logf("%d bytes in %v", w.Body.Len(), time.Since(began))
	var a answer
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &a))
	require.Len(t, a.Events, maxEvents)
	require.Greater(t, len(a.Slots[0].Stages), 9000, "the runs are short")
	require.Less(t, w.Body.Len(), 100_000)
}

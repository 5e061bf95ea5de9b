package main

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/alerttest"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
)

var evening = time.Date(2026, 1, 1, 18, 0, 0, 0, time.UTC)

const testToken = "sesame"

// newRequest returns a request of a user who has the token.
func newRequest(ctx context.Context, method, path, body string) *http.Request {
	r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+testToken)
	return r
}

// night is a service in virtual time. Its queue is measured every minute.
type night struct {
	*Service
	*provisioning.Controller
	t      *testing.T
	fake   *fakebackend.Backend
	store  fakebackend.Store
	onCall func(fakebackend.Call) fakebackend.Outcome
	jobs   int
	alerts *alerttest.Prometheus
}

func newNight(t *testing.T) *night {
	n := &night{t: t}
	n.fake = fakebackend.New(fakebackend.Config{Start: evening, JoinAfter: 90 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if n.onCall != nil {
			return n.onCall(c)
		}
		return c.Outcome
	}})
	n.deploy()
	n.everyMinute()
	return n
}

// deploy starts a new process, which continues with the store of the one before.
func (n *night) deploy() {
	work := n.fake.NewWork()
	groups := map[provisioning.NodeGroupID]Group{"cpu": {Image: "v1", Min: 1, Max: 10, JobsPerRunner: 4}}
	var err error
	n.Service, err = NewService(groups, slog.New(slog.DiscardHandler))
	require.NoError(n.t, err)
	n.token = testToken
	n.now, n.backend = n.fake.Now, new(phonehome.Backend) // no machine reports
	n.Controller, err = provisioning.NewController(n.Configure(provisioning.ControllerConfig{
		Backend: fakebackend.Drainer{Backend: n.fake}, Store: &n.store, Clock: work.Clock(nil), Go: work.Go}))
	require.NoError(n.t, err)
	n.Cluster = clusterOf(n.Controller)
	require.NoError(n.t, n.Start(n.t.Context()))
	registry := prometheus.NewRegistry()
	registry.MustRegister(promprovisioning.NewCollector(&n.counts, n.Status))
	n.alerts, err = alerttest.New(promprovisioning.Alerts, registry)
	require.NoError(n.t, err)
}

func (n *night) everyMinute() {
	n.fake.At(n.fake.Now().Add(time.Minute), func() {
		require.NoError(n.t, n.Change(context.Background(), "cpu", Change{Jobs: &n.jobs}))
		require.NoError(n.t, n.alerts.Scrape(n.fake.Now()))
		n.everyMinute()
	})
}

// runFor lets the service run for a while.
func (n *night) runFor(d time.Duration) {
	ctx, stop := context.WithCancel(n.t.Context())
	n.fake.At(n.fake.Now().Add(d), stop)
	require.NoError(n.t, n.Run(ctx))
}

// requireRunners checks how many runners work, and that no other machine is billed.
func (n *night) requireRunners(count int) {
	n.t.Helper()
	require.Equal(n.t, []int{count, count, count}, []int{n.fake.LiveTotal(), n.Status().Ready, n.Status().Desired})
}

func TestScaleWithTheQueue(t *testing.T) {
	n := newNight(t)
	n.jobs = 17
	n.runFor(10 * time.Minute)
	n.requireRunners(5)
	n.jobs = 0
	n.runFor(9 * time.Minute)
	n.requireRunners(5)
	n.runFor(5 * time.Minute)
	n.requireRunners(1)
	require.Empty(t, n.alerts.Fired())
}

// Update calls its function again if another update comes first.
func TestScaleDownSurvivesARepeatedChange(t *testing.T) {
	n := newNight(t)
	n.Cluster.Update = func(ctx context.Context, change func(*provisioning.ClusterShape)) error {
		discarded := n.Shape()
		change(&discarded)
		return n.Controller.Update(ctx, change)
	}
	n.jobs = 17
	n.runFor(10 * time.Minute)
	n.requireRunners(5)
	n.jobs = 0
	n.runFor(14 * time.Minute)
	n.requireRunners(1)
}

func TestRunnersFinishTheirJobs(t *testing.T) {
	n := newNight(t)
	n.jobs = 8
	n.runFor(5 * time.Minute)
	n.fake.Script("cpu-1", provisioning.DrainNode, fakebackend.Repeat(1000, fakebackend.Busy())...)
	n.jobs = 0
	n.runFor(30 * time.Minute)
	require.Equal(t, 1, n.Status().Desired)
	require.Equal(t, 2, n.fake.LiveTotal())
	n.fake.ClearScripts()
	n.runFor(5 * time.Minute)
	n.requireRunners(1)
}

func TestSpotLossAtNight(t *testing.T) {
	n := newNight(t)
	n.jobs = 8
	n.fake.Script("cpu-0", provisioning.CreateLease, fakebackend.SpotLoss(8*time.Hour))
	n.runFor(10 * time.Hour)
	n.requireRunners(2)
	require.Equal(t, 2, n.fake.Created("cpu-0"))
}

func TestOutage(t *testing.T) {
	n := newNight(t)
	n.runFor(10 * time.Minute)
	refused := 0
	n.onCall = func(fakebackend.Call) fakebackend.Outcome { refused++; return fakebackend.Ambiguous() }
	n.jobs = 16
	n.runFor(20 * time.Minute)
	require.Equal(t, 1, n.Status().Ready)
	require.Positive(t, refused)
	n.onCall = nil
	n.runFor(5 * time.Minute)
	n.requireRunners(4)
}

func TestBadImage(t *testing.T) {
	n := newNight(t)
	n.jobs = 12
	n.runFor(time.Hour)
	n.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "broken" {
			return fakebackend.NoJoin()
		}
		return c.Outcome
	}
	image := "broken"
	require.NoError(t, n.Change(t.Context(), "cpu", Change{Image: &image}))
	n.runFor(6 * time.Hour)
	require.Equal(t, 3, n.Status().Groups[0].Up, "the old runners still work")
	require.Equal(t, 3, n.fake.LiveTotal())
	// The boot limit doubles, so the three canaries take three and a half hours.
	require.Equal(t, []string{"ProvisioningRolloutHalted", "ProvisioningRolloutSlow"}, n.alerts.Fired())
}

func TestRedeployWhileItScalesUp(t *testing.T) {
	n := newNight(t)
	n.jobs = 20
	n.runFor(2 * time.Minute)
	require.Equal(t, 5, n.Status().Desired)
	require.Less(t, n.Status().Ready, 5)
	for range 5 {
		n.deploy()
		n.runFor(30 * time.Second)
	}
	n.runFor(5 * time.Minute)
	n.requireRunners(5)
	require.Equal(t, 1, n.fake.Created("cpu-4"))
}

func TestAlertWhenARunnerDoesNotComeUp(t *testing.T) {
	n := newNight(t)
	n.jobs = 8
	n.fake.Script("cpu-1", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.Rejected())...)
	n.runFor(40 * time.Minute)
	require.Empty(t, n.alerts.Fired())
	n.runFor(10 * time.Minute)
	require.Equal(t, []string{"ProvisioningNotReady"}, n.alerts.Fired())
}

func TestAPI(t *testing.T) {
	n := newNight(t)
	handler := n.Handler()
	for _, test := range []struct {
		method, path, body string
		status             int
		answer             string
	}{
		{"PATCH", "/groups/cpu", `{"size": 3}`, http.StatusAccepted, ""},
		{"PATCH", "/groups/cpu", `{"size": 11}`, http.StatusBadRequest, "1 to 10"},
		{"PATCH", "/groups/cpu", `{"sise": 3}`, http.StatusBadRequest, "sise"},
		{"PATCH", "/groups/cpu", `{"size": 4}, "image": "v2"}`, http.StatusBadRequest, "after top-level value"},
		{"PATCH", "/groups/gpu", `{"size": 3}`, http.StatusNotFound, "gpu"},
		{"PATCH", "/groups/cpu", `{"image": ""}`, http.StatusBadRequest, "image"},
		{"PATCH", "/groups/cpu", `{"jobs": -1}`, http.StatusBadRequest, "negative"},
		{"PATCH", "/groups/cpu", `{"image": "` + strings.Repeat("x", maxBody) + `"}`, http.StatusRequestEntityTooLarge, ""},
		{"GET", "/metrics", "", http.StatusOK, "provisioning_slots_ready"},
		{"GET", "/fleet/", "", http.StatusOK, "<html"},
	} {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, newRequest(t.Context(), test.method, test.path, test.body))
		require.Equal(t, test.status, answer.Code, "%v %s", test, answer.Body)
		require.Contains(t, answer.Body.String(), test.answer)
	}
	require.Equal(t, 3, n.Shape().Group("cpu").Count)
}

package alerttest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/pool"
)

// service is two processes in virtual time. The first one leads.
type service struct {
	t          *testing.T
	fake       *fakebackend.Backend
	controller *provisioning.Controller
	stop       func() // ends Run
	processes  [2]metrics.Monitor
	registry   *prometheus.Registry
	prometheus *Prometheus
}

func newService(t *testing.T, config provisioning.ControllerConfig) *service {
	s := &service{t: t, fake: fakebackend.New(fakebackend.Config{}), registry: prometheus.NewPedanticRegistry()}
	config.Backend, config.Shape = s.fake, provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}
	var err error
	s.controller, err = provisioning.NewController(config)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	s.stop = func() { stop(); synctest.Wait() }
	go s.controller.Run(ctx)
	s.processes[0].Lead(s.controller)
	s.export("first", "a", s.processes[0].Status)
	s.export("second", "a", s.processes[1].Status)
	s.prometheus, err = New(promprovisioning.Alerts, s.registry)
	require.NoError(t, err)
	require.Empty(t, s.scrapeFor(10*time.Minute))
	return s
}

func (s *service) export(instance, run string, status func() provisioning.Status) {
	prometheus.WrapRegistererWith(prometheus.Labels{"job": "fleet", "instance": instance, "run": run}, s.registry).
		MustRegister(promprovisioning.NewCollector(new(metrics.Collector), status))
}

func (s *service) scrapeFor(length time.Duration) (fired []string) {
	for range length / time.Minute {
		time.Sleep(time.Minute)
		require.NoError(s.t, s.prometheus.Scrape(time.Now()))
	}
	return s.prometheus.Fired()
}

var errAway = errors.New("connection refused")

// serviceStories has the troubles of a service with a standby, and the alerts of the next 10 minutes.
var serviceStories = map[string]struct {
	trouble func(s *service)
	alerts  []string
}{
	"Run has returned":  {func(s *service) { s.stop() }, []string{"ProvisioningNotRunning"}},
	"all processes die": {func(s *service) { s.prometheus.gatherer = prometheus.NewRegistry() }, []string{"ProvisioningNotRunning"}},
	"the store is away": {func(s *service) {
		s.processes[0].StandBy(errAway)
		s.processes[1].StandBy(errAway)
	}, []string{"ProvisioningNotRunning", "ProvisioningStoreFailing"}},
	"the standby is cut off": {func(s *service) { s.processes[1].StandBy(errAway) }, []string{"ProvisioningStandbyCutOff"}},
	"another run is not driven": {func(s *service) {
		s.export("first", "b", func() provisioning.Status { return provisioning.Status{Standby: true} })
	}, []string{"ProvisioningNotRunning"}},
	"the processes are cut off in turn": {trouble: func(s *service) {
		for i := range 4 {
			s.processes[i%2].StandBy(errAway)
			s.processes[1-i%2].Lead(s.controller)
			s.scrapeFor(3 * time.Minute)
		}
		s.processes[1].StandBy(nil)
	}},
	"the run is torn down": {trouble: func(s *service) {
		require.NoError(s.t, s.controller.Teardown(s.t.Context()))
		s.stop()
	}},
}

func TestAlertsOfAServiceWithAStandby(t *testing.T) {
	for name, story := range serviceStories {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newService(t, provisioning.ControllerConfig{})
				story.trouble(s)
				require.ElementsMatch(t, story.alerts, s.scrapeFor(10*time.Minute))
			})
		})
	}
}

// The only machine of a pool has a long job. No other rule sees anything wrong.
func TestJobThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, MaxJobTime: 6 * time.Hour})
		require.NoError(t, err)
		s := newService(t, jobs.Configure(provisioning.ControllerConfig{}))
		s.registry.MustRegister(promprovisioning.NewPoolCollector(jobs))
		_, err = jobs.Acquire(t.Context(), "long")
		require.NoError(t, err)
		go jobs.Acquire(t.Context(), "next")
		require.Empty(t, s.scrapeFor(29*time.Minute))
		require.Equal(t, []string{"ProvisioningJobWaits"}, s.scrapeFor(2*time.Minute))
	})
}

type jobSystemThatIsDown struct{ agents.System }

func (jobSystemThatIsDown) Survey(context.Context) (agents.Survey, error) {
	return agents.Survey{}, errAway
}

// Without a survey no job is seen to wait, so no other rule fires.
func TestJobSystemThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scaler, err := agents.New(agents.Config{Group: "w", Max: 1, System: jobSystemThatIsDown{}})
		require.NoError(t, err)
		s := newService(t, scaler.Configure(provisioning.ControllerConfig{}))
		s.registry.MustRegister(promprovisioning.NewAgentsCollector(scaler))
		require.Empty(t, s.scrapeFor(9*time.Minute))
		require.Equal(t, []string{"ProvisioningPoolFails"}, s.scrapeFor(3*time.Minute))
	})
}

package promprovisioning

import (
	"cmp"
	"context"
	"net/http/httptest"
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/pool"
)

func TestPoolCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}),
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}}))
		require.NoError(t, err)
		for _, job := range []string{"a", "b", "c"} {
			go jobs.Acquire(t.Context(), job)
		}
		time.Sleep(7 * time.Second)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(time.Minute)

		registry, page := prometheus.NewPedanticRegistry(), httptest.NewRecorder()
		require.NoError(t, registry.Register(NewPoolCollector(jobs)))
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
		for _, line := range []string{`jobs{group="w",state="waiting"} 2`, `machines{group="w",state="busy"} 1`, `machines{group="w",state="idle"} 0`,
			`queue_age_seconds{group="w"} 67`, `wait_seconds_sum{group="w"} 7`} {
			require.Contains(t, page.Body.String(), "provisioning_pool_"+line+"\n")
		}
	})
}

// A provider lists a stopped machine as dead, and its agent is silent. No alert may take that for trouble.
func TestAStoppedMachineIsCountedAndFiresNoAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 3, Reserve: 3, MaxJobTime: time.Hour})
		require.NoError(t, err)
		var counts metrics.Collector
		c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{OnEvent: counts.OnEvent,
			Backend: fakebackend.Stopper{Checker: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: fakebackend.New(fakebackend.Config{})}}},
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w",
				Health: provisioning.Health{ToleranceSeconds: 600}}}}}))
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(3 * time.Hour)

		registry, page := prometheus.NewPedanticRegistry(), httptest.NewRecorder()
		registry.MustRegister(NewPoolCollector(jobs), NewCollector(&counts, c.Status))
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
		for _, line := range []string{`pool_machines{group="w",state="stopped"} 3`, `pool_machines{group="w",state="idle"} 0`} {
			require.Contains(t, page.Body.String(), "provisioning_"+line+"\n")
		}

		// The rules fire if a metric rises above 0, except for the few that they compare with.
		rules, err := os.ReadFile("alerts.yml")
		require.NoError(t, err)
		healthy := map[string]string{"running": "1", "slots_ready": "3", "slots_desired": "3", "attempts_ready_total": "3"}
		watched := 0
		for _, sample := range regexp.MustCompile(`(?m)^provisioning_(\w+)(?:\{.*\})? (\S+)$`).FindAllStringSubmatch(page.Body.String(), -1) {
			if regexp.MustCompile(`expr: .*provisioning_` + sample[1] + `\b`).Match(rules) {
				watched++
				require.Equal(t, cmp.Or(healthy[sample[1]], "0"), sample[2], sample[0])
			}
		}
		require.Greater(t, watched, 10)
	})
}

package promprovisioning

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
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

package promprovisioning

import (
	"context"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// brittleSystem has three jobs in its queue, and fails from a time on.
type brittleSystem struct {
	agents.System
	failsAt time.Time
}

func (s brittleSystem) Survey(context.Context) (agents.Survey, error) {
	if time.Now().After(s.failsAt) {
		return agents.Survey{}, provisioning.ErrThrottled
	}
	return agents.Survey{Waiting: 3}, nil
}

func TestAgentsCollectorBesideThatOfAPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "p", Max: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		scaler, err := agents.New(agents.Config{Group: "w", Max: 2, System: brittleSystem{failsAt: time.Now().Add(30 * time.Second)}})
		require.NoError(t, err)
		c, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}),
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}}))
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(time.Minute)

		registry, page := prometheus.NewPedanticRegistry(), httptest.NewRecorder()
		registry.MustRegister(NewPoolCollector(jobs), NewAgentsCollector(scaler))
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
		for _, line := range []string{`jobs{group="w",state="waiting"} 3`, `machines{group="w",state="starting"} 2`, `queue_age_seconds{group="w"} 60`,
			`error{group="w"} 1`, `error{group="p"} 0`} {
			require.Contains(t, page.Body.String(), "provisioning_pool_"+line+"\n")
		}
	})
}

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
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(NewPoolCollector(jobs), NewAgentsCollector(scaler))
		scrapeAfter := func(wait time.Duration, lines ...string) string {
			time.Sleep(wait)
			page := httptest.NewRecorder()
			promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
			for _, line := range lines {
				require.Contains(t, page.Body.String(), "provisioning_pool_"+line+"\n")
			}
			return page.Body.String()
		}
		scrapeAfter(25*time.Second, `jobs{group="w",state="waiting"} 3`, `queue_age_seconds{group="w"} 25`, `error{group="w"} 0`)
		failing := scrapeAfter(35*time.Second, `machines{group="w",state="starting"} 2`, `error{group="w"} 1`, `error{group="p"} 0`,
			`jobs{group="p",state="waiting"} 0`)
		require.NotRegexp(t, `(jobs|queue_age_seconds)\{group="w"`, failing, "the queue is unknown")
	})
}

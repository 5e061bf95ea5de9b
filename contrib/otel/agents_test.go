package otelprovisioning

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
)

type throttledSystem struct{ agents.System }

func (throttledSystem) Survey(context.Context) (agents.Survey, error) {
	return agents.Survey{}, provisioning.ErrThrottled
}

func TestObserveAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scaler, err := agents.New(agents.Config{Group: "w", Max: 1, System: throttledSystem{}})
		require.NoError(t, err)
		reader := sdkmetric.NewManualReader()
		_, err = ObserveAgents(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)), scaler)
		require.NoError(t, err)
		c, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{})}))
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		synctest.Wait()

		var collected metricdata.ResourceMetrics
		require.NoError(t, reader.Collect(t.Context(), &collected))
		gauges := map[string]float64{}
		for _, m := range collected.ScopeMetrics[0].Metrics {
			if gauge, ok := m.Data.(metricdata.Gauge[float64]); ok {
				gauges[m.Name] = gauge.DataPoints[0].Value
			}
		}
		require.Equal(t, 1.0, gauges["provisioning.pool.error"])
	})
}

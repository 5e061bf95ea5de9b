package otelprovisioning

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// valuesOfPool returns the metrics of a pool by NAME:STATE.
func valuesOfPool(t *testing.T, jobs *pool.Pool) map[string]float64 {
	reader := sdkmetric.NewManualReader()
	_, err := ObservePool(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)), jobs)
	require.NoError(t, err)
	var collected metricdata.ResourceMetrics
	require.NoError(t, reader.Collect(t.Context(), &collected))
	values := map[string]float64{}
	for _, m := range collected.ScopeMetrics[0].Metrics {
		gauge, _ := m.Data.(metricdata.Gauge[float64])
		sum, _ := m.Data.(metricdata.Sum[float64])
		for _, point := range append(gauge.DataPoints, sum.DataPoints...) {
			state, _ := point.Attributes.Value(stateKey)
			values[strings.TrimPrefix(m.Name, "provisioning.pool.")+":"+state.AsString()] = point.Value
		}
	}
	return values
}

func TestObservePool(t *testing.T) {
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

		require.Equal(t, map[string]float64{"jobs:waiting": 2, "jobs:running": 1, "machines:busy": 1, "machines:idle": 0, "machines:starting": 0,
			"queue_age:": 67, "error:": 0, "served:": 1, "waited:": 7}, valuesOfPool(t, jobs))
	})
}

func TestObservePoolCountsStoppedMachines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 3, Warm: 1, Reserve: 2, MaxJobTime: time.Hour})
		require.NoError(t, err)
		c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Stopper{Checker: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: fakebackend.New(fakebackend.Config{})}}},
			Shape:   provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}}))
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(time.Hour)

		require.Subset(t, valuesOfPool(t, jobs), map[string]float64{"machines:stopped": 2, "machines:idle": 1, "error:": 0})
	})
}

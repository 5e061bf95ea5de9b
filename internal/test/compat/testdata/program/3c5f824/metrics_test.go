// This file compares what the exporters report about a service with a pool and a cap. The
// files metrics.txt of a release may lack those metrics.

package compat

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/trace/noop"

	otelprovisioning "github.com/swactor/provisioning/contrib/otel"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/metrics"
)

func scraped(t *testing.T) facts {
	f := facts{}
	synctest.Test(t, func(t *testing.T) {
		s := openFull(t)
		var counts metrics.Collector
		registry := prometheus.NewRegistry()
		registry.MustRegister(promprovisioning.NewCollector(&counts, s.Status), promprovisioning.NewPoolCollector(s.jobs()))
		reader := sdkmetric.NewManualReader()
		meters := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
		recorder, err := otelprovisioning.NewRecorder(noop.NewTracerProvider(), meters)
		must(t, err)
		must(t, recorder.Observe(s.Status))
		_, err = otelprovisioning.ObservePool(meters, s.jobs())
		must(t, err)
		s.OnEvent(counts.OnEvent)
		s.OnEvent(recorder.OnEvent)
		s.runShort()
		f.addMetrics(t, registry, reader)
	})
	return f
}

// addMetrics adds the name, type, unit and labels of each metric.
func (f facts) addMetrics(t *testing.T, registry *prometheus.Registry, reader sdkmetric.Reader) {
	families, err := registry.Gather()
	must(t, err)
	for _, family := range families {
		name := fmt.Sprint(family.GetName(), " ", family.GetType())
		f[name] = true
		for _, series := range family.Metric {
			for _, label := range series.Label {
				f.addLabel(name, label.GetName(), label.GetValue())
			}
		}
	}
	var collected metricdata.ResourceMetrics
	must(t, reader.Collect(t.Context(), &collected))
	for _, scope := range collected.ScopeMetrics {
		for _, m := range scope.Metrics {
			name := fmt.Sprintf("%s %T %s", m.Name, m.Data, m.Unit)
			f[name] = true
			for _, a := range attributesOf(t, m.Data) {
				f.addLabel(name, string(a.Key), a.Value.Emit())
			}
		}
	}
}

// addLabel also keeps the values of the label "state", because queries select by them.
func (f facts) addLabel(metric, label, value string) {
	f[metric+" "+label] = true
	if strings.HasSuffix(label, "state") {
		f[metric+" "+label+"="+value] = true
	}
}

func attributesOf(t *testing.T, data metricdata.Aggregation) (all []attribute.KeyValue) {
	switch d := data.(type) {
	case metricdata.Gauge[int64]:
		return attributesIn(d.DataPoints)
	case metricdata.Gauge[float64]:
		return attributesIn(d.DataPoints)
	case metricdata.Sum[int64]:
		return attributesIn(d.DataPoints)
	case metricdata.Sum[float64]:
		return attributesIn(d.DataPoints)
	case metricdata.Histogram[float64]:
		for _, point := range d.DataPoints {
			all = append(all, point.Attributes.ToSlice()...)
		}
	default:
		t.Logf("note: the attributes of a %T are not compared", data)
	}
	return all
}

func attributesIn[N int64 | float64](points []metricdata.DataPoint[N]) (all []attribute.KeyValue) {
	for _, point := range points {
		all = append(all, point.Attributes.ToSlice()...)
	}
	return all
}

func TestWriteMetrics(t *testing.T) { scraped(t).save(t) }
func TestReadMetrics(t *testing.T)  { scraped(t).keepSaved(t) }
